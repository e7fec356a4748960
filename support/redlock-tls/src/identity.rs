//! Loads the client certificate and its key.

use crate::error::{TlsError, local_certificate_error};
use crate::pem::PemFile;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use std::sync::Arc;

/// The source of the client certificate and its key.
pub(crate) enum Identity {
    Files {
        cert: PemFile,
        key: PemFile,
    },
    Der {
        chain: Vec<Vec<u8>>,
        key: PrivateKeyDer<'static>,
    },
}

impl Identity {
    /// Returns whether [`load`](Self::load) reads a file that may change.
    pub(crate) fn may_change(&self) -> bool {
        matches!(self, Self::Files { cert, key } if cert.may_change() || key.may_change())
    }

    /// Loads the certificate chain and its key.
    ///
    /// Fails if the key does not belong to the certificate, as when only one of the two has been
    /// renewed.
    pub(crate) fn load(
        &self,
        provider: &CryptoProvider,
    ) -> Result<Arc<dyn ResolvesClientCert>, TlsError> {
        let (chain, key) = match self {
            Self::Der { chain, key } => {
                let chain = chain.iter().cloned().map(CertificateDer::from).collect();
                (chain, key.clone_key())
            }
            Self::Files { cert, key } => (cert.certs()?, key.key()?),
        };

        let certified = CertifiedKey::from_der(chain, key, provider)
            .map_err(|error| TlsError::ClientCert(local_certificate_error(&error)))?;
        Ok(Arc::new(SingleCertAndKey::from(certified)))
    }
}
