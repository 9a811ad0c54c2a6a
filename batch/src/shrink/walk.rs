//! Shrinks a walk between majorities.
//!
//! A walk cannot be repeated move by move, since the elections decide its nodes. But its moves name nodes by their roles, so
//! the few that led to the failure can be repeated alone, in rounds. Each such candidate competes with the whole walk, and
//! the one that fails soonest wins. The times vary widely, so the tries go mostly to the candidate that looks best.
#![expect(clippy::disallowed_methods, reason = "the budget is real time")]

use std::time::{Duration, Instant};

use tribunal_history::{Record as _, Schedule, Step};
use tribunal_nemesis::walk::plan::Move;
use tribunal_nemesis::walk::{self, is_walk};

use super::tries::{FaultSource, Reproduction, Tries, TryResult, split_steps_and_triggers};
use tribunal_harness::support::counted;
use tribunal_world_process::system::file::moves::MadeMoves;

/// The numbers of moves that are tried alone.
const WINDOWS: [usize; 2] = [3, 5];

/// The number of candidates, so that each gets several tries.
const CANDIDATES_MAX: usize = 5;

/// The number of failures after which the best candidate is known well enough.
const FAILURES_ENOUGH: u32 = 5;

/// The shortest walk of a try. Its first seconds only measure the failover.
pub(super) const LENGTH_MIN: Duration = Duration::from_secs(8);

/// The length of the resulting walk, in mean times to a failure. Its last seconds are rarely needed.
const MEANS_PER_TEST: u32 = 3;

/// The walk that fails soonest.
pub(super) struct ShrunkWalk {
    pub causes: Vec<FaultSource>,
    /// Empty for the whole walk.
    pub moves: Vec<Move>,
    pub failure: Reproduction,
    pub summary: WalkSummary,
}

/// How a walk has shrunk.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct WalkSummary {
    /// The number of moves that it repeats, or 0 if no few moves failed sooner than the whole walk.
    pub moves: usize,
    /// The number of its failures.
    pub failures: u32,
    /// The time for which it has walked in all.
    pub walked: Duration,
}

/// A walk, and what its tries have shown.
#[derive(Default)]
struct Candidate {
    moves: Vec<Move>,
    failures: u32,
    walked: Duration,
    failure: Option<Reproduction>,
}

impl Candidate {
    /// Estimates the mean time to a failure, as if it had `benefit` further failures.
    fn mean_time(&self, benefit: f64) -> f64 {
        self.walked.as_secs_f64() / (f64::from(self.failures) + benefit)
    }
}

/// The walk of a failing run.
pub(super) struct FailedWalk {
    /// The steps that ran beside it, with their times from its start.
    beside: Vec<Step>,
    /// The time from its start to the violation.
    took: Duration,
    length: Duration,
    moves: Vec<Move>,
    windows: Vec<Vec<Move>>,
}

impl FailedWalk {
    /// Returns `None` unless a walk had begun before the violation. `moves` are those that it was told to repeat.
    pub(crate) fn new(run: &Reproduction, steps: &[Step], moves: &[Move]) -> Option<Self> {
        let (walk, took) = last_walk(run, steps)?;
        let span_ms = walk.at_ms..walk.at_ms + walk.duration_ms;
        let beside = steps
            .iter()
            .filter(|step| !is_walk(&step.fault) && span_ms.contains(&step.at_ms));
        let beside = beside.map(|step| Step {
            at_ms: step.at_ms - walk.at_ms,
            ..step.clone()
        });
        Some(Self {
            beside: beside.collect(),
            took,
            length: Duration::from_millis(walk.duration_ms),
            moves: moves.to_vec(),
            windows: windows(run),
        })
    }

    /// Tries the candidates until the budget ends. Gives up at the end of the stage if none has failed by then.
    pub(crate) fn shrink(self, tries: &mut Tries<'_>) -> anyhow::Result<Option<ShrunkWalk>> {
        // The original run is one observation of the whole walk.
        let mut candidates = vec![Candidate {
            moves: self.moves.clone(),
            failures: 1,
            walked: self.took,
            failure: None,
        }];
        add_candidates(&mut candidates, self.windows.clone());

        let usual = (self.took * 3 / 2)
            .min(self.length)
            .min(tries.time_left() / 6)
            .max(LENGTH_MIN);
        tries
            .runner
            .status(&format!("each try is a walk of up to {} s", usual.as_secs()));
        while let Some(index) = next_candidate(&candidates) {
            let has_recurred = candidates.iter().any(|one| one.failure.is_some());
            let causes = self.causes(usual.min(tries.time_left() * 2 / 3).max(LENGTH_MIN));
            if !has_recurred && tries.is_stage_over() || !tries.admits(&causes) {
                break;
            }

            let began = Instant::now();
            let candidate = &mut candidates[index];
            let TryResult::Failed(failure) = tries.run(&causes, &candidate.moves)? else {
                candidate.walked += began.elapsed().min(usual);
                continue;
            };
            let steps = split_steps_and_triggers(&causes).0;
            let took = last_walk(&failure, &steps).map_or(Duration::ZERO, |(_, took)| took);
            candidate.failures += 1;
            candidate.walked += took;
            let name = match candidate.moves.len() {
                0 => "the whole walk".to_owned(),
                count => format!("a round of {}", counted(count, "move")),
            };
            tries
                .runner
                .status(&format!("{name} failed after {:.1} s", took.as_secs_f64()));

            // Other moves may have led to this failure.
            let further = if index == 0 { windows(&failure) } else { Vec::new() };
            candidate.failure = Some(*failure);
            add_candidates(&mut candidates, further.into_iter().take(1).collect());
        }
        Ok(self.choose(candidates))
    }

    /// Returns the candidate that fails soonest. Each is charged one failure that did not come, so that one lucky try does not decide.
    fn choose(&self, candidates: Vec<Candidate>) -> Option<ShrunkWalk> {
        let cautious = |one: &Candidate| (one.walked + LENGTH_MIN).as_secs_f64() / f64::from(one.failures);
        let recurred = candidates.into_iter().filter(|one| one.failure.is_some());
        let best = recurred.min_by(|one, other| cautious(one).total_cmp(&cautious(other)))?;

        let length = Duration::from_secs(cautious(&best).ceil() as u64) * MEANS_PER_TEST;
        Some(ShrunkWalk {
            causes: self.causes(length.max(LENGTH_MIN)),
            summary: WalkSummary {
                moves: best.moves.len(),
                failures: best.failures,
                walked: best.walked,
            },
            moves: best.moves,
            failure: best.failure?,
        })
    }

    fn causes(&self, length: Duration) -> Vec<FaultSource> {
        let mut schedule = Schedule::default();
        walk::add_to(&mut schedule, Duration::ZERO..length + Duration::from_secs(1));
        let Step { at_ms, duration_ms, .. } = schedule.steps[0];

        let beside = self
            .beside
            .iter()
            .filter(|step| step.at_ms + step.duration_ms < duration_ms);
        let beside = beside.map(|step| Step {
            at_ms: step.at_ms + at_ms,
            ..step.clone()
        });
        schedule
            .steps
            .into_iter()
            .chain(beside)
            .map(FaultSource::of_step)
            .collect()
    }
}

/// Returns the last walk that began before the violation, and how long it had walked by then.
fn last_walk<'a>(run: &Reproduction, steps: &'a [Step]) -> Option<(&'a Step, Duration)> {
    let found_ns = run.finding()?.time_ns;
    let mut faults = run.report.faults.iter();
    let fault = faults.rfind(|fault| is_walk(&fault.fault) && fault.start_ns <= found_ns)?;
    let end_ns = found_ns.min(fault.stop_ns.unwrap_or(u64::MAX));
    Some((
        steps.get(fault.step as usize)?,
        Duration::from_nanos(end_ns - fault.start_ns),
    ))
}

/// Returns the last few moves that can have caused the violation. A write is usually lost in the move after its own, but
/// may be read much later. A run of an earlier release has no moves.
fn windows(run: &Reproduction) -> Vec<Vec<Move>> {
    let (Ok(made), Some(finding)) = (MadeMoves::load_within(&run.dir, MadeMoves::FILE), run.finding()) else {
        return Vec::new();
    };
    let count_until = |time_ns: u64| made.moves.partition_point(|one| one.time_ns <= time_ns);
    let mut end = count_until(finding.time_ns);
    if let [.., write, _] = &finding.operations[..] {
        end = end.min(count_until(write.completed_ns.unwrap_or(write.invoked_ns)) + 1);
    }

    let window = |size: usize| {
        let moves = made.moves[end.saturating_sub(size)..end].iter();
        moves.map(|one| one.table.to_move().ok()).collect::<Option<Vec<_>>>()
    };
    WINDOWS.into_iter().filter_map(window).collect()
}

fn add_candidates(candidates: &mut Vec<Candidate>, windows: Vec<Vec<Move>>) {
    for moves in windows {
        if candidates.len() < CANDIDATES_MAX && !moves.is_empty() && candidates.iter().all(|one| one.moves != moves) {
            candidates.push(Candidate {
                moves,
                ..Candidate::default()
            });
        }
    }
}

/// Returns the candidate that may fail soonest. One without tries comes first.
fn next_candidate(candidates: &[Candidate]) -> Option<usize> {
    let hope = |index: &usize| candidates[*index].mean_time(1.0);
    let best = (0..candidates.len()).min_by(|one, other| hope(one).total_cmp(&hope(other)))?;
    (candidates[best].failures < FAILURES_ENOUGH).then_some(best)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tries_go_to_the_untried_and_then_to_the_fastest_candidate() {
        let next = |results: &[(u32, u64)]| {
            let candidates = results.iter().map(|&(failures, seconds)| Candidate {
                failures,
                walked: Duration::from_secs(seconds),
                ..Candidate::default()
            });
            next_candidate(&Vec::from_iter(candidates))
        };
        assert_eq!(next(&[(1, 10), (1, 2), (0, 0)]), Some(2));
        assert_eq!(next(&[(1, 10), (1, 2), (0, 15)]), Some(1));
        assert_eq!(next(&[(1, 10), (1, 32), (0, 15)]), Some(0));
        assert_eq!(next(&[(1, 10), (FAILURES_ENOUGH, 12)]), None);
    }
}
