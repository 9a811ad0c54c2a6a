//! Decides what a history is checked against. The request comes first, then an export's header, then the run directory,
//! and last what the operations suggest.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use tribunal_checker::{Consistency, watches};
use tribunal_history::import::guess::guess_own;
use tribunal_history::import::{Format, Interpretation, ReadOptions, Stream};
use tribunal_history::names::UnknownName;
use tribunal_history::text::listed;
use tribunal_history::{CheckSettings, Event, Value};
use tribunal_reports::shell_word;

use super::infer::infer_specification;
use super::recorded::settings_beside;
use super::source::HistorySource;
use super::{CheckEvent, CheckRequest, HistoryCheck, HistoryInput, InitialState};
use tribunal_harness::config::ExternalModel;
use tribunal_harness::config::settings::values::consistency_model;

/// The specifications whose changes return nothing, or only whether they took effect.
const PLAIN_RESULTS: [&str; 8] = [
    "register",
    "cas-register",
    "kv",
    "counter",
    "set",
    "mutex",
    "fifo-queue",
    "unordered-queue",
];

/// An open history, with its settings. They lack the specification if only the events can tell it.
pub(super) struct ResolvedHistory<'a> {
    pub stream: Stream,
    pub settings: CheckSettings,
    /// The models that the settings name.
    pub models: Vec<Consistency>,
    pub origin: HistorySource<'a>,
}

impl ResolvedHistory<'_> {
    /// Returns the main model; `None` for the default of the specification.
    pub(crate) fn model(&self) -> Option<Consistency> {
        self.models.first().copied()
    }

    /// Returns true if the objects start in another state than the default one, which the engines for streams assume.
    pub(crate) fn has_initial_state(&self, specification: &str) -> bool {
        self.settings
            .initial
            .as_ref()
            .is_some_and(|value| !value.is_null() || specification == "multi-register")
    }

    /// Returns true if the events are not those of the stream, which has the watches of etcd's report as reads.
    pub(crate) fn is_of_watches(&self) -> bool {
        self.stream.format() == Format::Etcd && self.settings.specification.as_deref() == Some(watches::SPECIFICATION)
    }

    /// Returns the specification, and infers it from all events if it is still open.
    pub(crate) fn complete_specification(&mut self, events: &[Event]) -> anyhow::Result<String> {
        let name = match self.settings.specification.take() {
            Some(name) => name,
            None if self.stream.format().is_own() => infer_specification(guess_own(events), events, &self.origin)?,
            None => infer_specification(self.stream.guess().clone(), events, &self.origin)?,
        };
        Ok(self.settings.specification.insert(name).clone())
    }
}

impl CheckRequest {
    /// Rejects a request that no history can satisfy, before a long one is read. `first` is the first file.
    pub fn validate(&self, first: &Path) -> anyhow::Result<()> {
        if !self.merged_files.is_empty() {
            require_distinct_files(&[&[first.to_owned()], &self.merged_files[..]].concat())?;
        }
        if self.parse_own_model()?.is_some()
            && let Some(InitialState::Value(value)) = &self.initial
        {
            ensure!(
                value.is_null(),
                "your model has its own initial state; with --model, --initial takes nil or unknown"
            );
        }
        self.specification.as_deref().map_or(Ok(()), require_specification)
    }

    pub(super) fn parse_own_model(&self) -> anyhow::Result<Option<ExternalModel>> {
        let model = self.own_model.as_deref().map(ExternalModel::parse).transpose();
        model.map_err(|error| anyhow!("--model: {error}"))
    }

    pub(super) fn read_options(&self) -> ReadOptions {
        let mut options = ReadOptions::default();
        options.mapping = self.mapping.clone();
        options.is_for_model = self.own_model.is_some();
        options.has_labels = true;
        options.set_context(
            &self.merged_files,
            self.specification.is_some() || self.own_model.is_some(),
        );
        options.set_excerpt(self.initial.as_ref().map(|initial| *initial == InitialState::Unknown));
        options
    }
}

impl<'a> HistoryCheck<'a> {
    /// Opens the history, says how it was read, and resolves its settings.
    pub(super) fn resolve(&self, options: &ReadOptions) -> anyhow::Result<ResolvedHistory<'a>> {
        self.resolve_input(self.input, options)
    }

    /// Like [`resolve`](Self::resolve), with this check's own `input`, so that the result can outlive its monitor.
    pub(super) fn resolve_input<'i>(
        &self,
        input: &'i HistoryInput,
        options: &ReadOptions,
    ) -> anyhow::Result<ResolvedHistory<'i>> {
        let mut stream = self.open(options)?;
        if let Some(correction) = stream.interpretation().and_then(Interpretation::correction) {
            let mut corrected = options.clone();
            corrected.mapping.extend(correction);
            stream = self.open(&corrected)?;
        }
        self.describe_import(&stream);

        let mut settings = stream.settings();
        let is_export = stream.format().is_own() && settings != CheckSettings::default();
        if !is_export && let Some(run) = settings_beside(self.input)? {
            settings.is_inferred &= run.specification.is_none();
            settings.specification = run.specification.or(settings.specification);
            settings.consistency = run.consistency;
            settings.initial = run.initial;
            settings.has_own_model = run.has_own_model;
        }
        self.apply_request(&mut settings)?;
        settings.is_inferred |= settings.specification.is_none();
        // The first events of an excerpt write its initial values, so its reads need no other excuse.
        if settings.is_excerpt
            && settings.specification.as_deref() == Some("multi-register")
            && (settings.is_inferred || self.request.initial.is_some())
        {
            settings.initial = Some(Value::Null);
        }

        let models = settings.consistency.iter().map(|name| consistency_model(name));
        let mut models: Vec<_> = models
            .collect::<Result<_, _>>()
            .with_context(|| format!("{}: its stored settings are invalid", self.input))?;
        if settings.lacks_real_time && !settings.has_own_model {
            self.require_model_without_real_time(&mut models)?;
        }
        if stream.lacks_only_initial_state() {
            self.require_models_with_real_time(&models)?;
        }
        let origin = HistorySource::from_stream(&stream, input.path(), options);
        Ok(ResolvedHistory {
            stream,
            settings,
            models,
            origin,
        })
    }

    /// Opens the history. Unless a run has recorded it, its results may be those of any client library.
    pub(super) fn open(&self, options: &ReadOptions) -> anyhow::Result<Stream> {
        let mut options = options.clone();
        let is_plain = self
            .request
            .specification
            .as_deref()
            .is_none_or(|name| PLAIN_RESULTS.contains(&name));
        if is_plain && self.input.manifest.is_none() && !options.is_for_model {
            options.convert_client_results();
        }
        if self.is_recording_as_rows {
            options.read_recording_as_rows();
        }
        self.input.open(&options)
    }

    fn apply_request(&self, settings: &mut CheckSettings) -> anyhow::Result<()> {
        let request = self.request;
        if request.specification.is_some() || request.own_model.is_some() {
            settings.specification.clone_from(&request.specification);
            settings.has_own_model = request.own_model.is_some();
            settings.is_inferred = false;
            settings.consistency.clear();
        } else if request.consistency.is_some()
            && let Some(name) = &mut settings.specification
        {
            // A run stores the model `eventual` as a specification.
            *name = name.trim_start_matches("eventual-").to_owned();
        }
        if let Some(model) = request.consistency {
            settings.consistency = vec![model.name().to_owned()];
        }

        match &request.initial {
            Some(InitialState::Value(value)) => {
                ensure!(
                    !settings.is_excerpt,
                    "{}: it was exported as an excerpt; pass --initial with the original file",
                    self.input
                );
                settings.initial = Some(value.clone());
            }
            Some(InitialState::Unknown) => ensure!(
                settings.is_excerpt,
                "{}: --initial unknown is for Jepsen's formats, tables, and operations in JSON",
                self.input
            ),
            None => {}
        }
        Ok(())
    }

    /// Returns an error if a built-in specification would silently replace the model of the run.
    pub(super) fn reject_missing_own_model(&self, settings: &CheckSettings) -> anyhow::Result<()> {
        ensure!(
            !settings.has_own_model,
            "{}: its run was checked by your own model or check; pass --model COMMAND, or choose a built-in --spec",
            self.input
        );
        Ok(())
    }

    /// Only real time keeps the writes of an unknown initial state before all other operations.
    fn require_models_with_real_time(&self, models: &[Consistency]) -> anyhow::Result<()> {
        for model in models {
            ensure!(
                matches!(
                    model,
                    Consistency::Linearizable
                        | Consistency::StrictSerializable
                        | Consistency::StrongSnapshotIsolation
                        | Consistency::Invariant
                        | Consistency::CounterBounds
                ),
                "{}: {model} cannot be checked from an unknown state; pass the initial value to --initial",
                self.input
            );
        }
        Ok(())
    }

    fn require_model_without_real_time(&self, models: &mut Vec<Consistency>) -> anyhow::Result<()> {
        const STRONGEST: Consistency = Consistency::StrongSessionSerializable;

        for model in models.iter() {
            ensure!(
                STRONGEST.implies(*model),
                "{}: the history has no timestamps, so it cannot be checked against {model}; use --consistency \
                 {STRONGEST} or a weaker model",
                self.input
            );
            if let Some(with_sessions) = Consistency::named(&format!("strong-session-{model}")) {
                self.note(&format!(
                    "{model} ignores the order within a session, unlike the level of that name in Plume and \
                     dbcop; to include it, use --consistency {with_sessions}"
                ));
            }
        }
        if models.is_empty() {
            self.note(&format!(
                "the history has no timestamps, so it is checked against {STRONGEST}"
            ));
            models.push(STRONGEST);
        }
        Ok(())
    }

    pub(super) fn describe_import(&self, stream: &Stream) {
        if let Some((first, details)) = stream.summary().split_first() {
            self.note(first);
            for line in details {
                self.monitor.notify(CheckEvent::Note(&format!("  {line}")));
            }
        }
        stream.notes().iter().for_each(|note| self.note(note));
    }

    /// Warns about the parts of the file that the events so far lack.
    pub(super) fn warn_about_omissions(&self, stream: &Stream, flag: &str) {
        let unchecked = stream.unchecked();
        if !unchecked.is_empty() {
            let warning = format!("{}: {flag} omits {}", self.input, listed(unchecked));
            self.monitor.notify(CheckEvent::Warning(&warning));
        }
    }

    pub(super) fn warn_if_truncated(&self, stream: &Stream) {
        if stream.truncated() {
            let warning = format!("{} ends in the middle of an event; ignoring that event", self.input);
            self.monitor.notify(CheckEvent::Warning(&warning));
        }
    }
}

fn require_specification(name: &str) -> anyhow::Result<()> {
    if name.contains(['/', '.']) {
        let hint = format!("to check against a program, use --model {}", shell_word(name));
        bail!("--spec takes the name of a built-in specification; {hint}");
    }
    let known = || tribunal_checker::specifications().iter().map(|known| known.name);
    if !known().any(|known| known == name) {
        bail!(UnknownName::new("specification", name, known()).listed_as("specifications"));
    }
    Ok(())
}

/// Returns an error unless the arguments of `--merge` are different files.
fn require_distinct_files(files: &[PathBuf]) -> anyhow::Result<()> {
    let mut seen = BTreeSet::new();
    for file in files {
        if file.is_dir() || file == Path::new("-") {
            bail!(
                "{}: --merge takes files, not directories or standard input",
                file.display()
            );
        }
        if !seen.insert(
            file.canonicalize()
                .with_context(|| format!("cannot read {}", file.display()))?,
        ) {
            bail!("{}: pass each file to --merge only once", file.display());
        }
    }
    Ok(())
}
