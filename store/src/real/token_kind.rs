//! The value of `--auth-token`, and the keys of JSON Web Tokens.
//!
//! Source: etcd, `server/auth/options.go`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;
use std::sync::Arc;

use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey};
use rustls::SignatureScheme;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use x509_parser::parse_x509_certificate;
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo};

use super::jwt_crypto::{self, SigningMethod};
use crate::api::{JwtKey, TOKEN_TTL};

/// Maximum size of a key file. An RSA key of 8,192 bits takes 7 kB.
const KEY_BYTES_MAX: u64 = 1 << 20;

const METHODS: &str = "HS256, HS384, HS512, RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA";

/// The kind of token that a user gets for a password. The default is `simple`.
#[derive(Clone, Debug, Default)]
pub struct TokenKind {
    pub(super) jwt: Option<Arc<JwtKey>>,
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
            _ => return Err(token_kind_error("the kind of token must be `simple` or `jwt`")),
        }
        let mut options = BTreeMap::new();
        for part in parts {
            let option = part.split_once('=');
            let (name, value) = option.ok_or_else(|| token_kind_error(format_args!("{part:?} is not NAME=VALUE")))?;
            if options.insert(name, value).is_some() {
                return Err(token_kind_error(format_args!("{name:?} is given twice")));
            }
        }
        let mut take = |name| options.remove(name).filter(|value| !value.is_empty());
        let name = take("sign-method").unwrap_or_default();
        let ttl = take("ttl").map_or(Ok(TOKEN_TTL), |ttl| {
            humantime::parse_duration(ttl).map_err(|error| token_kind_error(format_args!("ttl={ttl}: {error}")))
        })?;

        let unknown = || token_kind_error(format_args!("sign-method must be {METHODS}, not {name:?}"));
        let algorithm: Algorithm = name.parse().map_err(|_| unknown())?;
        let private = take("priv-key");
        let public = take("pub-key");
        let (signing, verifying) = match SigningMethod::from_algorithm(algorithm).ok_or_else(unknown)? {
            SigningMethod::Shared(_) => load_shared_secret(algorithm, private)?,
            SigningMethod::Pair(scheme, _) => load_key_pair(algorithm, scheme, private, public)?,
        };
        jwt_crypto::install_provider();

        for option in options.keys() {
            tracing::warn!(?option, "--auth-token has an unknown option, which is ignored");
        }
        Ok(Self {
            jwt: Some(Arc::new(JwtKey::new(algorithm, signing, verifying, ttl))),
        })
    }
}

/// The key that signs tokens, if there is one, and the key that verifies them.
type Keys = (Option<EncodingKey>, DecodingKey);

fn load_shared_secret(algorithm: Algorithm, path: Option<&str>) -> Result<Keys, TokenKindError> {
    let secret = path.map(read_key_file).transpose()?.unwrap_or_default();
    let empty = |_| token_kind_error(format_args!("{algorithm:?} needs priv-key=FILE with a secret"));
    let signing = EncodingKey::from_secret(&secret).map_err(empty)?;
    Ok((Some(signing), DecodingKey::from_secret(&secret).map_err(empty)?))
}

fn load_key_pair(
    algorithm: Algorithm,
    scheme: SignatureScheme,
    private: Option<&str>,
    public: Option<&str>,
) -> Result<Keys, TokenKindError> {
    let mut private_key = None;
    let mut key = None;
    if let Some(path) = private {
        let unfit = || token_kind_error(format_args!("{path} has no private key in PEM for {algorithm:?}"));
        let der = PrivateKeyDer::from_pem_slice(&read_key_file(path)?).map_err(|_| unfit())?;
        let unsupported = |_| {
            token_kind_error(format_args!(
                "{path} has an unsupported key; RSA needs 2,048 to 4,096 bits, and ECDSA P-256 or P-384"
            ))
        };
        let parsed = any_supported_type(&der).map_err(unsupported)?;
        parsed.choose_scheme(&[scheme]).ok_or_else(unfit)?;
        key = parsed.public_key().and_then(|info| public_key_from_spki(&info));
        private_key = Some(der);
    }
    if let Some(path) = public {
        let given = public_key_from_pem(&read_key_file(path)?);
        let given =
            given.ok_or_else(|| token_kind_error(format_args!("{path} has no public key or certificate in PEM")))?;
        if *key.get_or_insert_with(|| given.clone()) != given {
            return Err(token_kind_error(format_args!(
                "{path} is not the public key of priv-key"
            )));
        }
    }

    let public =
        key.ok_or_else(|| token_kind_error(format_args!("{algorithm:?} needs priv-key=FILE or pub-key=FILE")))?;
    let private = private_key.as_ref().map(PrivateKeyDer::secret_der);
    Ok(match algorithm.family() {
        AlgorithmFamily::Rsa => (
            private.map(EncodingKey::from_rsa_der),
            DecodingKey::from_rsa_der(&public),
        ),
        AlgorithmFamily::Ec => (private.map(EncodingKey::from_ec_der), DecodingKey::from_ec_der(&public)),
        _ => (private.map(EncodingKey::from_ed_der), DecodingKey::from_ed_der(&public)),
    })
}

/// Returns the key in a PEM file that has a public key or a certificate.
fn public_key_from_pem(pem: &[u8]) -> Option<Vec<u8>> {
    if let Ok(info) = SubjectPublicKeyInfoDer::from_pem_slice(pem) {
        return public_key_from_spki(&info);
    }
    let certificate = CertificateDer::from_pem_slice(pem).ok()?;
    let (_, certificate) = parse_x509_certificate(&certificate).ok()?;
    public_key_from_spki(certificate.public_key().raw)
}

/// Returns the key in a `SubjectPublicKeyInfo` (RFC 5280 §4.1), without its algorithm.
fn public_key_from_spki(info: &[u8]) -> Option<Vec<u8>> {
    let (_, info) = SubjectPublicKeyInfo::from_der(info).ok()?;
    Some(info.subject_public_key.data.to_vec())
}

fn read_key_file(path: &str) -> Result<Vec<u8>, TokenKindError> {
    let mut bytes = Vec::new();
    match File::open(path).and_then(|file| file.take(KEY_BYTES_MAX + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 <= KEY_BYTES_MAX => Ok(bytes),
        Ok(_) => Err(token_kind_error(format_args!("{path} is too large for a key"))),
        Err(error) => Err(token_kind_error(format_args!("cannot read {path}: {error}"))),
    }
}

fn token_kind_error(reason: impl Display) -> TokenKindError {
    TokenKindError(reason.to_string())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519};

    use super::*;
    use crate::api::jwt::{JwtClaims, issue_token};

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
            let token = issue_token(&signing, "user", b"", 1, Duration::ZERO).expect("signed");
            let claims = JwtClaims::verify(&verifying, &token).expect("verified");
            assert!(claims.is_valid_at(Duration::from_secs(599)) && !claims.is_valid_at(Duration::from_secs(600)));
            let stranger = open(format!("sign-method={method},pub-key={other}")).expect(method);
            assert!(JwtClaims::verify(&stranger, &token).is_none());
            let unsigned = issue_token(&verifying, "user", b"", 1, Duration::ZERO).expect_err("no key");
            assert!(unsigned.text.contains("verify-only"));

            let mismatch = open(format!("sign-method={method},priv-key={private},pub-key={other}"));
            assert!(mismatch.expect_err(method).0.contains("is not the public key"));
            let unfit = open(format!("sign-method=RS256,priv-key={private}"));
            assert!(unfit.expect_err(method).0.contains("no private key in PEM for RS256"));
        }
    }

    #[test]
    fn invalid_token_option_error_names_problem() {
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
