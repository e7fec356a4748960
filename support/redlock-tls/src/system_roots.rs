//! Loads the system trust store, or the certificates named by `SSL_CERT_FILE` and `SSL_CERT_DIR`.

use crate::error::TlsError;
use crate::pem;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::{env, fs};

/// Why `SSL_CERT_FILE` could not be read. Other CAs may be enough, so this is kept until a server's
/// certificate is rejected. Like the variable, it applies to the whole process.
static CERT_FILE_ERROR: OnceLock<String> = OnceLock::new();

pub(crate) fn cert_file_error() -> Option<&'static str> {
    CERT_FILE_ERROR.get().map(String::as_str)
}

pub(crate) fn load() -> Result<RootCertStore, TlsError> {
    let file = env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let dirs = env::var_os("SSL_CERT_DIR").unwrap_or_default();
    let dirs: Vec<_> = env::split_paths(&dirs)
        .filter(|dir| !dir.as_os_str().is_empty())
        .collect();
    if file.is_some() || !dirs.is_empty() {
        // `rustls-native-certs` supports these variables too, but reads the files without a size
        // limit.
        return load_paths(file, &dirs, &CERT_FILE_ERROR);
    }

    let found = rustls_native_certs::load_native_certs();
    store(found.certs, found.errors.first().map(ToString::to_string))
}

fn load_paths(
    file: Option<PathBuf>,
    dirs: &[PathBuf],
    file_error: &OnceLock<String>,
) -> Result<RootCertStore, TlsError> {
    let mut paths = Vec::from_iter(file.clone());
    let mut errors = Vec::new();
    for dir in dirs {
        match fs::read_dir(dir) {
            Ok(entries) => {
                let entries = entries.flatten().map(|entry| entry.path());
                paths.extend(entries.filter(|path| path.is_file()));
            }
            Err(error) => errors.push(format!("{}: {error}", pem::printable(dir).display())),
        }
    }

    let mut certs = Vec::new();
    for path in paths {
        match pem::read(&path) {
            // A reader moves past a damaged section. In rustls-pki-types 1.12, `pem_slice_iter`
            // repeats its error forever.
            Ok(bytes) => certs.extend(CertificateDer::pem_reader_iter(bytes.as_slice()).flatten()),
            // A directory may also hold large revocation lists, so only the named file is fatal.
            Err(error)
                if error.kind() == ErrorKind::FileTooLarge && file.as_ref() == Some(&path) =>
            {
                return Err(TlsError::File {
                    path,
                    detail: format!("{error} (check SSL_CERT_FILE)"),
                });
            }
            Err(error) if file.as_ref() == Some(&path) => {
                let path = pem::printable(&path).display();
                let text = format!("cannot read SSL_CERT_FILE ({path}): {error}");
                file_error.get_or_init(|| text.clone());
                errors.push(text);
            }
            Err(error) => errors.push(format!("{}: {error}", path.display())),
        }
    }

    // Certificate directories link to each file under several names.
    certs.sort_unstable_by(|a, b| a.as_ref().cmp(b.as_ref()));
    certs.dedup();
    store(certs, errors.into_iter().next())
}

/// Skips unusable certificates, which some systems ship, as long as others remain.
fn store(
    certs: Vec<CertificateDer<'_>>,
    first_error: Option<String>,
) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certs);

    if roots.is_empty() {
        let empty = "the system trust store is empty; install CA certificates (PEM, in UTF-8 and \
                     not UTF-16) or set `ca_file`";
        let detail = first_error.unwrap_or_else(|| empty.to_owned());
        return Err(TlsError::Roots(detail));
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load_paths(file: Option<PathBuf>, dirs: &[PathBuf]) -> Result<RootCertStore, TlsError> {
        super::load_paths(file, dirs, &OnceLock::new())
    }

    #[test]
    fn damaged_sections_are_skipped() {
        let certificate = || {
            let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]);
            generated.unwrap().cert.pem()
        };
        let bundle = [
            "-----BEGIN CERTIFICATE-----\n!!!!\n-----END CERTIFICATE-----\n",
            &certificate(),
            "-----BEGIN CERTIFICATE--\n",
            &certificate(),
            "-----BEGIN CERTIFICATE-----\nAAAA\n",
        ];
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("bundle.pem"), bundle.concat()).unwrap();

        let roots = load_paths(None, &[dir.path().to_owned()]).unwrap();
        assert_eq!(roots.len(), 2);
    }

    #[test]
    fn an_oversized_file_is_rejected_if_named_and_skipped_in_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let valid = dir.path().join("ca.pem");
        let large = dir.path().join("large.pem");
        let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        fs::write(&valid, generated.cert.pem()).unwrap();
        fs::File::create(&large).unwrap().set_len(5 << 20).unwrap();
        let dirs = [dir.path().to_owned()];

        assert_eq!(load_paths(None, &dirs).unwrap().len(), 1);
        assert_eq!(load_paths(Some(valid), &dirs).unwrap().len(), 1);

        let error = load_paths(Some(large), &dirs).unwrap_err().to_string();
        assert!(
            error.contains("too large") && error.contains("SSL_CERT_FILE"),
            "{error}"
        );

        let error = load_paths(Some(dir.path().join("missing.pem")), &[]).unwrap_err();
        assert!(
            matches!(&error, TlsError::Roots(text) if text.contains("missing.pem")),
            "{error}"
        );
    }
}
