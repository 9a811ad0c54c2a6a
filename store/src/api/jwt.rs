//! JSON Web Tokens (RFC 7519) with etcd's claims: `username`, `revision` and `exp`.
//!
//! etcd rejects a token after any change of users or roles, because it then has an old `revision`. The same rule holds
//! here for tokens from other issuers. This store's own tokens have one more claim, `credential`, which is derived from
//! the user's salted password hash. They stay valid until they expire, the password changes, or the user is deleted.
//! Permissions are never part of a token.
//!
//! Source: etcd, `server/auth/jwt.go`.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use serde::Deserialize;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::service::{ApiError, Code};

/// The keys that sign and verify tokens.
#[derive(Debug)]
pub(crate) struct JwtKey {
    algorithm: Algorithm,
    /// `None` if the member only verifies tokens.
    signing: Option<EncodingKey>,
    verifying: DecodingKey,
    validation: Validation,
    /// Lifetime of a new token.
    ttl: Duration,
}

impl JwtKey {
    pub(crate) fn new(
        algorithm: Algorithm,
        signing: Option<EncodingKey>,
        verifying: DecodingKey,
        ttl: Duration,
    ) -> Self {
        // A stream's token is verified once, but its times are checked for each request: see `JwtClaims::is_valid_at`.
        // As in etcd, the audience is ignored.
        let mut validation = Validation::new(algorithm);
        validation.required_spec_claims.clear();
        validation.validate_exp = false;
        validation.validate_aud = false;
        Self {
            algorithm,
            signing,
            verifying,
            validation,
            ttl,
        }
    }
}

/// The claims of a token with a valid signature. Numbers in JSON may have fractions.
#[derive(Debug, Deserialize)]
pub(crate) struct JwtClaims {
    pub username: String,
    revision: f64,
    exp: Option<f64>,
    nbf: Option<f64>,
    credential: Option<String>,
}

impl JwtClaims {
    /// Returns the claims of a token, or `None` unless the key has signed it with its own algorithm.
    pub(crate) fn verify(key: &JwtKey, token: &str) -> Option<Self> {
        let token = jsonwebtoken::decode(token, &key.verifying, &key.validation).ok()?;
        Some(token.claims)
    }

    /// Returns true if the token is valid at this time since 1970.
    pub(crate) fn is_valid_at(&self, now: Duration) -> bool {
        let now = now.as_secs_f64();
        self.exp.is_none_or(|exp| now < exp) && self.nbf.is_none_or(|nbf| nbf <= now)
    }

    /// Returns true unless the token was issued before a change that invalidates it, or claims a revision that this state
    /// has not reached. Such a token would outlast the changes up to that revision.
    pub(crate) fn is_current(&self, auth_revision: u64, password_hash: &[u8]) -> bool {
        match &self.credential {
            _ if self.is_newer_than(auth_revision) => false,
            // Revisions repeat after a cluster returns to a backup, but a salted hash does not.
            Some(credential) => *credential == password_fingerprint(password_hash),
            None => self.revision >= auth_revision as f64,
        }
    }

    /// Returns true if the token's issuer had applied changes that a state with this revision lacks.
    pub(crate) fn is_newer_than(&self, auth_revision: u64) -> bool {
        self.revision > auth_revision as f64
    }
}

/// Creates a token for a user who has logged in.
pub(crate) fn issue_token(
    key: &JwtKey,
    username: &str,
    password_hash: &[u8],
    auth_revision: u64,
    now: Duration,
) -> Result<String, ApiError> {
    let verify_only = || ApiError::new(Code::Unknown, "auth: token signing attempted with verify-only key");
    let signing = key.signing.as_ref().ok_or_else(verify_only)?;

    let claims = json!({
        "username": username,
        "revision": auth_revision,
        "exp": now.saturating_add(key.ttl).as_secs(),
        "credential": password_fingerprint(password_hash),
    });
    let token = jsonwebtoken::encode(&Header::new(key.algorithm), &claims, signing);
    token.map_err(|error| ApiError::new(Code::Internal, format!("the token cannot be signed: {error}")))
}

/// Identifies one setting of a password. The hash includes a random salt, so this does not help to guess the password.
fn password_fingerprint(password_hash: &[u8]) -> String {
    BASE64.encode(&Sha256::digest(password_hash)[..16])
}
