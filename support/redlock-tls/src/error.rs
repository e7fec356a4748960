//! What is wrong with TLS options.

use core::fmt;
use core::time::Duration;
use rustls::{AlertDescription, CertificateError};
use std::path::PathBuf;

/// Options that cannot be used. Nothing in it is secret: files are named, not shown.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TlsError {
    /// A file that cannot be read, or holds nothing of what it should.
    File {
        /// Which.
        path: PathBuf,
        /// Why.
        detail: String,
    },
    /// No authority can be trusted: none was given or found, or one cannot be read.
    Roots(String),
    /// The client's certificate and key cannot be used.
    ClientCert(String),
    /// The server name is no name and no IP address.
    ServerName(String),
    /// Something is said of a node that cannot be.
    Node {
        /// Which.
        node: String,
        /// Why.
        detail: String,
    },
    /// No provider of cryptography was given, and none is compiled in.
    NoProvider,
    /// The provider of cryptography knows no version of TLS that is spoken here.
    Provider(String),
}

/// The text, as `main` prints it.
impl fmt::Debug for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, detail } => write!(f, "TLS: {}: {detail}", path.display()),
            Self::Roots(detail) => write!(f, "TLS: cannot load CA certificates: {detail}"),
            Self::ClientCert(detail) => write!(f, "TLS: invalid client certificate or key: {detail}"),
            Self::ServerName(name) => write!(f, "TLS: {name:?} is not a valid server name; use a hostname or an IP address"),
            Self::Node { node, detail } => write!(f, "TLS: invalid override for node {node:?}: {detail}"),
            Self::NoProvider => f.write_str(
                "TLS: no crypto provider; call `TlsBuilder::provider`, or enable the `tls` or `tls-aws-lc-rs` \
                 feature of the adapter (`ring` or `aws-lc-rs` in redlock-tls)",
            ),
            Self::Provider(detail) => write!(f, "TLS: unusable crypto provider: {detail}"),
        }
    }
}

impl core::error::Error for TlsError {}

/// Why no TLS can be spoken with a server; of its certificate in words by which somebody can mend it.
pub(crate) fn in_words(error: &rustls::Error) -> String {
    if *error == rustls::Error::AlertReceived(AlertDescription::CertificateRequired) {
        return "the server requires a client certificate; set `client_cert_files` (`--cert` and `--key`)"
            .into();
    }
    let rustls::Error::InvalidCertificate(fault) = error else { return error.to_string() };
    if *fault == CertificateError::UnknownIssuer {
        return "the server's certificate was issued by an untrusted CA; add the CA's certificate with \
                `ca_file` (`--cacert`)"
            .into();
    }
    if let CertificateError::ExpiredContext { time, not_after } = fault {
        let over = Duration::from_secs(time.as_secs().saturating_sub(not_after.as_secs()));
        let (days, hours) = (over.as_secs() / 86_400, over.as_secs() / 3_600);
        let ago = if days > 0 { format!("{days} days") } else { format!("{hours} hours") };
        return format!("the server's certificate expired {ago} ago; renew it, or check the local clock");
    }
    if matches!(fault, CertificateError::NotValidYetContext { .. }) {
        return "the server's certificate is not valid yet; check the local clock".into();
    }
    // Only its name is to be had.
    if format!("{fault:?}").contains("CaUsedAsEndEntity") {
        return "the server presents a CA certificate (`CA:TRUE`) as its own; use that CA to sign a separate \
                server certificate"
            .into();
    }
    if matches!(fault, CertificateError::NotValidForNameContext { .. }) {
        return format!("{error}; set `server_name` (`--sni`) to a name in the certificate");
    }
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::UnixTime;

    #[test]
    fn what_is_wrong_with_a_certificate_is_told_in_words() {
        let at = |days: u64| UnixTime::since_unix_epoch(Duration::from_secs(days * 86_400));
        let told = |fault| in_words(&rustls::Error::InvalidCertificate(fault));
        let expired = told(CertificateError::ExpiredContext { time: at(20_003), not_after: at(20_000) });
        assert!(expired.contains("3 days ago"), "{expired}");
        let early = told(CertificateError::NotValidYetContext { time: at(1), not_before: at(2) });
        assert!(early.contains("not valid yet"), "{early}");
        assert!(told(CertificateError::UnknownIssuer).contains("ca_file"));
        let wanted = in_words(&rustls::Error::AlertReceived(AlertDescription::CertificateRequired));
        assert!(wanted.contains("--cert"), "{wanted}");
        assert_eq!(in_words(&rustls::Error::DecryptError), rustls::Error::DecryptError.to_string());
    }
}
