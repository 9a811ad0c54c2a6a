//! The time of one probe: when its writes are sent, and which wait counts as a witness.

use std::time::Duration;

use tribunal_workload::WriteKind;

use crate::checks::quorum::ProbeResponse;

/// The last write of a probe gets at least this time, and that of so many ordinary writes.
const WAIT_MIN: Duration = Duration::from_millis(250);
const WRITES_PER_WAIT: u32 = 8;

/// The same for a wait that counts as a witness.
const WITNESS_MIN: Duration = Duration::from_millis(50);
const WRITES_PER_WITNESS: u32 = 3;

/// The number of times at which a long probe sends further writes. Each write needs a client, which may be a process.
const ROUNDS: u32 = 12;
const COSTLY_ROUNDS: u32 = 4;

/// One round in so many has every kind of write, as does the last. The others have a plain one.
const FULL_ROUND_EVERY: u32 = 4;

/// The duration of a write to a cluster at rest.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Latency {
    latest: Duration,
    /// A busy machine only makes writes slower, so this is the best estimate of what the store needs.
    fastest: Option<Duration>,
}

/// How a write ended that was not acknowledged during the fault.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnacknowledgedWrite {
    pub took: Duration,
    /// True if it certainly had no effect.
    pub is_rejected: bool,
    pub has_outlasted_fault: bool,
}

impl Latency {
    pub(crate) fn add(&mut self, took: Duration) {
        self.latest = took;
        self.fastest = Some(self.fastest.map_or(took, |fastest| fastest.min(took)));
    }

    pub(crate) fn latest(self) -> Duration {
        self.latest
    }

    /// Returns a time within which a write that needs no disabled node is acknowledged.
    pub(crate) fn wait(self) -> Duration {
        WAIT_MIN.max(self.latest * WRITES_PER_WAIT)
    }

    /// Returns the time and the kind of each write to one node. The first one is alone for a while, so that no other can
    /// delay it.
    pub(crate) fn schedule(
        self,
        kinds: &[WriteKind],
        silence: Duration,
        has_cheap_clients: bool,
    ) -> Vec<(Duration, WriteKind)> {
        let mut writes = vec![(Duration::ZERO, kinds[0])];
        if silence.is_zero() {
            return writes;
        }

        let rounds = if has_cheap_clients { ROUNDS } else { COSTLY_ROUNDS };
        let start = self.wait().min(silence);
        for round in 0..rounds {
            let at = start + (silence - start) * round / (rounds - 1);
            let is_full = round % FULL_ROUND_EVERY == 0 || round == rounds - 1;
            let sent = if is_full { kinds } else { &kinds[..1] };
            writes.extend(sent.iter().map(|kind| (at, *kind)));
        }
        writes
    }

    /// Returns what the first write to a node has shown. Later ones may have waited behind it, or for a new leader.
    pub(crate) fn classify(self, write: UnacknowledgedWrite) -> ProbeResponse {
        let usual = self.fastest.unwrap_or_default();
        if write.has_outlasted_fault {
            ProbeResponse::Waited
        } else if write.is_rejected {
            ProbeResponse::Rejected { after: write.took }
        } else if write.took >= WITNESS_MIN.max(usual * WRITES_PER_WITNESS) {
            ProbeResponse::Waited
        } else {
            ProbeResponse::TooBrief {
                after: write.took,
                usual,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const KINDS: [WriteKind; 3] = [WriteKind::Plain, WriteKind::CompareAndSet, WriteKind::Remove];

    fn latency(milliseconds: &[u64]) -> Latency {
        let mut latency = Latency::default();
        milliseconds
            .iter()
            .for_each(|ms| latency.add(Duration::from_millis(*ms)));
        latency
    }

    #[test]
    fn every_kind_is_sent_early_and_at_the_end() {
        let silence = Duration::from_secs(4);
        for has_cheap_clients in [true, false] {
            let writes = latency(&[2]).schedule(&KINDS, silence, has_cheap_clients);
            let kinds_at = |time| Vec::from_iter(writes.iter().filter(|(at, _)| *at == time).map(|(_, kind)| *kind));
            assert_eq!(kinds_at(Duration::ZERO), KINDS[..1]);
            assert_eq!(kinds_at(WAIT_MIN), KINDS);
            assert_eq!(kinds_at(silence), KINDS);
            assert!(writes.windows(2).all(|pair| pair[1].0 - pair[0].0 < silence / 3));
        }
    }

    #[test]
    fn brief_probe_has_one_write() {
        let writes = latency(&[2]).schedule(&KINDS[2..], Duration::ZERO, true);
        assert_eq!(writes, [(Duration::ZERO, WriteKind::Remove)]);
    }

    #[test]
    fn only_a_long_wait_without_a_rejection_is_a_witness() {
        let classify = |usual: &[u64], took, is_rejected, has_outlasted_fault| {
            latency(usual).classify(UnacknowledgedWrite {
                took: Duration::from_millis(took),
                is_rejected,
                has_outlasted_fault,
            })
        };
        assert_matches!(classify(&[2], 900, true, false), ProbeResponse::Rejected { .. });
        assert_matches!(classify(&[2], 900, false, false), ProbeResponse::Waited);
        assert_matches!(classify(&[2], 4_300, true, true), ProbeResponse::Waited);
        assert_matches!(classify(&[250], 600, false, false), ProbeResponse::TooBrief { .. });
        assert_matches!(classify(&[20, 250], 600, false, false), ProbeResponse::Waited);
    }
}
