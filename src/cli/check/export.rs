//! `tribunal check FILE --export FORMAT --out FILE`: converts a history to another format.

use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::Args;
use tribunal_check::{CheckRequest, ExportFormat, HistoryCheck};
use tribunal_history::output::OutputFile;

use super::{CheckArgs, TerminalMonitor};

/// Flags for exporting.
#[derive(Clone, Debug, Args)]
pub(crate) struct ExportArgs {
    /// Convert the history to this format instead of checking it
    #[arg(long, value_name = "FORMAT", requires = "out")]
    export: Option<ExportFormat>,
    /// With --export: the file to write, or - for standard output
    #[arg(long, value_name = "FILE", requires = "export")]
    out: Option<PathBuf>,
    /// With --export edn: write only the operations on this key, in the form that Knossos expects
    #[arg(long, value_name = "KEY", requires = "export")]
    key: Option<String>,
}

impl ExportArgs {
    /// Returns the format, if the history is to be exported.
    pub(crate) fn format(&self) -> Option<ExportFormat> {
        self.export
    }
}

/// Writes the history in another format.
pub(super) fn run(args: &CheckArgs, request: &CheckRequest, format: ExportFormat) -> anyhow::Result<()> {
    let key = args.export.key.as_deref();
    if key.is_some() && format != ExportFormat::Edn {
        bail!("--key requires --export edn");
    }
    let input = args.single_input("--export")?;
    let monitor = TerminalMonitor::new(args);
    let export = HistoryCheck::new(&input, request, &monitor).export(format)?;

    let to = args.export.out.as_deref().unwrap_or(Path::new("-"));
    let cannot_convert = || format!("cannot convert {input} to {}", to.display());
    if to == Path::new("-") {
        return export
            .write(key, &mut BufWriter::new(io::stdout().lock()))
            .with_context(cannot_convert);
    }

    let cannot_write = || format!("cannot write {}", to.display());
    let inputs: Vec<&Path> = request
        .merged_files
        .iter()
        .map(PathBuf::as_path)
        .chain([input.path()])
        .collect();
    let mut output = OutputFile::create(to, &inputs).with_context(cannot_write)?;
    export
        .write(key, &mut BufWriter::new(&mut output))
        .with_context(cannot_convert)?;
    output.commit().with_context(cannot_write)
}
