//! JSON Web Tokens (RFC 7519) with etcd's claims: `username`, `revision` and `exp`.
//!
//! etcd rejects a token after any change of users or roles, because it then has an old `revision`. The same rule holds
//! here for tokens from other issuers. This store's own tokens have one more claim, `credential`, which is derived from
//! the user's salted password hash. They stay valid until they expire, the password changes, or the user is deleted.
//! Permissions are never part of a token.
//!
//! Source: etcd, `server/auth/jwt.go`.

use std::fmt::Debug;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::service::ApiError;

/// The key that signs and verifies tokens.
pub(crate) trait JwtKey: Debug + Send + Sync + 'static {
    /// The name of the algorithm in a token's header, such as `RS256`.
    fn algorithm(&self) -> &str;

    /// Lifetime of a new token.
    fn ttl(&self) -> Duration;

    /// Signs a message.
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, ApiError>;

    /// Returns true if this key made the signature.
    fn verify(&self, message: &[u8], signature: &[u8]) -> bool;
}

#[derive(Deserialize)]
struct Header {
    alg: String,
}

/// The claims of a token with a valid signature. Numbers in JSON may have fractions.
#[derive(Debug, Deserialize)]
pub(super) struct JwtClaims {
    pub username: String,
    revision: f64,
    exp: Option<f64>,
    nbf: Option<f64>,
    credential: Option<String>,
}

impl JwtClaims {
    /// Returns the claims of a token, or `None` unless the key has signed it with its own algorithm.
    pub fn verify(key: &dyn JwtKey, token: &str) -> Option<Self> {
        let (message, signature) = token.rsplit_once('.')?;
        if !key.verify(message.as_bytes(), &BASE64.decode(signature).ok()?) {
            return None;
        }
        let (header, claims) = message.split_once('.')?;
        decode::<Header>(header).filter(|header| header.alg == key.algorithm())?;
        decode(claims)
    }

    /// Returns true if the token is valid at this time since 1970.
    pub fn is_valid_at(&self, now: Duration) -> bool {
        let now = now.as_secs_f64();
        self.exp.is_none_or(|exp| now < exp) && self.nbf.is_none_or(|nbf| nbf <= now)
    }

    /// Returns true unless the token was issued before a change that invalidates it.
    pub fn is_current(&self, auth_revision: u64, password_hash: &[u8]) -> bool {
        self.revision >= auth_revision as f64 || self.credential == Some(credential(password_hash))
    }
}

/// Creates a token for a user who has logged in.
pub(super) fn issue(
    key: &dyn JwtKey,
    username: &str,
    password_hash: &[u8],
    auth_revision: u64,
    now: Duration,
) -> Result<String, ApiError> {
    let header = json!({ "alg": key.algorithm(), "typ": "JWT" });
    let claims = json!({
        "username": username,
        "revision": auth_revision,
        "exp": now.saturating_add(key.ttl()).as_secs(),
        "credential": credential(password_hash),
    });
    let message = [header, claims].map(|part| BASE64.encode(part.to_string())).join(".");
    let signature = BASE64.encode(key.sign(message.as_bytes())?);
    Ok(format!("{message}.{signature}"))
}

/// Identifies one setting of a password. The hash includes a random salt, so this does not help to guess the password.
fn credential(password_hash: &[u8]) -> String {
    BASE64.encode(&Sha256::digest(password_hash)[..16])
}

fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&BASE64.decode(part).ok()?).ok()
}
