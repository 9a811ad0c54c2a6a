//! The value of `--auth-token`, and the keys of JSON Web Tokens.
//!
//! Source: etcd, `server/auth/options.go`; RFC 7518 for the algorithms.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;
use std::sync::Arc;
use std::time::Duration;

use ring::hmac;
use ring::signature::{self as algorithms, UnparsedPublicKey, VerificationAlgorithm};
use rustls::SignatureScheme;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use rustls::server::ParsedCertificate;
use rustls::sign::Signer;

use crate::api::{JwtKey, TOKEN_TTL};
use crate::service::{ApiError, Code};

/// Maximum size of a key file. An RSA key of 8,192 bits takes 7 kB.
const KEY_BYTES_MAX: u64 = 1 << 20;

const METHODS: &str = "HS256, HS384, HS512, RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA";

/// The kind of token that a user gets for a password. The default is `simple`.
#[derive(Clone, Debug, Default)]
pub struct TokenKind {
    pub(super) jwt: Option<Arc<dyn JwtKey>>,
}

/// An invalid value of `--auth-token`, or a key that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("--auth-token: {0}")]
pub struct TokenKindError(String);

impl TokenKind {
    /// Parses `simple` or `jwt,sign-method=METHOD,priv-key=FILE,pub-key=FILE,ttl=TIME`, and reads the keys. With only a
    /// public key, the member accepts tokens but issues none.
    ///
    /// # Errors
    /// An option is invalid, or a key cannot be read or does not fit the method.
    pub fn open(value: &str) -> Result<Self, TokenKindError> {
        let mut parts = value.split(',');
        match parts.next() {
            Some("simple") => return Ok(Self::default()),
            Some("jwt") => {}
            _ => return Err(invalid("the kind of token must be `simple` or `jwt`")),
        }
        let mut options = BTreeMap::new();
        for part in parts {
            let option = part.split_once('=');
            let (name, value) = option.ok_or_else(|| invalid(format_args!("{part:?} is not NAME=VALUE")))?;
            if options.insert(name, value).is_some() {
                return Err(invalid(format_args!("{name:?} is given twice")));
            }
        }
        let mut take = |name| options.remove(name).filter(|value| !value.is_empty());
        let algorithm = take("sign-method").unwrap_or_default().to_owned();
        let ttl = take("ttl").map_or(Ok(TOKEN_TTL), |ttl| {
            humantime::parse_duration(ttl).map_err(|error| invalid(format_args!("ttl={ttl}: {error}")))
        })?;
        let key = Key::open(&algorithm, take("priv-key"), take("pub-key"))?;
        for option in options.keys() {
            tracing::warn!(?option, "--auth-token has an unknown option, which is ignored");
        }
        Ok(Self {
            jwt: Some(Arc::new(JwtSettings { algorithm, ttl, key })),
        })
    }
}

#[derive(Debug)]
struct JwtSettings {
    algorithm: String,
    ttl: Duration,
    key: Key,
}

#[derive(Debug)]
enum Key {
    Shared(hmac::Key),
    Pair {
        signer: Option<Box<dyn Signer>>,
        public: UnparsedPublicKey<Vec<u8>>,
    },
}

impl JwtKey for JwtSettings {
    fn algorithm(&self) -> &str {
        &self.algorithm
    }

    fn ttl(&self) -> Duration {
        self.ttl
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, ApiError> {
        self.key.sign(message)
    }

    fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        self.key.verify(message, signature)
    }
}

impl Key {
    fn open(method: &str, private: Option<&str>, public: Option<&str>) -> Result<Self, TokenKindError> {
        use SignatureScheme as Scheme;
        let shared = |algorithm| {
            let secret = private.map(read).transpose()?.filter(|secret| !secret.is_empty());
            let secret = secret.ok_or_else(|| invalid(format_args!("{method} needs priv-key=FILE with a secret")))?;
            Ok(Self::Shared(hmac::Key::new(algorithm, &secret)))
        };
        let pair = |scheme, verification| Self::open_pair(method, scheme, verification, private, public);
        match method {
            "HS256" => shared(hmac::HMAC_SHA256),
            "HS384" => shared(hmac::HMAC_SHA384),
            "HS512" => shared(hmac::HMAC_SHA512),
            "RS256" => pair(Scheme::RSA_PKCS1_SHA256, &algorithms::RSA_PKCS1_2048_8192_SHA256),
            "RS384" => pair(Scheme::RSA_PKCS1_SHA384, &algorithms::RSA_PKCS1_2048_8192_SHA384),
            "RS512" => pair(Scheme::RSA_PKCS1_SHA512, &algorithms::RSA_PKCS1_2048_8192_SHA512),
            "PS256" => pair(Scheme::RSA_PSS_SHA256, &algorithms::RSA_PSS_2048_8192_SHA256),
            "PS384" => pair(Scheme::RSA_PSS_SHA384, &algorithms::RSA_PSS_2048_8192_SHA384),
            "PS512" => pair(Scheme::RSA_PSS_SHA512, &algorithms::RSA_PSS_2048_8192_SHA512),
            "ES256" => pair(Scheme::ECDSA_NISTP256_SHA256, &algorithms::ECDSA_P256_SHA256_FIXED),
            "ES384" => pair(Scheme::ECDSA_NISTP384_SHA384, &algorithms::ECDSA_P384_SHA384_FIXED),
            "EdDSA" => pair(Scheme::ED25519, &algorithms::ED25519),
            _ => Err(invalid(format_args!("sign-method must be {METHODS}, not {method:?}"))),
        }
    }

    fn open_pair(
        method: &str,
        scheme: SignatureScheme,
        verification: &'static dyn VerificationAlgorithm,
        private: Option<&str>,
        public: Option<&str>,
    ) -> Result<Self, TokenKindError> {
        let (mut signer, mut key) = (None, None);
        if let Some(path) = private {
            let unfit = || invalid(format_args!("{path} has no private key in PEM for {method}"));
            let private = PrivateKeyDer::from_pem_slice(&read(path)?).map_err(|_| unfit())?;
            let private = any_supported_type(&private).map_err(|_| unfit())?;
            signer = Some(private.choose_scheme(&[scheme]).ok_or_else(unfit)?);
            key = private.public_key().and_then(|info| key_in(&info));
        }
        if let Some(path) = public {
            let given = public_key(&read(path)?);
            let given = given.ok_or_else(|| invalid(format_args!("{path} has no public key or certificate in PEM")))?;
            if *key.get_or_insert_with(|| given.clone()) != given {
                return Err(invalid(format_args!("{path} is not the public key of priv-key")));
            }
        }
        let key = key.ok_or_else(|| invalid(format_args!("{method} needs priv-key=FILE or pub-key=FILE")))?;
        Ok(Self::Pair {
            signer,
            public: UnparsedPublicKey::new(verification, key),
        })
    }

    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, ApiError> {
        let signer = match self {
            Self::Shared(key) => return Ok(hmac::sign(key, message).as_ref().to_vec()),
            Self::Pair { signer, .. } => signer.as_ref(),
        };
        let verify_only = || ApiError::new(Code::Unknown, "auth: token signing attempted with verify-only key");
        let signer = signer.ok_or_else(verify_only)?;
        let signature = signer.sign(message).ok().and_then(|signature| match signer.scheme() {
            SignatureScheme::ECDSA_NISTP256_SHA256 => fixed_width(&signature, 32),
            SignatureScheme::ECDSA_NISTP384_SHA384 => fixed_width(&signature, 48),
            _ => Some(signature),
        });
        signature.ok_or_else(|| ApiError::new(Code::Internal, "the token cannot be signed"))
    }

    fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        match self {
            Self::Shared(key) => hmac::verify(key, message, signature).is_ok(),
            Self::Pair { public, .. } => public.verify(message, signature).is_ok(),
        }
    }
}

/// Converts an ECDSA signature from the form of TLS, a sequence of two integers, to that of tokens.
fn fixed_width(signature: &[u8], width: usize) -> Option<Vec<u8>> {
    let numbers = yasna::parse_der(signature, |reader| {
        reader.collect_sequence_of(|number| Ok(number.read_bigint_bytes()?.0))
    });
    let padded = |number: &Vec<u8>| {
        let digits = &number[number.len().saturating_sub(width)..];
        [&vec![0; width - digits.len()], digits].concat()
    };
    Some(numbers.ok()?.iter().flat_map(padded).collect())
}

/// Returns the key in a PEM file that has a public key or a certificate.
fn public_key(pem: &[u8]) -> Option<Vec<u8>> {
    let info = SubjectPublicKeyInfoDer::from_pem_slice(pem).ok().or_else(|| {
        let certificate = CertificateDer::from_pem_slice(pem).ok()?;
        Some(
            ParsedCertificate::try_from(&certificate)
                .ok()?
                .subject_public_key_info(),
        )
    })?;
    key_in(&info)
}

/// Returns the key in a `SubjectPublicKeyInfo` (RFC 5280 §4.1), without its algorithm.
fn key_in(info: &[u8]) -> Option<Vec<u8>> {
    let key = yasna::parse_der(info, |reader| {
        reader.read_sequence(|parts| {
            parts.next().read_der()?;
            Ok(parts.next().read_bitvec_bytes()?.0)
        })
    });
    key.ok()
}

fn read(path: &str) -> Result<Vec<u8>, TokenKindError> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(KEY_BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 <= KEY_BYTES_MAX => Ok(bytes),
        Ok(_) => Err(invalid(format_args!("{path} is too large for a key"))),
        Err(error) => Err(invalid(format_args!("cannot read {path}: {error}"))),
    }
}

fn invalid(reason: impl Display) -> TokenKindError {
    TokenKindError(reason.to_string())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519};

    use super::*;

    #[test]
    fn a_public_key_verifies_what_its_private_key_signs() {
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: String| {
            let path = directory.path().join(name);
            fs::write(&path, text).expect("written");
            path.display().to_string()
        };
        let open = |options: String| TokenKind::open(&format!("jwt,{options}")).map(|kind| kind.jwt.expect("a key"));
        for (method, algorithm) in [
            ("ES256", &PKCS_ECDSA_P256_SHA256),
            ("ES384", &PKCS_ECDSA_P384_SHA384),
            ("EdDSA", &PKCS_ED25519),
        ] {
            let [pair, other] = [(); 2].map(|()| KeyPair::generate_for(algorithm).expect("a key"));
            let private = write("private", pair.serialize_pem());
            let public = write("public", pair.public_key_pem());
            let other = write("other", other.public_key_pem());
            let signing = open(format!("sign-method={method},priv-key={private},ttl=10m")).expect(method);
            let verifying = open(format!("sign-method={method},pub-key={public}")).expect(method);
            assert_eq!((signing.ttl().as_secs(), verifying.ttl().as_secs()), (600, 300));
            let signature = signing.sign(b"message").expect("signed");
            assert!(verifying.verify(b"message", &signature) && !verifying.verify(b"other", &signature));
            assert!(
                verifying
                    .sign(b"message")
                    .expect_err("no key")
                    .text
                    .contains("verify-only")
            );
            let mismatch = open(format!("sign-method={method},priv-key={private},pub-key={other}"));
            assert!(mismatch.expect_err(method).0.contains("is not the public key"));
            let unfit = open(format!("sign-method=RS256,priv-key={private}"));
            assert!(unfit.expect_err(method).0.contains("no private key in PEM for RS256"));
        }
    }

    #[test]
    fn short_and_long_numbers_of_a_signature_get_the_same_width() {
        let signature = [0x30, 8, 2, 1, 7, 2, 3, 0, 0x80, 1];
        assert_eq!(fixed_width(&signature, 2), Some(vec![0, 7, 0x80, 1]));
    }

    #[test]
    fn invalid_options_are_named() {
        for (value, expected) in [
            ("other", "`simple` or `jwt`"),
            ("jwt", "sign-method must be"),
            ("jwt,sign-method=none", "sign-method must be"),
            ("jwt,sign-method", "NAME=VALUE"),
            ("jwt,ttl=1s,ttl=2s", "twice"),
            ("jwt,sign-method=HS256,ttl=soon", "ttl=soon"),
            ("jwt,sign-method=HS256,priv-key=/dev/null", "with a secret"),
            ("jwt,sign-method=HS256,priv-key=/dev/zero", "too large"),
            ("jwt,sign-method=RS256", "priv-key=FILE or pub-key=FILE"),
        ] {
            let error = TokenKind::open(value).expect_err(value).to_string();
            assert!(error.contains(expected), "{value}: {error}");
        }
    }
}
