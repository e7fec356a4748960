//! Selects the default crypto provider.

use crate::error::TlsError;
use rustls::crypto::CryptoProvider;
use std::sync::Arc;

/// Returns the process-wide provider if one is installed, otherwise a built-in one.
pub(crate) fn preferred() -> Result<Arc<CryptoProvider>, TlsError> {
    if let Some(installed) = CryptoProvider::get_default() {
        return Ok(Arc::clone(installed));
    }

    let create = COMPILED_IN.first().ok_or(TlsError::NoProvider)?;
    Ok(Arc::new(create()))
}

/// Built-in providers in order of preference. `ring` is first, so that a dependency enabling
/// `aws-lc-rs` does not change an application's provider.
#[allow(
    deprecated,
    reason = "rustls 0.23.48 deprecates the only constructor of its `ring` provider"
)]
const COMPILED_IN: &[fn() -> CryptoProvider] = &[
    #[cfg(feature = "ring")]
    rustls::crypto::ring::default_provider,
    #[cfg(feature = "aws-lc-rs")]
    rustls::crypto::aws_lc_rs::default_provider,
];

/// `.ci/run` runs these tests with each combination of provider features.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::{Tls, TlsBuilder};
    use rustls::crypto::{GetRandomFailed, KeyProvider, SecureRandom};
    use rustls::pki_types::PrivateKeyDer;
    use rustls::sign::SigningKey;
    use std::assert_matches;

    fn builder() -> TlsBuilder {
        let mut params = rcgen::CertificateParams::new(Vec::<String>::new()).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let ca = params
            .self_signed(&rcgen::KeyPair::generate().unwrap())
            .unwrap();
        Tls::builder().ca_der(ca.der().to_vec())
    }

    #[cfg(any(feature = "ring", feature = "aws-lc-rs"))]
    fn provider_name(tls: TlsBuilder) -> String {
        let tls = tls.build().unwrap();
        tls.session("redis.example.com", 6379).unwrap();
        assert!(
            CryptoProvider::get_default().is_none(),
            "the process has got a default"
        );
        format!("{:?}", tls.provider().secure_random)
    }

    #[test]
    #[cfg(feature = "ring")]
    fn ring_is_the_default() {
        assert_eq!(provider_name(builder()), "Ring");
    }

    #[test]
    #[cfg(feature = "aws-lc-rs")]
    fn aws_lc_rs_is_used_if_alone_or_selected() {
        assert_eq!(provider_name(builder().aws_lc_rs()), "AwsLcRs");

        let default = if cfg!(feature = "ring") {
            "Ring"
        } else {
            "AwsLcRs"
        };
        assert_eq!(provider_name(builder()), default);
    }

    #[test]
    #[cfg(not(any(feature = "ring", feature = "aws-lc-rs")))]
    fn a_missing_provider_error_names_the_features() {
        for tls in [builder().build(), Tls::system()] {
            let error = tls.unwrap_err();
            assert_eq!(error, TlsError::NoProvider);

            let text = error.to_string();
            for remedy in [
                "`TlsBuilder::provider`",
                "`ring`",
                "`aws-lc-rs`",
                "`tls`",
                "`tls-aws-lc-rs`",
            ] {
                assert!(text.contains(remedy), "{text}");
            }
        }
    }

    #[derive(Debug)]
    struct Unusable;

    impl SecureRandom for Unusable {
        fn fill(&self, _: &mut [u8]) -> Result<(), GetRandomFailed> {
            Err(GetRandomFailed)
        }
    }

    impl KeyProvider for Unusable {
        fn load_private_key(
            &self,
            _: PrivateKeyDer<'static>,
        ) -> Result<Arc<dyn SigningKey>, rustls::Error> {
            Err(rustls::Error::General("no keys".into()))
        }
    }

    #[test]
    fn an_unusable_explicit_provider_is_rejected() {
        let unusable = CryptoProvider {
            cipher_suites: Vec::new(),
            kx_groups: Vec::new(),
            signature_verification_algorithms: rustls::crypto::WebPkiSupportedAlgorithms {
                all: &[],
                mapping: &[],
            },
            secure_random: &Unusable,
            key_provider: &Unusable,
        };

        let error = builder().provider(unusable.into()).build().unwrap_err();
        assert_matches!(error, TlsError::Provider(_), "{error}");
    }
}
