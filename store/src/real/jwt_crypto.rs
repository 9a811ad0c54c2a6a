//! Connects `jsonwebtoken` to ring, which TLS uses already. Its own providers would add a second library for each
//! algorithm.
//!
//! Source: RFC 7518 §3.

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::signature::{Error, Signer, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey};
use ring::hmac;
use ring::signature::{self as algorithms, UnparsedPublicKey, VerificationAlgorithm};
use rustls::SignatureScheme;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use x509_parser::prelude::FromDer as _;
use x509_parser::signature_value::EcdsaSigValue;

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: signer,
    verifier_factory: verifier,
    key_utils: KeyUtils::new_unimplemented(),
};

/// Installs the provider, unless the program that embeds the store has chosen one.
pub(super) fn install_provider() {
    if CryptoProvider::try_get_default().is_none() {
        // Fails only if another thread was faster.
        let _ = PROVIDER.install_default();
    }
}

/// The implementation of an algorithm.
pub(super) enum SigningMethod {
    Shared(hmac::Algorithm),
    Pair(SignatureScheme, &'static dyn VerificationAlgorithm),
}

impl SigningMethod {
    /// Returns the implementation, or `None` if ring has none.
    pub(crate) fn from_algorithm(algorithm: Algorithm) -> Option<Self> {
        use SignatureScheme as Scheme;
        Some(match algorithm {
            Algorithm::HS256 => Self::Shared(hmac::HMAC_SHA256),
            Algorithm::HS384 => Self::Shared(hmac::HMAC_SHA384),
            Algorithm::HS512 => Self::Shared(hmac::HMAC_SHA512),
            Algorithm::RS256 => Self::Pair(Scheme::RSA_PKCS1_SHA256, &algorithms::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => Self::Pair(Scheme::RSA_PKCS1_SHA384, &algorithms::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => Self::Pair(Scheme::RSA_PKCS1_SHA512, &algorithms::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => Self::Pair(Scheme::RSA_PSS_SHA256, &algorithms::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => Self::Pair(Scheme::RSA_PSS_SHA384, &algorithms::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => Self::Pair(Scheme::RSA_PSS_SHA512, &algorithms::RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => Self::Pair(Scheme::ECDSA_NISTP256_SHA256, &algorithms::ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => Self::Pair(Scheme::ECDSA_NISTP384_SHA384, &algorithms::ECDSA_P384_SHA384_FIXED),
            Algorithm::EdDSA => Self::Pair(Scheme::ED25519, &algorithms::ED25519),
            _ => return None,
        })
    }
}

enum Key<P> {
    Shared(hmac::Key),
    Pair(P),
}

struct RingSigner(Algorithm, Key<Box<dyn rustls::sign::Signer>>);

struct RingVerifier(Algorithm, Key<UnparsedPublicKey<Vec<u8>>>);

fn signer(algorithm: &Algorithm, key: &EncodingKey) -> Result<Box<dyn JwtSigner>> {
    let key = match SigningMethod::from_algorithm(*algorithm).ok_or(ErrorKind::InvalidAlgorithm)? {
        SigningMethod::Shared(method) => Key::Shared(hmac::Key::new(method, key.as_bytes())),
        SigningMethod::Pair(scheme, _) => {
            let private = PrivateKeyDer::try_from(key.as_bytes()).map_err(|_| ErrorKind::InvalidKeyFormat)?;
            let private = any_supported_type(&private).map_err(|_| ErrorKind::InvalidKeyFormat)?;
            Key::Pair(private.choose_scheme(&[scheme]).ok_or(ErrorKind::InvalidKeyFormat)?)
        }
    };
    Ok(Box::new(RingSigner(*algorithm, key)))
}

fn verifier(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>> {
    let bytes = key.try_get_as_bytes()?;
    let key = match SigningMethod::from_algorithm(*algorithm).ok_or(ErrorKind::InvalidAlgorithm)? {
        SigningMethod::Shared(method) => Key::Shared(hmac::Key::new(method, bytes)),
        SigningMethod::Pair(_, method) => Key::Pair(UnparsedPublicKey::new(method, bytes.to_vec())),
    };
    Ok(Box::new(RingVerifier(*algorithm, key)))
}

impl JwtSigner for RingSigner {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Signer<Vec<u8>> for RingSigner {
    fn try_sign(&self, message: &[u8]) -> std::result::Result<Vec<u8>, Error> {
        let signature = match &self.1 {
            Key::Shared(key) => hmac::sign(key, message).as_ref().to_vec(),
            Key::Pair(signer) => signer.sign(message).map_err(Error::from_source)?,
        };
        match self.0 {
            Algorithm::ES256 => ecdsa_der_to_fixed_width(&signature, 32).ok_or_else(Error::new),
            Algorithm::ES384 => ecdsa_der_to_fixed_width(&signature, 48).ok_or_else(Error::new),
            _ => Ok(signature),
        }
    }
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> std::result::Result<(), Error> {
        let verified = match &self.1 {
            Key::Shared(key) => hmac::verify(key, message, signature),
            Key::Pair(public) => public.verify(message, signature),
        };
        verified.map_err(|_| Error::new())
    }
}

/// Converts an ECDSA signature from the form of TLS, a sequence of two integers, to that of tokens.
fn ecdsa_der_to_fixed_width(signature: &[u8], width: usize) -> Option<Vec<u8>> {
    let (_, EcdsaSigValue { r, s }) = EcdsaSigValue::from_der(signature).ok()?;
    let padded = |number: &[u8]| {
        let digits = &number[number.len().saturating_sub(width)..];
        [&vec![0; width - digits.len()], digits].concat()
    };
    Some([padded(r.as_ref()), padded(s.as_ref())].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ecdsa_signature_integers_are_padded_to_fixed_width() {
        let signature = [0x30, 8, 2, 1, 7, 2, 3, 0, 0x80, 1];
        assert_eq!(ecdsa_der_to_fixed_width(&signature, 2), Some(vec![0, 7, 0x80, 1]));
    }
}
