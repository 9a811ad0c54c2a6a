//! The one way in which a step waits: for a condition, within a bound, and only while the run goes on.
//!
//! A wait has three ends, and only one of them can count against the store. Whether the machine was overloaded meanwhile
//! is left to the evaluator, which has the samples of its load.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use tokio::sync::Notify;
use tribunal_env::{AsyncRuntime as _, Clock as _, Env};

/// A wait that slows down looks again after this fraction of the time that it has taken.
const SLOWDOWN_DIVISOR: u32 = 10;

/// The longest sleep of a wait that events wake.
const INTERVAL_BETWEEN_EVENTS: Duration = Duration::from_millis(50);

/// How a wait has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a wait that was missed is a result, and one that was blind is none"]
pub enum Waited<T = (), M = ()> {
    /// The condition held, with what was observed then.
    Met(T),
    /// The condition did not hold within the bound, with what was observed last.
    Missed(M),
    /// The run ended first, so the wait has shown nothing.
    Blind,
}

impl<T, M> Waited<T, M> {
    /// Returns true if the condition held.
    pub fn is_met(&self) -> bool {
        matches!(self, Self::Met(_))
    }

    /// Returns true if the whole bound has passed in vain.
    pub fn is_missed(&self) -> bool {
        matches!(self, Self::Missed(_))
    }
}

/// Waits on the clock of an environment, so it works in real and in virtual time.
pub struct Watch<'a, E> {
    env: &'a E,
    interval: Duration,
    interval_max: Duration,
    events: Option<&'a Notify>,
    is_over: Box<dyn Fn() -> bool + 'a>,
}

impl<'a, E: Env> Watch<'a, E> {
    /// Creates a watch that looks at this interval. Its waits are blind once `is_over` returns true.
    pub fn new(env: &'a E, interval: Duration, is_over: impl Fn() -> bool + 'a) -> Self {
        Self {
            env,
            interval,
            interval_max: interval,
            events: None,
            is_over: Box::new(is_over),
        }
    }

    /// Looks at another interval.
    #[must_use]
    pub fn every(self, interval: Duration) -> Self {
        Self {
            interval,
            interval_max: interval,
            events: None,
            ..self
        }
    }

    /// Looks less often the longer a wait takes, for conditions that are costly to observe.
    #[must_use]
    pub fn slowing_to(self, interval_max: Duration) -> Self {
        Self { interval_max, ..self }
    }

    /// Looks at each of these events, if there are any, and otherwise only as often as the end of the run must be noticed.
    #[must_use]
    pub fn woken_by(self, events: Option<&'a Notify>) -> Self {
        let interval_max = events.map_or(self.interval_max, |_| INTERVAL_BETWEEN_EVENTS);
        Self {
            interval_max,
            events,
            ..self
        }
    }

    /// Waits until `condition` holds.
    pub async fn until(&self, bound: Duration, mut condition: impl FnMut() -> bool) -> Waited {
        self.retry(bound, async || condition().then_some(()).ok_or(())).await
    }

    /// Repeats `attempt` until it succeeds. It makes at least one attempt, and interrupts none.
    pub async fn retry<T, M>(&self, bound: Duration, mut attempt: impl AsyncFnMut() -> Result<T, M>) -> Waited<T, M> {
        let began = self.env.clock().monotonic();
        loop {
            let observation = match attempt().await {
                Ok(observation) => return Waited::Met(observation),
                Err(observation) => observation,
            };

            let waited = self.env.clock().monotonic().saturating_sub(began);
            if (self.is_over)() {
                return Waited::Blind;
            } else if waited >= bound {
                return Waited::Missed(observation);
            }
            match self.events {
                Some(events) => {
                    let sleep = E::Runtime::sleep(waited.clamp(self.interval, self.interval_max).min(bound - waited));
                    select(pin!(sleep), pin!(events.notified())).await;
                }
                None => E::Runtime::sleep((waited / SLOWDOWN_DIVISOR).clamp(self.interval, self.interval_max)).await,
            }
        }
    }

    /// Lets time pass, unless the run ends first.
    pub async fn pause(&self, time: Duration) {
        let _ = self.until(time, || false).await;
    }
}
