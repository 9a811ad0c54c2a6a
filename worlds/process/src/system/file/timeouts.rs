//! The table `[timeouts]`.

use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use super::Spanned;
use super::error::SpannedError;

/// The longest timeout that a file may set.
const LONGEST: Duration = Duration::from_secs(24 * 3600);

/// Time limits, each written like `"30s"` or `"2m"`.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TimeoutsTable {
    /// Time limit for `build`. Default: 15 minutes.
    build: Option<Spanned<String>>,
    /// Time limit for each stage of the start: a command of `init` or `setup`, a role becoming ready, the first
    /// election, the first requests. Default: 90 seconds.
    start: Option<Spanned<String>>,
    /// Time limit for one run of `ready`, or of a fault's `check`. Default: 5 seconds.
    probe: Option<Spanned<String>>,
    /// Time limit for one run of `leader` or `status`. Default: 1.8 seconds.
    leader: Option<Spanned<String>>,
    /// Time limit for one run of `holds`. Default: 10 seconds.
    holds: Option<Spanned<String>>,
    /// Time limit for a command that starts or stops a fault. Default: 18 seconds.
    fault: Option<Spanned<String>>,
    /// Time that a client process has to respond to `init`. Default: 30 seconds.
    client: Option<Spanned<String>>,
    /// Time after which an operation of a client is indeterminate. `--op-timeout` overrides it. Default: 1 second.
    operation: Option<Spanned<String>>,
    /// Time within which the system must serve again after the last fault. `--liveness-bound` overrides it. It also
    /// limits the wait for replicas to converge and for a queue to redeliver. Default: 15 seconds.
    recovery: Option<Spanned<String>>,
    /// Time within which the system must acknowledge writes again while only a minority of its nodes is faulty.
    /// `--max-outage` overrides it. Default: not checked.
    outage: Option<Spanned<String>>,
}

/// The time limits of a system.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Timeouts {
    /// Time limit for the build.
    pub build: Duration,
    /// Time limit for each stage of the start.
    pub start: Duration,
    /// Time limit for a command that reports the state of a node.
    pub probe: Duration,
    /// Time limit for the command that names the leader.
    pub leader: Duration,
    /// Time limit for the command that prints a node's data.
    pub holds: Duration,
    /// Time limit for a command that starts or stops a fault.
    pub(crate) fault: Duration,
    /// Time that a client process has to respond to `init`.
    pub client: Duration,
    /// Time limit for an operation of a client, if the file sets one.
    pub operation: Option<Duration>,
    /// Time within which the system must serve again after the last fault, if the file sets one.
    pub recovery: Option<Duration>,
    /// The longest outage under a fault on a minority, if the file sets one.
    pub outage: Option<Duration>,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            build: Duration::from_secs(900),
            start: Duration::from_secs(90),
            probe: Duration::from_secs(5),
            leader: Duration::from_millis(1_800),
            holds: Duration::from_secs(10),
            fault: Duration::from_secs(18),
            client: Duration::from_secs(30),
            operation: None,
            recovery: None,
            outage: None,
        }
    }
}

impl TimeoutsTable {
    pub(super) fn into_timeouts(self) -> Result<Timeouts, SpannedError> {
        let default = Timeouts::default();
        Ok(Timeouts {
            build: parse_timeout(self.build)?.unwrap_or(default.build),
            start: parse_timeout(self.start)?.unwrap_or(default.start),
            probe: parse_timeout(self.probe)?.unwrap_or(default.probe),
            leader: parse_timeout(self.leader)?.unwrap_or(default.leader),
            holds: parse_timeout(self.holds)?.unwrap_or(default.holds),
            fault: parse_timeout(self.fault)?.unwrap_or(default.fault),
            client: parse_timeout(self.client)?.unwrap_or(default.client),
            operation: parse_timeout(self.operation)?,
            recovery: parse_timeout(self.recovery)?,
            outage: parse_timeout(self.outage)?,
        })
    }
}

fn parse_timeout(text: Option<Spanned<String>>) -> Result<Option<Duration>, SpannedError> {
    let Some(text) = text else { return Ok(None) };
    match humantime::parse_duration(text.get_ref()) {
        Ok(time) if !time.is_zero() && time <= LONGEST => Ok(Some(time)),
        _ => Err((
            text.span(),
            "expected a duration above zero and up to a day, such as \"30s\" or \"2m\"".to_owned(),
        )),
    }
}
