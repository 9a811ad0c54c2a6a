//! `tribunal check FILE --export FORMAT --out FILE`: converts a history to another format.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use clap::{Args, ValueEnum};
use tribunal_history::binary::{self, Compression};
use tribunal_history::import::{ReadOptions, Stream};
use tribunal_history::output::OutputFile;
use tribunal_history::{export, jsonl};

/// The formats in which a history can be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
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

/// Flags for exporting.
#[derive(Clone, Debug, Args)]
pub struct ExportArgs {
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
    pub fn format(&self) -> Option<ExportFormat> {
        self.export
    }

    /// Writes the history in `from` in another format. Tribunal's own formats are converted while they are read, so a
    /// history of any length needs little memory.
    pub fn write(&self, format: ExportFormat, from: &Path, options: &ReadOptions) -> anyhow::Result<()> {
        if self.key.is_some() && format != ExportFormat::Edn {
            bail!("--key requires --export edn");
        }
        let mut stream = super::open_history(from, options)?;
        let to = self.out.as_deref().unwrap_or(Path::new("-"));
        let cannot_convert = || format!("cannot convert {} to {}", from.display(), to.display());
        if to == Path::new("-") {
            self.write_to(format, &mut stream, BufWriter::new(io::stdout().lock()))
                .with_context(cannot_convert)?;
        } else {
            let cannot_write = || format!("cannot write {}", to.display());
            let inputs: Vec<&Path> = options
                .merged_files()
                .iter()
                .map(PathBuf::as_path)
                .chain([from])
                .collect();
            let mut output = OutputFile::create(to, &inputs).with_context(cannot_write)?;
            self.write_to(format, &mut stream, BufWriter::new(&mut output))
                .with_context(cannot_convert)?;
            output.commit().with_context(cannot_write)?;
        }
        super::warn_if_truncated(&stream, from);
        Ok(())
    }

    fn write_to(&self, format: ExportFormat, stream: &mut Stream, mut out: impl Write) -> anyhow::Result<()> {
        match format {
            ExportFormat::Jsonl => {
                let mut writer = jsonl::Writer::new(out)?;
                while let Some(event) = stream.next_event()? {
                    writer.write(&event)?;
                }
                writer.into_inner()?;
            }
            ExportFormat::Binary | ExportFormat::BinaryPlain => {
                let compression = match format {
                    ExportFormat::Binary => Compression::Deflate,
                    _ => Compression::None,
                };
                let mut writer = binary::Writer::new(out, compression)?;
                while let Some(event) = stream.next_event()? {
                    writer.write(&event)?;
                }
                writer.finish()?;
            }
            ExportFormat::Edn => {
                let events = stream.collect::<Result<Vec<_>, _>>()?;
                export::edn::write(&events, self.key.as_deref(), &mut out)?;
                out.flush()?;
            }
        }
        Ok(())
    }
}
