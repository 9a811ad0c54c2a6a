//! The part of a run that belongs to its built-in client: the statements that it sent, and what it found out about the
//! server.

use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use tribunal_clients::BuiltInClient;
use tribunal_history::Report;
use tribunal_reports::SERVER_PROPERTY;
use tribunal_reports::statements::{self, Statements};

use crate::checks::observations::Observations;
use crate::config::client::ClientChoice;
use crate::config::spec::RunSpec;
use crate::execution::recorder::Recorder;
use crate::output::RunError;
use crate::support::threads::lock;
use crate::verdict::Assessed;
use crate::verdict::measurement_property;

/// The built-in client of a run.
pub struct ActiveClient {
    pub client: Arc<BuiltInClient>,
    path: PathBuf,
    /// The file of statements, or the first error in writing it.
    file: Arc<Mutex<std::io::Result<BufWriter<std::fs::File>>>>,
}

impl ActiveClient {
    /// Creates the client of a run, if its system has a built-in one.
    pub(crate) fn for_run(spec: &RunSpec, dir: &Path, recorder: &Recorder) -> Option<Self> {
        let ClientChoice { api, options } = spec.built_in_client()?;
        let path = dir.join(statements::FILE);
        let file = Arc::new(Mutex::new(tribunal_history::file::create(&path).map(BufWriter::new)));
        let recorder = recorder.clone();
        let shared = Arc::clone(&file);
        let sink = move |client, statements| {
            let mut file = lock(&shared);
            if let (Ok(writer), Some(invoked)) = (&mut *file, recorder.last_invocation(client))
                && let Err(error) = (Statements { invoked, statements }).write(writer)
            {
                *file = Err(error);
            }
        };
        let client = Arc::new(BuiltInClient::new(api, options, Some(Box::new(sink))));
        Some(Self { client, path, file })
    }

    /// Removes the file of statements, which is large, unless a finding refers to it.
    pub(crate) fn discard_unused_statements(&self, report: &Report) -> Result<(), RunError> {
        match report.findings.is_empty() && self.path.exists() {
            true => std::fs::remove_file(&self.path).map_err(RunError::write(&self.path)),
            false => Ok(()),
        }
    }

    /// Removes the run's data from the server, and returns the property that describes the server.
    pub(crate) async fn finish(&self, seen: &mut Observations) -> Option<Assessed> {
        seen.harness_errors
            .extend(self.client.tear_down().await.err().map(|error| error.to_string()));
        let flushed = match &mut *lock(&self.file) {
            Ok(writer) => writer.flush(),
            Err(error) => Err(std::io::Error::new(error.kind(), error.to_string())),
        };
        let error = flushed.map_err(RunError::write(&self.path)).err();
        seen.harness_errors
            .extend(error.map(|error| format!("{:#}", anyhow::Error::from(error))));
        let setup = self.client.setup()?;
        let facts = Vec::from_iter([&setup.server].into_iter().chain(&setup.notes).map(String::as_str));
        let mut property = measurement_property(SERVER_PROPERTY, "The server", facts.join("; "));
        property.amend(|server| server.with_brief(Some(&setup.server)));
        Some(property)
    }
}
