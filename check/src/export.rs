//! Converts a history to another format.

use std::io::{Cursor, Write};
use std::path::Path;
use std::slice;

use anyhow::ensure;
use clap::ValueEnum;
use itertools::Either;
use tribunal_history::binary::{self, Compression};
use tribunal_history::import::Mapping;
use tribunal_history::{Event, Outcome, Value, export, jsonl};

use super::resolve::ResolvedHistory;
use super::{CheckEvent, HistoryCheck, HistoryInput};

/// The formats in which a history can be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum ExportFormat {
    /// Tribunal's JSON Lines
    Jsonl,
    /// Tribunal's binary format, compressed
    Binary,
    /// Tribunal's binary format, uncompressed; the fastest to read
    BinaryPlain,
    /// EDN for Knossos, Elle and elle-cli
    Edn,
}

/// A history that is ready to be written.
pub struct Export<'a> {
    check: HistoryCheck<'a>,
    history: ResolvedHistory<'a>,
    /// The events, if they are not those of the stream.
    watches: Option<Vec<Event>>,
    format: ExportFormat,
}

impl<'a> HistoryCheck<'a> {
    /// Opens the history for an export. Returns an error if its verdict depends on a guess, which the export would hide.
    pub fn export(&self, format: ExportFormat) -> anyhow::Result<Export<'a>> {
        let mut options = self.request.read_options();
        // An export keeps the times as numbers.
        options.has_labels = false;
        let mut history = self.resolve(&options)?;
        self.require_self_contained(&history, "--export")?;
        if format == ExportFormat::Edn {
            self.warn_about_edn(&history);
        }
        history.settings.is_inferred &= history.settings.specification.is_some();

        let watches = history.is_of_watches().then(|| self.input.read_watches()).transpose()?;
        if format != ExportFormat::Edn {
            self.input.stop_copying();
        }
        Ok(Export {
            check: *self,
            history,
            watches,
            format,
        })
    }

    /// Warns about each way in which a check of the history as EDN could give another verdict.
    fn warn_about_edn(&self, history: &ResolvedHistory<'_>) {
        let warn = |text: &str| self.monitor.notify(CheckEvent::Warning(text));
        let settings = &history.settings;
        if settings.initial.as_ref().is_some_and(|value| !value.is_null())
            || self.request.consistency.is_some()
            || self.request.specification.is_some()
        {
            warn("EDN cannot store --initial, --spec or --consistency; pass them again when you check the export");
        } else if !settings.consistency.is_empty() && history.models.iter().any(|model| model.is_weaker()) {
            warn(&format!(
                "EDN cannot store the model; check the export with --consistency {}",
                settings.consistency[0]
            ));
        }
        if let Some(model) = history.model().filter(|_| settings.lacks_real_time) {
            warn(&format!(
                "the history has no timestamps, but the order of rows in EDN counts as real time; check the export with \
                 --consistency {model}"
            ));
        }
        if settings.lacks_clients || settings.overlaps > 0 {
            warn("EDN gives each operation a process, so verdicts on the order within sessions can change");
        }
    }

    /// Returns an error if the history has a violation, on `key` if there is one, and its export `edn` has none.
    fn require_same_violation(&self, edn: &[u8], key: Option<&str>) -> anyhow::Result<()> {
        let Some(original) = self.decide_briefly_with(false, |_| {})? else {
            return Ok(());
        };
        let is_selected = |name: &str| key.is_none_or(|key| name.trim_matches('"') == key.trim_matches('"'));
        let mut findings = original.verdict.findings.iter();
        if !findings.any(|finding| finding.key.as_deref().is_none_or(is_selected)) {
            return Ok(());
        }

        let input = &HistoryInput::from_pipe(Path::new("-"), Cursor::new(edn.to_vec()));
        let exported = HistoryCheck::new(input, self.request, self.monitor).decide_briefly_with(false, |request| {
            request.mapping = Mapping::default();
            request.merged_files.clear();
        })?;
        ensure!(
            exported.is_some_and(|exported| exported.verdict.outcome == Outcome::Fail),
            "it has a violation that EDN would omit, such as a wrongly rejected compare-and-set; use --export jsonl"
        );
        Ok(())
    }
}

impl Export<'_> {
    /// Writes the history. Tribunal's own formats include its settings, and need little memory at any length. For EDN, `key`
    /// selects one object.
    pub fn write(self, key: Option<&str>, out: &mut dyn Write) -> anyhow::Result<()> {
        let ResolvedHistory {
            mut stream,
            settings,
            origin,
            ..
        } = self.history;
        let events = match self.watches {
            Some(events) => Either::Left(events.into_iter().map(Ok)),
            None => Either::Right(&mut stream),
        };
        let events = Iterator::map(events, |event| {
            event.map(|mut event| {
                origin.assign_lock_owners(
                    settings.specification.as_deref().unwrap_or_default(),
                    slice::from_mut(&mut event),
                );
                event
            })
        });

        match self.format {
            ExportFormat::Jsonl => {
                let mut writer = jsonl::Writer::with_settings(out, &settings)?;
                for event in events {
                    writer.write(&event?)?;
                }
                writer.into_inner()?;
            }
            ExportFormat::Binary | ExportFormat::BinaryPlain => {
                let compression = match self.format {
                    ExportFormat::Binary => Compression::Deflate,
                    _ => Compression::None,
                };
                let mut writer = binary::Writer::with_settings(out, compression, &settings)?;
                for event in events {
                    writer.write(&event?)?;
                }
                writer.finish()?;
            }
            ExportFormat::Edn => {
                let events = events.collect::<Result<Vec<_>, _>>()?;
                let mut edn = Vec::new();
                export::edn::write(&events, key, &mut edn)?;
                if events.iter().any(may_lose_evidence_in_edn) {
                    self.check.require_same_violation(&edn, key)?;
                }
                out.write_all(&edn)?;
                out.flush()?;
            }
        }
        self.check.warn_if_truncated(&stream);
        if stream.format().is_own() {
            self.check.warn_about_omissions(&stream, "--export");
        }
        Ok(())
    }
}

/// Returns true for a completion with more than a value, which Jepsen's rows have no place for.
fn may_lose_evidence_in_edn(event: &Event) -> bool {
    let Event::Ok(end) = event else { return false };
    let is_plain_swap = end.output.get("swapped") == Some(&Value::Bool(true));
    end.revision.is_some() || matches!(end.output, Value::Map(_)) && !is_plain_swap
}
