//! Describes a first request that has failed, and suggests the setting that is likely to be wrong.

use std::time::Duration;

use tribunal_history::{Cause, CauseCode, NodeId, Value};
use tribunal_maelstrom::excerpt;
use tribunal_reports::brief;
use tribunal_workload::{Exchange, Op};

use super::{FirstRequests, Step};

const ROUTE: &str = "it works through another node; if only the leader serves, set `route = \"leader\"` in [client], \
                     and otherwise check that this node has joined the cluster";

const LOGIN_WORDS: [&str; 5] = ["auth", "password", "denied", "credential", "user name"];

/// The start timeout is divided by these for a response that stays the same: if it points to a mistake, and otherwise.
const MISTAKE_DIVISOR: u32 = 9;
const REJECTION_DIVISOR: u32 = 3;

/// A file with a short start timeout has already said how long its store may take.
const PATIENCE_MIN: Duration = Duration::from_secs(10);

/// The error of a client that has never worked.
#[derive(Debug, thiserror::Error)]
#[error("setup error: {detail}")]
pub struct SetupError {
    /// The request, its response and the remedy, without passwords.
    pub detail: String,
}

pub(super) enum Problem {
    NoConnection(Cause),
    Unsuccessful(Cause),
    /// A read returned something that the workload never writes.
    NotAValue(Value),
    /// A read returned a value before it could have been written.
    OldData(Value),
    /// No read finds a value, and a flaw in this request explains that.
    NothingFound,
    NoVersion,
}

#[derive(Clone)]
pub(super) struct SentRequest {
    pub step: Step,
    pub node: NodeId,
    pub exchange: Exchange,
}

pub(super) struct FailedRequest {
    pub request: SentRequest,
    pub problem: Problem,
}

impl SentRequest {
    pub(crate) fn new(step: Step, node: NodeId, op: &Op, mut exchange: Exchange) -> Self {
        if exchange.request.is_empty() {
            exchange.request = match &op.input {
                Value::Null => op.function.to_owned(),
                input => excerpt(format!("{} {input}", op.function).as_bytes()),
            };
        }
        Self { step, node, exchange }
    }

    pub(crate) fn failed(self, problem: Problem) -> FailedRequest {
        FailedRequest { request: self, problem }
    }
}

impl FailedRequest {
    pub(crate) fn unsent(step: Step, node: NodeId, cause: Cause) -> Self {
        let exchange = Exchange::default();
        SentRequest { step, node, exchange }.failed(Problem::NoConnection(cause))
    }

    /// Returns true if the response points to a setting, unlike that of a node which does not serve.
    pub(crate) fn has_own_advice(&self) -> bool {
        self.request.exchange.advice.is_some()
            || !matches!(self.problem, Problem::NoConnection(_) | Problem::Unsuccessful(_))
    }

    pub(crate) fn response_text(&self) -> &str {
        match (&self.request.exchange.response, &self.problem) {
            (Some(response), _) => response,
            (None, Problem::NoConnection(cause) | Problem::Unsuccessful(cause)) => &cause.text,
            (None, _) => "",
        }
    }

    /// Returns the time for which the same response may be that of a store which is still starting.
    pub(crate) fn patience(&self, settings: &FirstRequests<'_>, works_elsewhere: bool) -> Duration {
        let is_silence = |cause: &Cause| {
            matches!(
                cause.code,
                CauseCode::Timeout | CauseCode::NotConnected | CauseCode::ConnectionLost
            )
        };
        let divisor = match &self.problem {
            Problem::NoConnection(_) => 1,
            Problem::Unsuccessful(cause) if is_silence(cause) && self.request.exchange.response.is_none() => 1,
            _ if works_elsewhere || self.has_own_advice() => MISTAKE_DIVISOR,
            // A client program may report a silence of the store as its own error.
            _ if settings.is_declared => REJECTION_DIVISOR,
            _ => 1,
        };
        (settings.timeout / divisor).max(PATIENCE_MIN)
    }

    pub(crate) fn to_error(&self, settings: &FirstRequests<'_>, works_elsewhere: bool) -> SetupError {
        let detail = format!("{}; {}", self.describe(), self.remedy(settings, works_elsewhere));
        SetupError { detail }
    }

    fn describe(&self) -> String {
        let node = self.request.node;
        let result = match (&self.problem, &self.request.exchange.response) {
            (Problem::NoConnection(cause), _) => {
                return format!("the client of {node} has no connection ({})", cause.text);
            }
            (_, Some(response)) => format!("returned `{response}`"),
            (Problem::Unsuccessful(cause), None) => format!("failed: {}", cause.text),
            (Problem::NotAValue(output) | Problem::OldData(output), None) => format!("returned {}", brief(output)),
            (Problem::NothingFound | Problem::NoVersion, None) => "succeeded".to_owned(),
        };
        let subject = match (&self.problem, self.request.step) {
            (Problem::OldData(_), _) => format!("{node} did not start empty"),
            (Problem::NothingFound, _) => "no read finds what was written".to_owned(),
            (_, Step::ReadMissing) => format!("cannot read a missing key through {node}"),
            (_, Step::Write) => format!("cannot write through {node}"),
            (_, Step::ReadWritten) => format!("cannot read a value through {node}"),
        };
        format!("{subject}: `{}` {result}", self.request.exchange.request)
    }

    fn remedy(&self, settings: &FirstRequests<'_>, works_elsewhere: bool) -> String {
        let absent = match settings.is_declared {
            true => "if this means that there is no value, make the rule `absent` match it",
            false => "if this means that there is no value, respond with the value null",
        };
        let own = self.request.exchange.advice.as_deref();

        match &self.problem {
            Problem::OldData(_) => {
                "delete the files of earlier runs, and make the nodes keep theirs in {data}".to_owned()
            }
            Problem::NothingFound => self.request.exchange.flaw.clone().unwrap_or_default(),
            Problem::NoVersion => "the rule `version` of `register.read` selects nothing in it".to_owned(),
            _ if works_elsewhere => own.map_or_else(|| ROUTE.to_owned(), |own| format!("{ROUTE}; or {own}")),
            Problem::NotAValue(_) if self.request.step == Step::ReadMissing => absent.to_owned(),
            Problem::NotAValue(output) if settings.is_declared => format!(
                "{} is not what was written; check the write, and select the value in the read's `ok` with a `pointer` or a group, \
                 and with `base64 = true` if it is encoded",
                brief(output)
            ),
            Problem::NotAValue(Value::Text(_)) => "that is a string, not the number that was written".to_owned(),
            Problem::NotAValue(_) => "respond with the numbers that were written".to_owned(),
            Problem::Unsuccessful(cause)
                if self.request.step == Step::ReadMissing
                    && !matches!(cause.code, CauseCode::Timeout | CauseCode::NotConnected) =>
            {
                format!(
                    "{absent}; otherwise, {}",
                    own.unwrap_or(general_advice(cause, settings))
                )
            }
            Problem::Unsuccessful(cause) | Problem::NoConnection(cause) => {
                own.unwrap_or(general_advice(cause, settings)).to_owned()
            }
        }
    }
}

fn general_advice(cause: &Cause, settings: &FirstRequests<'_>) -> &'static str {
    let text = cause.text.to_lowercase();
    match cause.code {
        _ if text.contains("certificate") => "check the `tls` settings",
        _ if LOGIN_WORDS.iter().any(|word| text.contains(word)) => "check the client's password",
        CauseCode::NotConnected if settings.is_declared => "check `tls`, and that the node listens on {client}",
        CauseCode::NotConnected | CauseCode::ConnectionLost | CauseCode::BadReply if !settings.is_declared => {
            "see the logs in nodes/ of the run directory"
        }
        CauseCode::Timeout if settings.is_declared => {
            "check `api`, and that the nodes have formed a cluster; if the store is slow, raise --op-timeout"
        }
        CauseCode::Timeout => "check that the nodes have formed a cluster; if the store is slow, raise --op-timeout",
        _ if settings.is_routed => {
            "check the request, `leader` and the nodes' logs; if the store starts slowly, raise `timeouts.start`"
        }
        _ => "check the request and the nodes' logs; if the store starts slowly, raise `timeouts.start`",
    }
}
