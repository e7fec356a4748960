//! Why a driver's connection has ended.

// The dependencies link `std` anyway. Naming it only here keeps sockets and clocks out of the rest
// of the crate.
#[cfg(not(test))]
extern crate std;

use alloc::string::{String, ToString as _};

/// The reason that a connection failed or ended, as reported by the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DisconnectReason {
    /// The hostname could not be resolved.
    Unresolvable(String),
    /// Every IP address of the host refused the connection.
    Refused(String),
    /// The peer closed the connection.
    Closed,
    /// Another network error occurred. Contains the operating system's message.
    Io(String),
    /// The TLS handshake failed.
    Tls(String),
    /// This process has reached its limit of open files.
    TooManyOpenFiles,
}

/// Recognises `EMFILE`, or `WSAEMFILE` on Windows. `io::ErrorKind` has no stable variant for them.
pub fn is_too_many_open_files(error: &std::io::Error) -> bool {
    const EMFILE: i32 = 24;
    const WSAEMFILE: i32 = 10_024;

    let code = if cfg!(windows) { WSAEMFILE } else { EMFILE };
    error.raw_os_error() == Some(code)
}

/// Classifies the error of a socket call. `ConnectionRefused` becomes [`Refused`](Self::Refused),
/// `UnexpectedEof` becomes [`Closed`](Self::Closed), `EMFILE` becomes
/// [`TooManyOpenFiles`](Self::TooManyOpenFiles), and all others become [`Io`](Self::Io).
impl From<std::io::Error> for DisconnectReason {
    fn from(error: std::io::Error) -> Self {
        if error.kind() == std::io::ErrorKind::ConnectionRefused {
            Self::Refused(error.to_string())
        } else if error.kind() == std::io::ErrorKind::UnexpectedEof {
            Self::Closed
        } else if is_too_many_open_files(&error) {
            Self::TooManyOpenFiles
        } else {
            Self::Io(error.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Error, ErrorKind};

    #[test]
    fn socket_errors_are_classified() {
        let reason = |kind| DisconnectReason::from(Error::new(kind, "text"));
        assert_eq!(
            reason(ErrorKind::ConnectionRefused),
            DisconnectReason::Refused("text".into())
        );
        assert_eq!(reason(ErrorKind::UnexpectedEof), DisconnectReason::Closed);
        assert_eq!(
            reason(ErrorKind::ConnectionReset),
            DisconnectReason::Io("text".into())
        );
    }
}
