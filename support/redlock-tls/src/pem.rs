//! Reads certificates and keys from PEM files, with a size limit.

use crate::error::TlsError;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::path::{self, Path, PathBuf};
use std::sync::OnceLock;

/// A bundle of all public root certificates takes about 0.25 MiB.
const MAX_MIB: u64 = 4;
const MAX_BYTES: u64 = MAX_MIB * 1024 * 1024;

const BEGIN: &[u8] = b"-----BEGIN ";
/// `-----BEGIN` in Base64, as a Kubernetes Secret stores it.
const BEGIN_IN_BASE64: &[u8] = b"LS0tLS1CRUdJTi";
/// What marks an encrypted key in PKCS #8, and in OpenSSL's traditional format.
const ENCRYPTED: [&[u8]; 2] = [b"BEGIN ENCRYPTED PRIVATE KEY", b"Proc-Type: 4,ENCRYPTED"];

/// Returns `path`, or a placeholder if it is the text of a PEM file, which may be a private key.
pub(crate) fn printable(path: &Path) -> &Path {
    let bytes = path.as_os_str().as_encoded_bytes();
    if contains(bytes, BEGIN) || bytes.starts_with(BEGIN_IN_BASE64) {
        Path::new("[PEM text instead of a file's path]")
    } else {
        path
    }
}

fn contains(bytes: &[u8], marker: &[u8]) -> bool {
    bytes.windows(marker.len()).any(|text| text == marker)
}

/// Reads a whole file, and converts it to UTF-8. Counts the bytes instead of checking the size,
/// because pipes and devices report none.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    // One more byte distinguishes a file at the limit from a larger one.
    let mut file = File::open(path)?.take(MAX_BYTES + 1);
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        let text = format!("the file is too large; the limit for a PEM file is {MAX_MIB} MiB");
        return Err(io::Error::new(ErrorKind::FileTooLarge, text));
    }

    // Windows PowerShell saves text as UTF-16 with a byte order mark.
    let text = match bytes[..] {
        [0xFF, 0xFE, ..] => String::from_utf16le_lossy(&bytes),
        [0xFE, 0xFF, ..] => String::from_utf16be_lossy(&bytes),
        _ => String::from_utf8_lossy_owned(bytes),
    };

    // The parser silently skips a section whose `BEGIN` marker does not start a line, which can
    // happen in files that were joined, as by `cat old.pem new.pem`.
    let text = text
        .replace('\u{feff}', "")
        .replace("----------BEGIN", "-----\n-----BEGIN");
    Ok(text.into_bytes())
}

/// A PEM file that may be read repeatedly.
pub(crate) struct PemFile {
    path: PathBuf,
    /// Set by the first successful read.
    source: OnceLock<Source>,
}

enum Source {
    /// The absolute path, because the working directory may change. Symbolic links stay unresolved,
    /// because Kubernetes and certbot renew a file by replacing a link.
    Regular(PathBuf),
    /// The contents of a pipe or a device, which can be read only once.
    Stream(Vec<u8>),
}

impl PemFile {
    pub(crate) const fn new(path: PathBuf) -> Self {
        Self {
            path,
            source: OnceLock::new(),
        }
    }

    /// Returns whether the file has been read, and another read may find new contents.
    pub(crate) fn may_change(&self) -> bool {
        matches!(self.source.get(), Some(Source::Regular(_)))
    }

    pub(crate) fn certs(&self) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        self.parse("certificate", |bytes| {
            let certs = CertificateDer::pem_slice_iter(bytes).collect::<Result<Vec<_>, _>>()?;
            if certs.is_empty() {
                Err(pem::Error::NoItemsFound)
            } else {
                Ok(certs)
            }
        })
    }

    pub(crate) fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        self.parse("key", PrivateKeyDer::from_pem_slice)
    }

    fn parse<T>(
        &self,
        expected: &str,
        parser: fn(&[u8]) -> Result<T, pem::Error>,
    ) -> Result<T, TlsError> {
        let fail = |detail| TlsError::File {
            path: printable(&self.path).to_owned(),
            detail,
        };
        let bytes = self.contents().map_err(|error| fail(error.to_string()))?;

        // The parser's own message is omitted because it may quote part of a key.
        parser(&bytes).map_err(|error| {
            if ENCRYPTED.iter().any(|marker| contains(&bytes, marker)) {
                fail(format!(
                    "cannot read a {expected}: the file contains an encrypted key, which is not \
                     supported; decrypt it with `openssl pkey -in FILE -out NEW_FILE`"
                ))
            } else if matches!(error, pem::Error::NoItemsFound) {
                fail(format!(
                    "the file contains no {expected} in PEM format; it must be text in UTF-8, or in \
                     UTF-16 with a byte order mark, and not DER"
                ))
            } else {
                fail("not valid PEM".to_owned())
            }
        })
    }

    fn contents(&self) -> io::Result<Vec<u8>> {
        match self.source.get() {
            Some(Source::Stream(bytes)) => Ok(bytes.clone()),
            Some(Source::Regular(path)) if fs::metadata(path)?.is_file() => read(path),
            // Opening a named pipe would block.
            Some(Source::Regular(_)) => Err(io::Error::other("no longer a regular file")),
            None => self.first_read(),
        }
    }

    /// Reads the file, and records how to get its contents again.
    fn first_read(&self) -> io::Result<Vec<u8>> {
        let bytes = read(&self.path)?;

        let source = || match path::absolute(&self.path) {
            Ok(path) if path.is_file() => Source::Regular(path),
            _ => Source::Stream(bytes.clone()),
        };
        self.source.get_or_init(source);
        Ok(bytes)
    }
}

#[cfg(test)]
#[cfg(any(feature = "ring", feature = "aws-lc-rs"))]
mod tests {
    use crate::{Tls, TlsBuilder, TlsError};
    use std::io::Write as _;
    use std::path::Path;
    use tempfile::NamedTempFile;

    fn pem() -> String {
        let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        generated.cert.pem()
    }

    fn file_with(contents: impl AsRef<[u8]>) -> NamedTempFile {
        let mut file = NamedTempFile::new().unwrap();
        file.write_all(contents.as_ref()).unwrap();
        file
    }

    /// Returns the number of certificates in a CA file, which must be accepted.
    fn count_trusted(contents: impl AsRef<[u8]>) -> usize {
        let file = file_with(contents);
        Tls::builder().ca_file(file.path()).build().unwrap();

        let certs = super::PemFile::new(file.path().into()).certs().unwrap();
        certs.len()
    }

    #[track_caller]
    fn assert_too_large(builder: TlsBuilder, file: &Path) {
        let error = builder.build().unwrap_err();
        let TlsError::File { path, detail } = &error else {
            panic!("{error}")
        };
        assert!(
            path == file && detail.contains("too large") && detail.contains("4 MiB"),
            "{error}"
        );
    }

    #[test]
    fn the_size_limit_is_exactly_4_mib() {
        let file = file_with(pem());
        file.as_file().set_len(4 << 20).unwrap();
        Tls::builder().ca_file(file.path()).build().unwrap();

        file.as_file().set_len((4 << 20) + 1).unwrap();
        assert_too_large(Tls::builder().ca_file(file.path()), file.path());
    }

    #[test]
    #[cfg(unix)]
    fn every_option_rejects_an_endless_file() {
        let valid = file_with(pem());
        let endless = Path::new("/dev/zero");
        let builder = || Tls::builder().ca_file(valid.path());

        assert_too_large(builder().ca_file(endless), endless);
        assert_too_large(builder().client_cert_files(endless, valid.path()), endless);
        assert_too_large(builder().client_cert_files(valid.path(), endless), endless);
    }

    #[test]
    fn pem_text_in_place_of_a_path_is_not_repeated() {
        let valid = file_with(pem());
        let builder = || Tls::builder().ca_file(valid.path());

        for text in [
            "-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----\n",
            "Bag Attributes\n-----BEGIN PRIVATE KEY-----\nhunter2",
            "LS0tLS1CRUdJTiBQhunter2",
        ] {
            for builder in [
                builder().ca_file(text),
                builder().pin_file(text),
                builder().client_cert_files(text, valid.path()),
                builder().client_cert_files(valid.path(), text),
            ] {
                let error = builder.build().unwrap_err().to_string();
                assert!(
                    error.contains("PEM text") && !error.contains("hunter2"),
                    "{error}"
                );
            }
        }
    }

    #[test]
    fn an_encrypted_key_is_named() {
        let cert = file_with(pem());

        for (label, headers) in [
            ("ENCRYPTED PRIVATE KEY", ""),
            (
                "EC PRIVATE KEY",
                "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n",
            ),
        ] {
            let text = format!("-----BEGIN {label}-----\n{headers}AAAA\n-----END {label}-----\n");
            let key = file_with(text);
            let builder = Tls::builder()
                .ca_file(cert.path())
                .client_cert_files(cert.path(), key.path());

            let error = builder.build().unwrap_err().to_string();

            assert!(error.contains("an encrypted key"), "{error}");
        }
    }

    #[test]
    fn a_byte_order_mark_is_ignored() {
        assert_eq!(count_trusted(format!("\u{feff}{}", pem())), 1);
    }

    #[test]
    fn utf_16_is_read_with_a_byte_order_mark_and_named_without_one() {
        for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let encode = |text: String| Vec::from_iter(text.encode_utf16().flat_map(to_bytes));

            let marked = encode(format!("\u{feff}{}", pem().replace('\n', "\r\n")));
            assert_eq!(count_trusted(&marked), 1);
            assert_eq!(count_trusted(marked.repeat(2)), 2);

            let unmarked = file_with(encode(pem()));
            let error = Tls::builder().ca_file(unmarked.path()).build().unwrap_err();
            assert!(error.to_string().contains("UTF-16"), "{error}");
        }
    }

    #[test]
    fn every_certificate_of_joined_files_is_read() {
        for separator in ["\n", "", "\u{feff}", "\n\u{feff}"] {
            for line_end in ["\n", "\r\n", "\r"] {
                let joined = [pem().trim_end(); 3].join(separator);

                let count = count_trusted(joined.replace('\n', line_end));

                assert_eq!(count, 3, "{separator:?}, {line_end:?}");
            }
        }
    }

    #[test]
    fn a_certificate_that_is_commented_out_is_not_trusted() {
        assert_eq!(count_trusted(format!("{}# {}", pem(), pem())), 1);
    }

    #[test]
    fn joining_does_not_hide_a_damaged_section() {
        for damaged in [
            "-----BEGIN CERTIFICATE-----\nAAAA\n",
            "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n",
        ] {
            let file = file_with([pem().trim_end(), damaged].concat());
            Tls::builder().ca_file(file.path()).build().unwrap_err();
        }
    }
}
