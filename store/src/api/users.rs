//! Identification of the user who sends a request, by a token or a certificate.
//!
//! [JSON Web Tokens](super::jwt) are optional. A simple token contains its user and its time of issue, and is signed
//! with a key that all members share. So every member accepts the others' tokens, even after a restart, and none of
//! them is stored. The signature covers the hash of the user's password: with another password, or for another user of
//! the same name, old tokens are invalid.
//!
//! A token expires some time after its last use, which each member tracks separately, as in etcd. A member that has not
//! seen the token yet uses the time of issue; so the members' clocks may differ, but by less than that time.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use ring::hmac;
use tonic::metadata::MetadataMap;

use super::gate::CertificateName;
use super::jwt::{JwtClaims, JwtKey};
use crate::auth::{Auth, Caller};
use crate::service::ApiError;

/// Default time after its last use at which a token expires: etcd's default.
pub const TOKEN_TTL: Duration = Duration::from_secs(300);

/// Metadata keys of tokens: that of gRPC clients, and that of JSON requests.
const TOKEN_KEYS: [&str; 2] = ["token", "authorization"];

/// Minimum number of remembered tokens before expired ones are removed.
const USED_MIN: usize = 10_000;

/// A boxed future.
pub(crate) type BoxedFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The cryptography and the clock for users, provided by the environment: slow hashes, randomness, the time of day.
pub trait Credentials: Send + Sync + 'static {
    /// Hashes a password for storage.
    fn hash(&self, password: String) -> BoxedFuture<Result<String, ApiError>>;

    /// Returns true if a password has this hash. Without a hash it returns false after the same time.
    fn is_right(&self, password: String, hash: Option<Bytes>) -> BoxedFuture<bool>;

    /// Creates a key for tokens.
    fn draw_key(&self) -> Vec<u8>;

    /// Returns the time since 1970.
    fn now(&self) -> Duration;
}

/// Authentication settings.
#[derive(Clone)]
pub struct UserSettings {
    /// Required for passwords and tokens.
    pub credentials: Option<Arc<dyn Credentials>>,
    /// True if a client's certificate identifies the user, unless it sends a token.
    pub by_certificate: bool,
    /// Time after its last use at which a token expires.
    pub token_ttl: Duration,
}

impl Default for UserSettings {
    fn default() -> Self {
        Self {
            credentials: None,
            by_certificate: false,
            token_ttl: TOKEN_TTL,
        }
    }
}

/// The credentials in a request.
pub(super) enum RequestCredentials {
    Anonymous,
    SimpleToken(String),
    Jwt(JwtClaims),
    /// A JSON Web Token that is malformed or has a wrong signature.
    InvalidJwt,
    /// The common name of the client's certificate.
    Certificate(Arc<str>),
}

/// Identifies the users who send requests.
pub(super) struct Authenticator {
    pub settings: UserSettings,
    pub jwt: Option<Arc<JwtKey>>,
    used: Mutex<TokenUsage>,
}

/// The time of each token's last use, by its signature.
#[derive(Default)]
struct TokenUsage {
    last: BTreeMap<String, Duration>,
    /// Number of tokens left by the last removal of expired ones. The next removal follows when there are twice as
    /// many.
    left: usize,
}

impl Authenticator {
    pub(crate) fn new(settings: UserSettings, jwt: Option<Arc<JwtKey>>) -> Self {
        Self {
            settings,
            jwt,
            used: Mutex::default(),
        }
    }

    pub(crate) fn extract_credentials(
        &self,
        metadata: &MetadataMap,
        certificate: Option<&CertificateName>,
    ) -> RequestCredentials {
        let mut tokens = TOKEN_KEYS.into_iter().filter_map(|key| metadata.get(key));
        let token = tokens.next().and_then(|token| token.to_str().ok());
        let name = certificate.filter(|_| self.settings.by_certificate);
        match (token.map(|token| token.trim_start_matches("Bearer ")), &self.jwt) {
            (Some(token), Some(key)) => {
                JwtClaims::verify(key, token).map_or(RequestCredentials::InvalidJwt, RequestCredentials::Jwt)
            }
            (Some(token), None) => RequestCredentials::SimpleToken(token.to_owned()),
            (None, _) => name
                .and_then(|name| name.0.clone())
                .map_or(RequestCredentials::Anonymous, RequestCredentials::Certificate),
        }
    }

    /// Returns the caller, or `None` if the state does not know the user: it may be outdated.
    pub(crate) fn identify_caller(
        &self,
        auth: &Auth,
        claims: &RequestCredentials,
        now: Duration,
    ) -> Option<Result<Caller, ApiError>> {
        let number = match claims {
            RequestCredentials::Anonymous => return Some(Ok(Caller::Nobody)),
            RequestCredentials::SimpleToken(token) => self.verify_token(auth, token, now)?,
            RequestCredentials::Certificate(name) => auth.user(name)?.0,
            RequestCredentials::Jwt(claims) if claims.is_valid_at(self.settings.credentials.as_ref()?.now()) => {
                let (number, user) = auth.user(&claims.username)?;
                if !claims.is_current(auth.revision(), &user.password) {
                    // The token may be for a new password that this member has not applied yet.
                    return (!claims.is_newer_than(auth.revision())).then(|| Err(ApiError::auth_old_revision()));
                }
                number
            }
            RequestCredentials::Jwt(_) | RequestCredentials::InvalidJwt => {
                return Some(Err(ApiError::invalid_auth_token()));
            }
        };
        Some(Ok(Caller::User(number)))
    }

    /// Returns the result for credentials that no state knows.
    pub(crate) fn resolve_unknown_credentials(claims: &RequestCredentials) -> Result<Caller, ApiError> {
        match claims {
            RequestCredentials::Anonymous | RequestCredentials::Certificate(_) => Ok(Caller::STRANGER),
            RequestCredentials::SimpleToken(_) | RequestCredentials::Jwt(_) | RequestCredentials::InvalidJwt => {
                Err(ApiError::invalid_auth_token())
            }
        }
    }

    /// Creates a token for a user whose password has this hash.
    pub(crate) fn issue_token(&self, key: &[u8], user: u64, password: &[u8], issued: Duration) -> String {
        let signed = format!("{user}.{}", issued.as_secs());
        let signature = hmac::sign(&signing_key(key), &signing_input(&signed, password));
        format!("{signed}.{}", hex::encode(signature))
    }

    /// Returns the user of a signed token that has not expired. `now` is the member's own clock.
    fn verify_token(&self, auth: &Auth, token: &str, now: Duration) -> Option<u64> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (user, issued) = signed.split_once('.')?;
        let user: u64 = user.parse().ok()?;
        let issued: u64 = issued.parse().ok()?;
        let password = &auth.user_of(user)?.password;
        if auth.key().is_empty() {
            return None;
        }
        let bytes = hex::decode(signature).ok()?;
        hmac::verify(&signing_key(auth.key()), &signing_input(signed, password), &bytes).ok()?;

        let ttl = self.settings.token_ttl;
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        let is_valid = match used.last.get(signature) {
            Some(last) => now.saturating_sub(*last) < ttl,
            None => {
                let today = self.settings.credentials.as_ref()?.now();
                today.saturating_sub(Duration::from_secs(issued)) < ttl
            }
        };
        if used.last.len() >= USED_MIN.max(2 * used.left) {
            used.last.retain(|_, last| now.saturating_sub(*last) < ttl);
            used.left = used.last.len();
        }
        if is_valid {
            used.last.insert(signature.to_owned(), now);
        }
        is_valid.then_some(user)
    }
}

fn signing_key(key: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, key)
}

fn signing_input(signed: &str, password: &[u8]) -> Vec<u8> {
    [signed.as_bytes(), b".", password].concat()
}
