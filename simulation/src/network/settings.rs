//! Settings of links.

use std::time::Duration;

use crate::random::Delay;

/// Behavior of one direction between two hosts. Each probability has its own random stream, so that changing one does
/// not affect the others.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LinkSettings {
    /// Delay of a message.
    pub delay: Delay,
    /// Probability that a message is lost. A message of an ordered stream is retransmitted instead, which takes a fifth
    /// of a second longer.
    pub loss: f64,
    /// Probability that a call arrives twice. Applies only between nodes: a duplicated request of a client would be two
    /// requests, which no connection causes. [`World::set_copied`](crate::World::set_copied) selects the calls.
    pub duplication: f64,
    /// Probability that a call is overtaken by later ones. Other calls arrive in the order of sending.
    pub reordering: f64,
    /// Longest additional delay of an overtaken call.
    pub reordering_max: Duration,
    /// Bandwidth; `None` for no limit.
    pub bytes_per_second: Option<u64>,
}

impl Default for LinkSettings {
    /// A healthy local network.
    fn default() -> Self {
        Self {
            delay: Delay {
                min: Duration::from_micros(100),
                max: Duration::from_millis(2),
                tail_chance: 0.01,
                tail_max: Duration::from_millis(20),
            },
            loss: 0.0,
            duplication: 0.0,
            reordering: 0.0,
            reordering_max: Duration::from_millis(50),
            bytes_per_second: None,
        }
    }
}

/// Behavior of a cut link. Messages in transit when it is cut do not arrive either.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cut {
    /// Messages are dropped without an error: callers wait until they give up.
    Silent,
    /// New calls are refused at once, as by a firewall that rejects. Responses are lost.
    Refusing,
}

/// Counters of a link, for coverage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCounters {
    /// Messages sent.
    pub sent: u64,
    /// Messages that arrived, copies included.
    pub arrived: u64,
    /// Messages that were lost by chance, or retransmitted after a fifth of a second.
    pub lost: u64,
    /// Calls that were duplicated.
    pub duplicated: u64,
    /// Calls that were delayed so that later ones overtake them.
    pub reordered: u64,
    /// Messages that a cut stopped.
    pub cut: u64,
    /// Messages that were held.
    pub held: u64,
    /// Streams that a cut broke.
    pub streams_broken: u64,
}
