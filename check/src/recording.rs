//! The rule that whatever a recorder writes is accepted.
//!
//! Its file is first read in Tribunal's own format, which is fast and needs little memory. If that fails or omits data, the
//! file is read again as rows, like that of any other tool.

use tribunal_history::Outcome;
use tribunal_history::import::{ImportError, Stream};

use super::HistoryCheck;
use super::decide::Decision;
use super::readings::SilentMonitor;
use super::resolve::ResolvedHistory;

impl<'a> HistoryCheck<'a> {
    /// Checks a recorder's file as rows, if that gives a better result than `decided`.
    pub(super) fn decide_as_rows(
        &self,
        history: &ResolvedHistory<'_>,
        decided: &anyhow::Result<Decision>,
    ) -> Option<(ResolvedHistory<'a>, anyhow::Result<Decision>)> {
        if !needs_rows(&history.stream, decided) {
            return None;
        }
        let silent = SilentMonitor(self.monitor);
        let quiet = HistoryCheck {
            monitor: &silent,
            is_recording_as_rows: true,
            ..*self
        };
        let mut rows = quiet.resolve_input(self.input, &self.request.read_options()).ok()?;
        let other = quiet.decide_reading(&mut rows);

        // The rows have been read to their end, so their error says more than one about a value that they accept.
        let was_unreadable = decided.as_ref().is_err_and(|error| error.is::<ImportError>());
        let is_decided = |decision: &Decision| !matches!(decision.verdict.outcome, Outcome::Unknown | Outcome::Error);
        if !was_unreadable && !other.as_ref().is_ok_and(is_decided) {
            return None;
        }
        self.describe_import(&rows.stream);
        Some((rows, other))
    }
}

/// Returns true if a recorder may have written the file, and `decided` is an error or omits some of its data.
fn needs_rows(stream: &Stream, decided: &anyhow::Result<Decision>) -> bool {
    stream.may_be_recording()
        && match decided.as_ref().map(|decision| decision.verdict.outcome) {
            Err(_) => true,
            // A result that was dropped cannot cause a violation, but a condition can.
            Ok(Outcome::Fail) => stream.has_ignored_inputs(),
            Ok(Outcome::Pass | Outcome::Vacuous) => !stream.unchecked().is_empty(),
            Ok(Outcome::Unknown | Outcome::Error) => false,
        }
}
