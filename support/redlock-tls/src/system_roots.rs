//! Loads the system trust store, or the certificates named by `SSL_CERT_FILE` and `SSL_CERT_DIR`.

use crate::error::TlsError;
use crate::pem;
use rustls::RootCertStore;
use rustls_native_certs::{Error, ErrorKind};

const EMPTY: &str = "found none in the system trust store, or in SSL_CERT_FILE and SSL_CERT_DIR, \
                     which replace it; install CA certificates (PEM, in UTF-8 without a byte order \
                     mark), or set `ca_file` (`--cacert`)";

/// Skips unusable certificates, which some systems ship, as long as others remain.
pub(crate) fn load() -> Result<RootCertStore, TlsError> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);

    if roots.is_empty() {
        let detail = found.errors.first().map_or_else(|| EMPTY.into(), describe);
        return Err(TlsError::Roots(detail));
    }
    Ok(roots)
}

/// The library's own message can quote a private key, from a file or in place of a path.
fn describe(error: &Error) -> String {
    if let ErrorKind::Io { inner, path } = &error.kind {
        format!("{}: {inner}", pem::printable(path).display())
    } else if let ErrorKind::Os(cause) = &error.kind {
        format!("{}: {cause}", error.context)
    } else {
        EMPTY.into()
    }
}
