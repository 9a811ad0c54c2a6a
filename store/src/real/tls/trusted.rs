//! Certificates that are trusted themselves, regardless of their signer.
//!
//! `openssl req -x509` creates a self-signed certificate that may sign others. People use it both as certificate and as
//! authority, and etcd accepts that. webpki refuses it at the end of a chain, after it has checked the validity period;
//! what is left to check is that it is one of those in the file, and its names.

use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::provider;
use super::revocation::Revocations;

/// The supported signature algorithms. [`TlsLimits`](super::TlsLimits) does not restrict them.
static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| provider().signature_verification_algorithms);

/// Implements the methods of a verifier that check that the other side has its certificate's key.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signed, &ALGORITHMS)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signed, &ALGORITHMS)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            ALGORITHMS.supported_schemes()
        }
    };
}

/// Accepts the certificates that another verifier accepts, and those of the authorities, unless they are revoked.
#[derive(Debug)]
pub(super) struct CaAcceptingVerifier<V: ?Sized> {
    pub authorities: Vec<CertificateDer<'static>>,
    pub revocations: Revocations,
    pub verifier: Arc<V>,
}

impl<V: ?Sized> CaAcceptingVerifier<V> {
    /// Returns true for a trusted authority that was refused only for being one. The error has no public type.
    fn trusts(&self, shown: &CertificateDer<'_>, error: &Error) -> bool {
        let is_authority =
            matches!(error, Error::InvalidCertificate(_)) && format!("{error:?}").contains("CaUsedAsEndEntity");
        is_authority && self.authorities.iter().any(|known| known == shown)
    }
}

impl ClientCertVerifier for CaAcceptingVerifier<dyn ClientCertVerifier> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.revocations.check(shown, between)?;
        match self.verifier.verify_client_cert(shown, between, now) {
            Err(error) if self.trusts(shown, &error) => Ok(ClientCertVerified::assertion()),
            verified => verified,
        }
    }

    verify_signatures!();
}

impl ServerCertVerifier for CaAcceptingVerifier<dyn ServerCertVerifier> {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.revocations.check(shown, between)?;
        match self.verifier.verify_server_cert(shown, between, name, ocsp, now) {
            Err(error) if self.trusts(shown, &error) => {
                verify_server_name(&ParsedCertificate::try_from(shown)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    verify_signatures!();
}

/// Accepts every certificate whose owner has its key; for `--peer-auto-tls`.
#[derive(Debug)]
pub(super) struct AnyCertificateVerifier;

impl ServerCertVerifier for AnyCertificateVerifier {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}
