//! Password hashing with bcrypt.

use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use crate::api;
use crate::api::BoxedFuture;
use crate::service::{ApiError, Code};

/// etcd's default cost, which takes a twentieth of a second.
pub const BCRYPT_COST: u32 = 10;

/// Length in bytes of the key that signs tokens: that of the signature's hash.
const KEY_BYTES: usize = 32;

/// A hash of no password, without its cost. It is compared if the user does not exist, so that the response takes as
/// long.
const NO_PASSWORD: &str = "$N9qo8uLOickgx2ZMRZoMyeIjZAgcfl7p92ldGxad68LJZdL17lhWy";

/// Computes and compares hashes in separate threads.
#[derive(Clone, Debug)]
pub struct Credentials {
    cost: u32,
    /// One permit per processor, so that the rest of the member is not blocked.
    turns: Arc<Semaphore>,
}

impl Credentials {
    /// Creates credentials whose hashes take 2^`cost` steps.
    pub fn new(cost: u32) -> Self {
        let count = available_parallelism().map_or(1, Into::into);
        Self {
            cost,
            turns: Arc::new(Semaphore::new(count)),
        }
    }

    fn run_on_blocking_thread<T: Send + 'static>(
        &self,
        compute: impl FnOnce() -> T + Send + 'static,
    ) -> BoxedFuture<Option<T>> {
        let turns = Arc::clone(&self.turns);
        Box::pin(async move {
            let turn = turns.acquire_owned().await.ok()?;
            let computed = spawn_blocking(move || {
                let _turn = turn;
                compute()
            });
            computed.await.ok()
        })
    }
}

impl api::Credentials for Credentials {
    fn hash(&self, password: String) -> BoxedFuture<Result<String, ApiError>> {
        let cost = self.cost;
        let hash = self.run_on_blocking_thread(move || bcrypt::non_truncating_hash(password, cost));
        Box::pin(async move {
            match hash.await {
                Some(Ok(hash)) => Ok(hash),
                // The message of Go's library.
                Some(Err(bcrypt::BcryptError::Truncation(_))) => {
                    Err(ApiError::new(Code::Unknown, "bcrypt: password length exceeds 72 bytes"))
                }
                Some(Err(error)) => Err(ApiError::new(Code::InvalidArgument, error.to_string())),
                None => Err(ApiError::stopped()),
            }
        })
    }

    fn is_right(&self, password: String, hash: Option<Bytes>) -> BoxedFuture<bool> {
        let none = format!("$2a${:02}{NO_PASSWORD}", self.cost);
        let compared = self.run_on_blocking_thread(move || {
            let stored = hash.as_deref().unwrap_or(none.as_bytes());
            let is_right =
                std::str::from_utf8(stored).is_ok_and(|stored| bcrypt::verify(password, stored).unwrap_or(false));
            is_right && hash.is_some()
        });
        Box::pin(async move { compared.await.unwrap_or(false) })
    }

    fn draw_key(&self) -> Vec<u8> {
        let mut key = vec![0; KEY_BYTES];
        SystemRandom::new().fill(&mut key).expect("the system has randomness");
        key
    }

    fn now(&self) -> Duration {
        SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}
