//! Results of requests.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use tribunal_nemesis::Effect;
use tribunal_proto::error::ApiError;

/// The effect of a request, which a background task sets once the store has responded.
#[derive(Clone, Debug, Default)]
pub struct PendingEffect(Arc<Mutex<Option<Effect>>>);

impl PendingEffect {
    pub(super) fn set(&self, effect: Effect) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(effect);
    }

    /// Returns the result so far.
    pub fn get(&self) -> Effect {
        let effect = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        effect.unwrap_or_else(|| Effect::NotYet("the request got no response".to_owned()))
    }
}

/// The reason why a request did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminError {
    text: String,
    fate: Fate,
}

/// What became of a request that did not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    NotSent,
    Unknown,
    Refused,
}

impl AdminError {
    /// Creates the error of a request that was never executed and never will be.
    pub fn not_sent(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            fate: Fate::NotSent,
        }
    }

    /// Creates the error of a request that the store has neither granted nor refused, as far as we know.
    pub fn unknown(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            fate: Fate::Unknown,
        }
    }

    pub(super) fn is_refusal(&self) -> bool {
        self.fate == Fate::Refused
    }

    /// Returns whether the store returned this error.
    pub fn is(&self, error: &ApiError) -> bool {
        self.text == error.text
    }

    /// Returns whether it is certain that nothing was appended to the log.
    pub fn is_certain(&self) -> bool {
        let known = [
            ApiError::unhealthy(),
            ApiError::not_enough_started(),
            ApiError::too_many_learners(),
            ApiError::no_leader(),
            ApiError::not_supported_for_learner(),
        ];
        self.fate == Fate::NotSent || known.iter().any(|known| self.is(known))
    }
}

/// Converts the text of an error response, or the description of a response that could not be read.
impl From<String> for AdminError {
    fn from(text: String) -> Self {
        Self {
            text,
            fate: Fate::Refused,
        }
    }
}

impl fmt::Display for AdminError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_is_definite_only_if_request_was_never_appended() {
        assert!(AdminError::not_sent("connection refused").is_certain());
        assert!(AdminError::from(ApiError::unhealthy().text).is_certain());
        for doubtful in [ApiError::timed_out(), ApiError::leader_changed(), ApiError::stopped()] {
            assert!(!AdminError::from(doubtful.text.clone()).is_certain(), "{doubtful}");
        }
    }
}
