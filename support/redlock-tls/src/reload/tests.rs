use super::*;
use crate::pem::PemFile;
use crate::provider;
use crate::trust::Certs;
use rustls::SignatureScheme;
use std::assert_matches;
use std::fs;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver};
use tempfile::TempDir;

/// A reloader with a client certificate, a key and a CA file.
struct Fixture {
    dir: TempDir,
    reloader: Arc<Reloader>,
    errors: Receiver<TlsError>,
}

/// Writes a new set of files, and returns the certificate.
fn issue(dir: &TempDir) -> Vec<u8> {
    let issued = rcgen::generate_simple_self_signed(["client".to_owned()]).unwrap();
    for name in ["cert", "ca"] {
        fs::write(dir.path().join(name), issued.cert.pem()).unwrap();
    }
    fs::write(dir.path().join("key"), issued.signing_key.serialize_pem()).unwrap();
    issued.cert.der().to_vec()
}

impl Fixture {
    fn new(dir: TempDir) -> Self {
        let file = |name| PemFile::new(dir.path().join(name));
        let mut trust = Trust::default();
        trust.add(Certs::File(file("ca")));
        let identity = Identity::Files {
            cert: file("cert"),
            key: file("key"),
        };

        let provider = provider::preferred().unwrap();
        let config = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(trust.roots().unwrap())
            .with_client_cert_resolver(identity.load(&provider).unwrap());

        let (sender, errors) = mpsc::channel();
        let on_error: OnError = Box::new(move |error| sender.send(error.clone()).unwrap());
        Self {
            dir,
            reloader: Reloader::new(config, trust, Some(identity), Some(on_error)).into(),
            errors,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn certificate(&self) -> Vec<u8> {
        let resolver = &self.reloader.config().client_auth_cert_resolver;
        resolver
            .resolve(&[], &[SignatureScheme::ECDSA_NISTP256_SHA256])
            .unwrap()
            .cert[0]
            .to_vec()
    }

    /// Reloads, and waits for the reading thread however slow it is. Returns the client
    /// certificate.
    fn reload(&self) -> Vec<u8> {
        self.reloader.reload();
        while Arc::strong_count(&self.reloader) > 1 {
            thread::sleep(Duration::from_millis(1));
        }
        self.certificate()
    }
}

fn fixture() -> (Fixture, Vec<u8>) {
    let dir = tempfile::tempdir().unwrap();
    let certificate = issue(&dir);
    (Fixture::new(dir), certificate)
}

#[test]
fn a_damaged_file_keeps_the_last_set_and_is_reported_once() {
    let (fixture, mut current) = fixture();
    for name in ["cert", "key", "ca"] {
        for length in [None, Some(0), Some(100)] {
            let path = fixture.path(name);
            let renewed = issue(&fixture.dir);
            let whole = fs::read(&path).unwrap();
            match length {
                Some(length) => fs::write(&path, &whole[..length]).unwrap(),
                None => fs::remove_file(&path).unwrap(),
            }

            assert_eq!(
                [fixture.reload(), fixture.reload()],
                [&*current; 2],
                "{name} with {length:?} bytes"
            );
            let errors: Vec<_> = fixture.errors.try_iter().collect();
            assert_matches!(&*errors, [TlsError::File { path: named, .. }] if *named == path);

            fs::write(&path, whole).unwrap();
            current = fixture.reload();
            assert_eq!(current, renewed);
        }
    }
}

#[test]
fn a_new_certificate_is_not_used_with_the_old_key() {
    let (fixture, first) = fixture();
    let key = fs::read(fixture.path("key")).unwrap();
    issue(&fixture.dir);
    fs::write(fixture.path("key"), key).unwrap();

    assert_eq!(fixture.reload(), first);
    assert_matches!(fixture.errors.try_recv(), Ok(TlsError::ClientCert(_)));
}

#[test]
fn a_hung_read_delays_one_call_and_is_not_repeated() {
    let (fixture, first) = fixture();
    issue(&fixture.dir);
    fixture.reloader.state().reader = Some(Reader {
        process: process::id(),
        is_late: false,
    });

    assert_eq!(fixture.reload(), first);
    assert!(fixture.reloader.state().reader.unwrap().is_late);
    assert_eq!(fixture.reload(), first);
}

#[test]
fn a_forked_child_does_not_wait_for_its_parents_read() {
    let (fixture, _) = fixture();
    let renewed = issue(&fixture.dir);
    fixture.reloader.state().reader = Some(Reader {
        process: process::id() + 1,
        is_late: false,
    });

    assert_eq!(fixture.reload(), renewed);
}

#[cfg(unix)]
fn replace_with_pipe(path: &std::path::Path) {
    fs::remove_file(path).unwrap();
    let status = process::Command::new("mkfifo").arg(path).status().unwrap();
    assert!(status.success());
}

#[test]
#[cfg(unix)]
fn a_pipe_is_read_only_once() {
    let dir = tempfile::tempdir().unwrap();
    let first = issue(&dir);
    let path = dir.path().join("key");
    let key = fs::read(&path).unwrap();
    replace_with_pipe(&path);
    thread::spawn(move || fs::write(path, key));

    let fixture = Fixture::new(dir);
    assert_eq!(fixture.reload(), first);
    assert_eq!(fixture.errors.try_recv().ok(), None);

    replace_with_pipe(&fixture.path("cert"));
    assert_eq!(fixture.reload(), first);
    let error = fixture.errors.try_recv().unwrap();
    assert!(error.to_string().contains("no longer a regular file"));
}

/// Kubernetes renews a mounted secret in this way.
#[test]
#[cfg(unix)]
fn a_replaced_symbolic_link_is_followed() {
    let dir = tempfile::tempdir().unwrap();
    let old = tempfile::tempdir().unwrap();
    let new = tempfile::tempdir().unwrap();
    let first = issue(&old);
    let renewed = issue(&new);

    let data = dir.path().join("data");
    std::os::unix::fs::symlink(&old, &data).unwrap();
    for name in ["cert", "key", "ca"] {
        std::os::unix::fs::symlink(data.join(name), dir.path().join(name)).unwrap();
    }

    let fixture = Fixture::new(dir);
    assert_eq!(fixture.reload(), first);

    fs::remove_file(&data).unwrap();
    std::os::unix::fs::symlink(&new, &data).unwrap();
    assert_eq!(fixture.reload(), renewed);
}
