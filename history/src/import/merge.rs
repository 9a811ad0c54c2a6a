//! Reads several files as one history. They share a clock and a mapping, but each has its own clients.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use super::edn::Position;
use super::jepsen::RowsError;
use super::reading::{self, EventSink, ImportMetadata, RowError, Rows};
use super::row::RowParser;
use super::stream::open_decompressed;
use super::{Format, HEAD_BYTES, ImportError, ReadOptions, read_rows, text};

impl ReadOptions {
    /// Sets more files that belong to the same history, and whether the caller has chosen a specification.
    #[doc(hidden)]
    pub fn set_context(&mut self, merged_files: &[std::path::PathBuf], has_specification: bool) {
        self.merged_files = merged_files.to_vec();
        self.has_specification = has_specification;
    }

    /// Returns the files after the first.
    #[doc(hidden)]
    pub fn merged_files(&self) -> &[std::path::PathBuf] {
        &self.merged_files
    }

    /// Returns the file of a position, and the position. `first` is the file that was opened.
    #[doc(hidden)]
    pub fn locate<'a>(&'a self, first: &'a Path, at: Position) -> (&'a Path, Position) {
        let merged = at.file.checked_sub(1).and_then(|index| self.merged_files.get(index));
        (merged.map_or(first, |path| path), at)
    }
}

/// Passes on the events of the file `first`, which is `opened` already, and of those that are merged with it.
pub(super) fn for_each_event(
    first: &Path,
    opened: (Format, text::DecodedSource),
    options: &ReadOptions,
    each: &mut dyn EventSink,
) -> Result<ImportMetadata, ImportError> {
    let others = options.merged_files.iter().map(|path| {
        let file = File::open(path).map_err(|source| ImportError::io(path, source))?;
        Ok::<_, ImportError>((path.as_path(), open_decompressed(path, file, &options.mapping)?))
    });
    let located = |RowError { at, what }| {
        let (path, at) = options.locate(first, at);
        RowsError::from(RowError { at, what }).with_path(path)
    };

    let mut rows = Rows::default();
    let mut parser = RowParser::new(options);
    for (index, file) in [Ok((first, opened))].into_iter().chain(others).enumerate() {
        let (path, (format, source)) = file?;
        if !matches!(format, Format::Edn | Format::Json | Format::Table) {
            return Err(ImportError::Unreadable {
                path: path.to_owned(),
                what: "this format has no clock that files could share; merge tables, or operations in JSON or EDN"
                    .to_owned(),
            });
        }

        parser.start_file(index);
        rows.start_file();
        let source = BufReader::with_capacity(HEAD_BYTES, source);
        read_rows(format, source, &mut parser, &mut rows).map_err(|error| error.with_path(path))?;
        rows.end_file(&path.display().to_string());
    }

    let (interpretation, notes) = parser.finish().map_err(located)?;
    let mut metadata = ImportMetadata {
        notes,
        interpretation: Some(interpretation),
        ..ImportMetadata::default()
    };
    reading::for_each_event(rows, options, &mut metadata, each).map_err(located)?;
    Ok(metadata)
}
