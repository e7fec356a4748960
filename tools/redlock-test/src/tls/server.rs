//! A real server that accepts TLS connections.

use super::{certificate_authority, issue_certificate};
use crate::{Program, Reply, ServerProcess, resp, server_dir};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use std::assert_matches;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use tempfile::TempDir;

/// A real server with the password `pw`. Mark tests that use it with `#[requires(tls_server)]`.
pub struct TlsServer {
    process: ServerProcess,
    dir: TempDir,
    /// The loopback port.
    pub port: u16,
}

impl TlsServer {
    /// Starts a server with a certificate for `hostname`.
    pub fn start(hostname: &str, requires_client_cert: bool) -> Self {
        Self::start_with(hostname, requires_client_cert, &[])
    }

    /// Like [`start`](Self::start), with further server options.
    pub fn start_with(hostname: &str, requires_client_cert: bool, options: &[&str]) -> Self {
        let dir = server_dir();
        write_certificates(dir.path(), hostname);
        Self::with_certificates(dir, requires_client_cert, options)
    }

    /// Starts a server that presents a self-signed CA certificate as its own.
    pub fn start_self_signed(hostname: &str) -> Self {
        let mut params = CertificateParams::new([hostname.to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let dir = server_dir();
        let cert = params.self_signed(&key).unwrap();

        fs::write(dir.path().join("server.key"), key.serialize_pem()).unwrap();
        for file in ["ca.pem", "server.pem"] {
            fs::write(dir.path().join(file), cert.pem()).unwrap();
        }
        Self::with_certificates(dir, false, &[])
    }

    /// Starts a server with a self-signed P-521 certificate, which `ring` can neither create nor
    /// verify.
    pub fn start_p521(options: &[&str]) -> Self {
        let dir = server_dir();
        for file in ["ca.pem", "server.pem", "server.key"] {
            fs::write(dir.path().join(file), include_str!("p521.pem")).unwrap();
        }
        Self::with_certificates(dir, false, options)
    }

    /// Starts a misconfigured server that expects plaintext on its port.
    pub fn start_plain() -> Self {
        Self::launch(server_dir(), "--port", &[])
    }

    fn with_certificates(dir: TempDir, requires_client_cert: bool, options: &[&str]) -> Self {
        let args = [
            ["--tls-ca-cert-file", "ca.pem"],
            ["--tls-cert-file", "server.pem"],
            ["--tls-key-file", "server.key"],
            [
                "--tls-auth-clients",
                if requires_client_cert { "yes" } else { "no" },
            ],
        ];
        Self::launch(dir, "--tls-port", &[args.as_flattened(), options].concat())
    }

    fn launch(dir: TempDir, port_option: &str, args: &[&str]) -> Self {
        static PROGRAM: OnceLock<&Program> = OnceLock::new();
        let program = PROGRAM.get_or_init(|| {
            let program = crate::programs::all()
                .iter()
                .rfind(|program| program.supports_tls());
            program.unwrap_or_else(|| panic!("no installed server was built with TLS support"))
        });

        let args = [&["--requirepass", "pw"], args].concat();
        let (process, port) =
            ServerProcess::start_on_free_port(&program.path, dir.path(), port_option, &args);
        Self { process, dir, port }
    }

    /// Replaces the CA and all certificates, so that new connections fail with any of the old
    /// files.
    pub fn renew(&self, hostname: &str) {
        write_certificates(self.dir.path(), hostname);
        assert_eq!(
            self.ask(&["CONFIG", "SET", "tls-cert-file", "server.pem"]),
            Reply::Line("+OK".into())
        );
    }

    /// Runs `work` while the server's process is stopped.
    pub fn while_frozen(&mut self, work: impl FnOnce()) {
        self.process.set_paused(true);
        work();
        self.process.set_paused(false);
    }

    /// Closes the connections of all clients.
    pub fn disconnect_clients(&self) {
        let reply = self.ask(&["CLIENT", "KILL", "USER", "default"]);
        assert_matches!(&reply, Reply::Line(count) if count.starts_with(':') && count != ":0");
    }

    /// Returns whether a client with this name is connected.
    pub fn has_client(&self, name: &str) -> bool {
        let Reply::Bulk(Some(list)) = self.ask(&["CLIENT", "LIST"]) else {
            panic!("no client list")
        };
        String::from_utf8_lossy(&list).contains(&format!(" name={name} "))
    }

    /// Sends one command, without TLS.
    pub fn ask(&self, command: &[&str]) -> Reply {
        let mut stream = self.process.connect().unwrap();
        assert_eq!(
            resp::ask(&mut stream, &["AUTH", "pw"]).unwrap(),
            Reply::Line("+OK".into())
        );
        resp::ask(&mut stream, command).unwrap()
    }

    /// Returns the path of a file in the server's directory, such as `ca.pem`, `client.pem` or
    /// `client.key`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns a [`durable`](crate::durable) `rediss://` URL that includes the password.
    pub fn url(&self, host: &str) -> String {
        crate::durable(&format!("rediss://:pw@{host}:{}", self.port))
    }
}

/// Writes a new CA, and certificates from it for the server and a client.
fn write_certificates(dir: &Path, hostname: &str) {
    let ca = certificate_authority();
    fs::write(dir.join("ca.pem"), ca.pem()).unwrap();

    for (file, hostname) in [("server", hostname), ("client", "client")] {
        let (cert, key) = issue_certificate(&ca, hostname);
        fs::write(dir.join(format!("{file}.pem")), cert.pem()).unwrap();
        fs::write(dir.join(format!("{file}.key")), key.serialize_pem()).unwrap();
    }
}
