//! The TLS configuration and its builder.

use crate::error::TlsError;
use crate::identity::Identity;
use crate::nodes::{self, HostPort};
use crate::pem::PemFile;
use crate::pin::{Pin, PinVerifier};
use crate::provider;
use crate::reload::{OnError, Reloader};
use crate::session::Session;
use crate::trust::{Certs, Trust};
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection};
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// A TLS configuration. It is cheap to clone, and its `Debug` output omits keys.
///
/// Sessions are never resumed, so each connection makes a full handshake.
#[derive(Clone)]
pub struct Tls {
    reloader: Arc<Reloader>,
    server_name: Option<ServerName<'static>>,
    /// Per-node overrides.
    nodes: Arc<[(HostPort, Self)]>,
}

impl Tls {
    /// Returns a builder for a TLS configuration.
    pub fn builder() -> TlsBuilder {
        TlsBuilder::default()
    }

    /// Creates a configuration with the system trust store and no client certificate.
    ///
    /// # Errors
    ///
    /// Fails if the trust store cannot be loaded or there is no crypto provider.
    pub fn system() -> Result<Self, TlsError> {
        Self::builder().build()
    }

    /// Re-reads the client certificate, its key and the CA files, including those of per-node
    /// overrides. Later sessions of this configuration and its clones use them.
    ///
    /// The adapters do this before each connection. Call it only if you create sessions yourself,
    /// and not on an event loop: it blocks for up to 250 ms per configuration. A slower read
    /// completes in the background.
    ///
    /// If a file is missing or invalid, the last valid set stays in use; see
    /// [`TlsBuilder::on_reload_error`]. Pins, the system trust store and files that are not
    /// regular, such as pipes, are read only once.
    pub fn reload(&self) {
        self.reloader.reload();

        for (_, tls) in self.nodes.iter() {
            // An override of the server name shares this configuration's files.
            if !Arc::ptr_eq(&tls.reloader, &self.reloader) {
                tls.reload();
            }
        }
    }

    /// Returns whether [`reload`](Self::reload) has anything to read.
    #[cfg(feature = "task")]
    pub(crate) fn may_change(&self) -> bool {
        self.reloader.may_change() || self.nodes.iter().any(|(_, tls)| tls.may_change())
    }

    /// Creates a session for the node at `host` and `port`. Reads no files.
    ///
    /// # Errors
    ///
    /// Fails if `host` is not a valid server name.
    pub fn session(&self, host: &str, port: u16) -> io::Result<Session> {
        if let Some(tls) = nodes::find(&self.nodes, host, port) {
            return tls.session(host, port);
        }

        let name = match &self.server_name {
            Some(name) => name.clone(),
            None => server_name(host)
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?,
        };
        let connection = ClientConnection::new(self.reloader.config(), name)
            .map_err(|error| io::Error::other(error.to_string()))?;
        Ok(Session::new(connection))
    }

    /// Creates a session for a cluster member or Sentinel primary that was discovered through the
    /// `configured` host and port. It inherits that node's overrides unless it has its own.
    ///
    /// # Errors
    ///
    /// Fails if `host` is not a valid server name.
    pub fn member_session(
        &self,
        configured: (&str, u16),
        host: &str,
        port: u16,
    ) -> io::Result<Session> {
        let (configured_host, configured_port) = configured;
        let inherited = || nodes::find(&self.nodes, configured_host, configured_port);
        match nodes::find(&self.nodes, host, port).or_else(inherited) {
            Some(tls) => tls.member_session(configured, host, port),
            None => self.session(host, port),
        }
    }

    #[cfg(all(test, any(feature = "ring", feature = "aws-lc-rs")))]
    pub(crate) fn provider(&self) -> Arc<CryptoProvider> {
        Arc::clone(self.reloader.config().crypto_provider())
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes: Vec<&HostPort> = self.nodes.iter().map(|(address, _)| address).collect();
        f.debug_struct("Tls")
            .field("server_name", &self.server_name)
            .field("nodes", &nodes)
            .finish_non_exhaustive()
    }
}

/// Parses a server name. Strips a trailing dot, because names in certificates have none.
fn server_name(host: &str) -> Result<ServerName<'static>, TlsError> {
    let name = host.trim_suffix('.');
    ServerName::try_from(name.to_owned()).map_err(|_| TlsError::ServerName(name.to_owned()))
}

/// Builder for [`Tls`]. Its `Debug` output omits keys.
#[derive(Default)]
#[must_use = "call `build` to create the TLS configuration"]
pub struct TlsBuilder {
    trust: Trust,
    pins: Vec<Pin>,
    identity: Option<Identity>,
    on_reload_error: Option<OnError>,
    server_name: Option<String>,
    nodes: Vec<(String, Override)>,
    provider: Option<Arc<CryptoProvider>>,
}

/// A per-node override.
enum Override {
    Name(String),
    Tls(Tls),
}

impl TlsBuilder {
    /// Trusts the CA certificates in a PEM file of at most 4 MiB, instead of the system trust
    /// store. May be called repeatedly. The file is [reloaded](Tls::reload) for each new
    /// connection.
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.trust.add(Certs::File(PemFile::new(path.into())));
        self
    }

    /// Trusts a DER-encoded CA certificate instead of the system trust store. May be called
    /// repeatedly.
    pub fn ca_der(mut self, certificate: impl Into<Vec<u8>>) -> Self {
        self.trust.add(Certs::Der(certificate.into()));
        self
    }

    /// Trusts Mozilla's root certificates, as bundled by `webpki-roots`, instead of the system
    /// trust store.
    ///
    /// Use this in images without a trust store. It can be combined with [`ca_file`](Self::ca_file)
    /// and [`ca_der`](Self::ca_der).
    #[cfg(feature = "webpki-roots")]
    pub fn webpki_roots(mut self) -> Self {
        self.trust.add(Certs::Mozilla);
        self
    }

    /// Accepts only the server certificates in a PEM file of at most 4 MiB. May be called
    /// repeatedly.
    ///
    /// The file may be the server's `tls-cert-file`, in which CA certificates follow its own.
    ///
    /// Use this for a certificate that is self-signed or has no `subjectAltName`. The server must
    /// present a pinned certificate and prove that it has the private key. CAs are not consulted,
    /// and the certificate's names and validity period are not checked. Pin a new certificate
    /// before the server starts to use it.
    pub fn pin_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.pins.push(Pin::File(path.into()));
        self
    }

    /// Pins a DER-encoded server certificate. See [`pin_file`](Self::pin_file).
    pub fn pin_der(mut self, certificate: impl Into<Vec<u8>>) -> Self {
        self.pins.push(Pin::Der(certificate.into()));
        self
    }

    /// Sets the client certificate and private key for mutual TLS, as PEM files of at most 4 MiB
    /// each.
    ///
    /// `cert` contains the client certificate followed by any intermediate certificates. Both files
    /// are [reloaded](Tls::reload) for each new connection.
    pub fn client_cert_files(mut self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.identity = Some(Identity::Files {
            cert: PemFile::new(cert.into()),
            key: PemFile::new(key.into()),
        });
        self
    }

    /// Sets the client certificate chain and private key for mutual TLS, in DER format.
    pub fn client_cert_der(mut self, chain: Vec<Vec<u8>>, key: PrivateKeyDer<'static>) -> Self {
        self.identity = Some(Identity::Der { chain, key });
        self
    }

    /// Sets the callback for a failed [reload](Tls::reload). It runs on a background thread, and is
    /// not called again until a reload has succeeded. By default, an adapter with the `tracing`
    /// feature logs a warning.
    pub fn on_reload_error(mut self, callback: impl Fn(&TlsError) + Send + Sync + 'static) -> Self {
        self.on_reload_error = Some(Box::new(callback));
        self
    }

    /// Sets the name used for SNI and certificate verification on all nodes. The default is the
    /// host in each node's URL.
    pub fn server_name(mut self, name: impl Into<String>) -> Self {
        self.server_name = Some(name.into());
        self
    }

    /// Overrides the server name for one node, for example if it is reached by IP address or
    /// through a tunnel.
    ///
    /// `node` is `HOST` or `HOST:PORT`, as in the node's URL. An entry with a port takes
    /// precedence.
    ///
    /// ```
    /// # let _ =
    /// redlock_tls::Tls::builder()
    ///     .server_name_for("10.0.0.1", "redis-1.example.com")
    ///     .server_name_for("10.0.0.2", "redis-2.example.com")
    ///     .server_name_for("localhost:7003", "redis-3.example.com")
    /// # ;
    /// ```
    pub fn server_name_for(mut self, node: impl Into<String>, name: impl Into<String>) -> Self {
        self.nodes.push((node.into(), Override::Name(name.into())));
        self
    }

    /// Uses a separate TLS configuration for one node. `node` has the same format as in
    /// [`server_name_for`](Self::server_name_for).
    pub fn tls_for(mut self, node: impl Into<String>, tls: Tls) -> Self {
        self.nodes.push((node.into(), Override::Tls(tls)));
        self
    }

    /// Sets the crypto provider, for example to restrict the cipher suites.
    ///
    /// ```
    /// # #[cfg(feature = "ring")]
    /// # fn main() -> Result<(), redlock_tls::TlsError> {
    /// use redlock_tls::Tls;
    /// use redlock_tls::rustls::SupportedCipherSuite;
    /// use redlock_tls::rustls::crypto::{CryptoProvider, ring};
    ///
    /// let is_tls13 = |suite: &SupportedCipherSuite| suite.tls13().is_some();
    /// let cipher_suites = ring::ALL_CIPHER_SUITES.iter().copied().filter(is_tls13).collect();
    /// let provider = CryptoProvider { cipher_suites, ..ring::default_provider() };
    /// # if false {
    /// let tls = Tls::builder().provider(provider.into()).ca_file("/etc/redis/ca.pem").build()?;
    /// # let _ = tls;
    /// # }
    /// # Ok(()) }
    /// # #[cfg(not(feature = "ring"))]
    /// # fn main() {}
    /// ```
    pub fn provider(mut self, provider: Arc<CryptoProvider>) -> Self {
        self.provider = Some(provider);
        self
    }

    /// Uses `aws-lc-rs` even if `ring` is also enabled.
    #[cfg(feature = "aws-lc-rs")]
    pub fn aws_lc_rs(self) -> Self {
        self.provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
    }

    /// Reads the files and builds the configuration.
    ///
    /// # Errors
    ///
    /// Returns a [`TlsError`] for the first invalid file or option.
    pub fn build(mut self) -> Result<Tls, TlsError> {
        // Always pass a provider: rustls panics if it must choose and finds two or none.
        let provider = match self.provider {
            Some(provider) => provider,
            None => provider::preferred()?,
        };
        let config = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsError::Provider(error.to_string()))?;

        let config = if self.pins.is_empty() {
            config.with_root_certificates(self.trust.roots()?)
        } else {
            // Pins replace the CAs, whose files must not be reloaded either.
            self.trust = Trust::default();
            let verifier = PinVerifier::new(self.pins, &provider)?;
            config
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(verifier))
        };

        let mut config = config.with_no_client_auth();
        if let Some(identity) = &self.identity {
            config.client_auth_cert_resolver = identity.load(&provider)?;
        }

        // With `tls-session-caching no`, a server that asks for client certificates still issues
        // tickets, but aborts every handshake that offers one. Connections are long-lived, so
        // resumption would save little.
        config.resumption = Resumption::disabled();

        let server_name = self.server_name.as_deref().map(server_name).transpose()?;
        let reloader = Arc::new(Reloader::new(
            config,
            self.trust,
            self.identity,
            self.on_reload_error,
        ));
        let nodes = build_overrides(self.nodes, &reloader)?;
        Ok(Tls {
            reloader,
            server_name,
            nodes,
        })
    }
}

/// Builds a configuration for each override. One that only sets a name uses `reloader`.
fn build_overrides(
    overrides: Vec<(String, Override)>,
    reloader: &Arc<Reloader>,
) -> Result<Arc<[(HostPort, Tls)]>, TlsError> {
    let mut nodes: Vec<(HostPort, Tls)> = Vec::new();
    for (node, setting) in overrides {
        let address = HostPort::parse(&node)?;
        if nodes.iter().any(|(known, _)| *known == address) {
            return Err(TlsError::Node {
                node: address.to_string(),
                detail: "configured twice".into(),
            });
        }

        let tls = match setting {
            Override::Tls(tls) => tls,
            Override::Name(name) => Tls {
                server_name: Some(server_name(&name)?),
                reloader: Arc::clone(reloader),
                nodes: Arc::default(),
            },
        };
        nodes.push((address, tls));
    }
    Ok(nodes.into())
}

impl fmt::Debug for TlsBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsBuilder")
            .field("server_name", &self.server_name)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
#[cfg(any(feature = "ring", feature = "aws-lc-rs"))]
mod tests {
    use super::*;
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject as _;

    /// A version 1 certificate from `openssl x509 -req`, and its key.
    const VERSION_1: &[u8] = b"\
-----BEGIN CERTIFICATE-----
MIIBHTCBxQIUB/oZFJI3ZaTCSJJgzGu2uUMvN8MwCgYIKoZIzj0EAwIwETEPMA0G
A1UEAwwGY2xpZW50MCAXDTI2MTIwMTA1NDY0N1oYDzIxMjYxMTA3MDU0NjQ3WjAR
MQ8wDQYDVQQDDAZjbGllbnQwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAATtVUWW
fj/kikTJ+byV7nNjXkT/ApnfKX8cHzlz4cGJ6ipujGtEL63/p96RmDadoB4M4CMm
RRlSyt4ST5C0gplQMAoGCCqGSM49BAMCA0cAMEQCIFrrckZQt6biFl1pxlj6Hy6R
AF3pkkSkJ2ktkd32ZwZcAiBXPJNvnB9Z1bOGcheDrrO12wM1+UJA+Cbwxcojt1uC
hQ==
-----END CERTIFICATE-----";
    const KEY: &[u8] = b"\
-----BEGIN PRIVATE KEY-----
MIGHAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBG0wawIBAQQgRy2+6mlFnx4JAAoq
QiYboYa4bYFvXpOOHQpN0t3PHG+hRANCAATtVUWWfj/kikTJ+byV7nNjXkT/Apnf
KX8cHzlz4cGJ6ipujGtEL63/p96RmDadoB4M4CMmRRlSyt4ST5C0gplQ
-----END PRIVATE KEY-----";

    #[test]
    fn a_pinned_chain_may_have_a_version_1_ca() {
        let leaf = rcgen::generate_simple_self_signed(["localhost".to_owned()])
            .unwrap()
            .cert
            .pem();
        let file = tempfile::NamedTempFile::new().unwrap();
        let pin = |chain: &[&[u8]]| {
            std::fs::write(&file, chain.join(&b'\n')).unwrap();
            Tls::builder().pin_file(file.path()).build()
        };

        pin(&[leaf.as_bytes(), VERSION_1]).unwrap();

        let error = pin(&[VERSION_1, leaf.as_bytes()]).unwrap_err().to_string();
        assert!(
            error.contains("version 1") && error.contains(file.path().to_str().unwrap()),
            "{error}"
        );
    }

    #[test]
    fn a_servers_version_1_certificate_gets_a_hint() {
        let certificate = CertificateDer::from_pem_slice(VERSION_1).unwrap();
        let parsed = rustls::server::ParsedCertificate::try_from(&certificate);

        let text = crate::error::describe(&parsed.err().unwrap());

        assert!(
            text.contains("version 1") && text.contains("-extfile"),
            "{text}"
        );
    }

    #[test]
    fn a_version_1_certificate_gets_a_hint() {
        let certificate = CertificateDer::from_pem_slice(VERSION_1).unwrap().to_vec();
        let key = PrivateKeyDer::from_pem_slice(KEY).unwrap();
        // The CA is irrelevant here.
        let tls = Tls::builder()
            .ca_der(certificate.clone())
            .client_cert_der(vec![certificate], key);

        let TlsError::ClientCert(text) = tls.build().unwrap_err() else {
            panic!("another error")
        };
        assert!(
            text.contains("-extfile") && !text.contains("peer"),
            "{text}"
        );
    }
}
