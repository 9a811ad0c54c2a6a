//! Explains a failing crash state: where the crash came, what it lost, which sync is missing, and whether ext4 can do that.

use itertools::Itertools as _;
use tribunal_history::Text;
use tribunal_history::text::listed;
use tribunal_world_process::disk::FileOperation;

use super::execution_record::TourLog;
use super::failed_state::{FailedState, FailureCondition};
use super::plan::RestartOrder;
use super::recording::{CrashKind, CrashState};

/// The unit in which the kernel splits a write.
const PAGE_BYTES: u64 = 4096;

/// Returns the clause of a headline that says what the crash did.
pub(super) fn describe_cause(state: &CrashState) -> String {
    let mut crashes = std::iter::once(state).chain(&state.recording.origin);
    let loss = crashes.find_map(|crash| describe_data_losses(crash).into_iter().next());
    loss.unwrap_or_else(|| format!("the crash was {}", describe_crash_point(state)))
}

/// Returns the sentences that follow the symptom in a finding.
pub(super) fn explain_failure(failed: &FailedState) -> String {
    let state = &failed.state;
    let recording = &state.recording;
    let mut sentences = Vec::from_iter(
        state
            .tour_step()
            .map(|step| format!("The tour was at the step \"{}\".", step.name())),
    );

    let subject = match &recording.origin {
        Some(origin) if recording.kind == CrashKind::AfterKill => {
            let nodes = if recording.is_cluster() {
                "All nodes were"
            } else {
                "The node was"
            };
            sentences.push(format!(
                "{nodes} killed {}, and restarted.",
                describe_crash_point(origin)
            ));
            "Then the power failed"
        }
        Some(origin) => {
            sentences.push(crash_sentence("The power failed", origin));
            "After the restart, it failed again"
        }
        None if recording.is_cluster() => "The power of all nodes failed",
        None => "The power failed",
    };
    sentences.push(crash_sentence(subject, state));
    sentences.push(describe_missing_sync(state));
    sentences.extend(describe_intervening_restart(state));
    sentences.extend(describe_split_write(state));
    if !state.loss.is_empty()
        && recording
            .last_operation(state.node, state.position)
            .is_some_and(FileOperation::is_range_sync)
    {
        sentences.push("The last sync belonged to a write with O_DSYNC, and protected only its pages.".to_owned());
    }

    sentences.extend(
        recording
            .joined
            .map(|node| format!("{node} had joined the cluster as a new member.")),
    );
    if failed.is_rest_down {
        let RestartOrder { first, rest } = &state.order;
        sentences.push(format!(
            "Afterward, {} restarted first, and failed while {} stayed down.",
            listed(first),
            listed(rest)
        ));
    } else if recording.is_cluster() {
        sentences.push(format!("Afterward, {}.", state.order.describe()));
    }
    if let Some(order) = &failed.harmless_order {
        sentences.push(format!("The same files recovered when {}.", order.describe()));
    }
    if failed.conditions.contains(&FailureCondition::NoResponse) {
        sentences.push("No operation had been acknowledged yet.".to_owned());
    }
    sentences.push(match failed.is_possible_on_ext4() {
        true => "This can happen on ext4 or XFS.".to_owned(),
        false => "POSIX allows this state, but ext4 and XFS do not produce it by default.".to_owned(),
    });
    if failed.conditions.contains(&FailureCondition::ReadAfterKill) {
        let remark = "No acknowledged write was lost, only data that a read returned after the kill, which \
                      `--filesystem ext4` tolerates.";
        sentences.push(remark.to_owned());
    }
    if is_never_synced(state) {
        let limit = "Tribunal cannot see sync(2) and syncfs(2), so this is a false alarm if the store relies on them.";
        sentences.push(limit.to_owned());
    }
    sentences.join(" ")
}

/// Returns a clause for the headline of a failure during a tour, and the sentences that say what the tour had done.
pub(super) fn describe_tour_until(tour: &TourLog, time_ns: u64) -> (String, String) {
    let visits = tour.visits.iter().take_while(|visit| visit.began_ns <= time_ns);
    let steps = visits.map(|visit| format!("\"{}\"", visit.step.name())).collect_vec();
    let cause = steps.last().map_or("before its first step".to_owned(), |step| {
        format!("the tour had reached {step}")
    });
    let mut sentences = format!(
        "This needed no power failure. The steps until then were {}.",
        steps.join(", ")
    );

    let last_step = tour.step_at(time_ns).map_or(0, |visit| visit.began_ns)..=time_ns;
    let actions = tour.actions.iter().filter(|(time_ns, _)| last_step.contains(time_ns));
    let actions = actions.map(|(_, text)| text).join("; ");
    if !actions.is_empty() {
        sentences += &format!(" In the last one, the tour {actions}.");
    }
    (cause, sentences)
}

fn crash_sentence(subject: &str, state: &CrashState) -> String {
    let losses = describe_data_losses(state).into_iter();
    let mut losses = losses.map(|loss| match state.recording.is_cluster() {
        true => format!(". {}", Text::from(loss).capitalized()),
        false => format!(", and {loss}"),
    });
    format!("{subject} {}{}.", describe_crash_point(state), losses.join(""))
}

/// Returns a clause for each node that loses something.
fn describe_data_losses(state: &CrashState) -> Vec<String> {
    let losing = state.disks().into_iter().filter(|(.., loss)| !loss.is_empty());
    let clauses = losing.map(|(node, model, loss)| match state.recording.is_cluster() {
        true => format!("on {node}, {}", model.unsynced().describe(&loss)),
        false => model.unsynced().describe(&loss),
    });
    clauses.collect()
}

fn describe_missing_sync(state: &CrashState) -> String {
    match state.disks().into_iter().find(|(.., loss)| !loss.is_empty()) {
        Some((_, model, loss)) => model.unsynced().missing_sync(&loss),
        None if state.recording.flushed_at.is_some() => {
            "That lost at most the latest stores to mapped memory.".to_owned()
        }
        None => "That lost no unsynced change, so a plain kill would do the same.".to_owned(),
    }
}

/// A node that was killed right before a sync looks as if it never meant to sync.
fn describe_intervening_restart(state: &CrashState) -> Option<String> {
    let recording = &state.recording;
    let (node, model, loss) = state.disks().into_iter().find(|(.., loss)| !loss.is_empty())?;
    let (before, _) = recording.split_operations_at(node, state.position);
    let age = model.operations() - 1 - model.unsynced().first_lost_operation(&loss)?;
    let lost_ns = recording.operation(*before.iter().nth_back(age)?).time_ns();

    let since_then = lost_ns..recording.time_ns(state.position);
    let mut restarts = recording.tour.restarts.iter();
    restarts
        .any(|(time_ns, restarted)| *restarted == node && since_then.contains(time_ns))
        .then(|| format!("In between, the tour had killed and restarted {node}, which then saw the unsynced change."))
}

fn next_operation(state: &CrashState) -> Option<&FileOperation> {
    let (_, after) = state.recording.split_operations_at(state.node, state.position);
    Some(state.recording.operation(*after.first()?))
}

/// Says where a crash happened.
fn describe_crash_point(state: &CrashState) -> String {
    let quoted = |operation: &FileOperation| format!("\"{} {}\"", operation.verb(), operation.name());
    let last = state.recording.last_operation(state.node, state.position).map(quoted);
    match (last, next_operation(state).map(quoted)) {
        (None, _) => "before the node changed any file".to_owned(),
        (Some(last), _) if !state.recording.is_cluster() => format!("after {last}"),
        (Some(last), Some(next)) => format!("between {last} and {next} on {}", state.node),
        (Some(last), None) => format!("after {last} on {}", state.node),
    }
}

/// The kernel can pass one call to the disk in several parts, so a crash between two writes may have torn a single one.
fn describe_split_write(state: &CrashState) -> Option<String> {
    let last = state.recording.last_operation(state.node, state.position)?;
    let next = next_operation(state).filter(|next| next.path() == last.path() && !next.is_mapped_write())?;
    let missing = next.written()?;
    let is_continued = last.written()?.end == missing.start && missing.start.is_multiple_of(PAGE_BYTES);
    (is_continued && state.loss.is_empty()).then(|| {
        format!(
            "The crash may have torn a write at the end of a page: {} lacks the next {} bytes, from offset {} on.",
            next.name(),
            missing.end - missing.start,
            missing.start
        )
    })
}

/// Returns true if no later sync of the recording protects the first lost change.
fn is_never_synced(state: &CrashState) -> bool {
    let Some((node, mut model, loss)) = state.disks().into_iter().find(|(.., loss)| !loss.is_empty()) else {
        return false;
    };
    let Some(lost) = model.unsynced().first_lost_operation(&loss) else {
        return false;
    };
    for index in state.recording.split_operations_at(node, state.position).1 {
        let operation = state.recording.operation(*index);
        model.apply(operation).expect("it was applied before");
        if !model.unsynced().has_operation(lost) {
            return !operation.is_sync();
        }
    }
    true
}
