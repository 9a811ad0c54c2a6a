//! Histories of other tools.
//!
//! [`read_any`] detects the format of a file: Tribunal's own JSON Lines ([`crate::jsonl`]) or binary format
//! ([`crate::binary`]), Jepsen's rows in EDN or JSON ([`edn`], [`jepsen`]), its log lines ([`log`]), a table, the
//! operations of Porcupine, the sessions of Plume and dbcop, or
//! reports of etcd's robustness tests ([`etcd`]). Any encoding is converted to the same text (`text`), and the meaning
//! of rows does not depend on the format ([`reading`]). A file is read as a stream, so one that is not a history costs
//! no memory, however large it is. [`Stream`] returns the events of Tribunal's own formats one by one, without holding
//! them.
//!
//! Rows become events through a [`Mapping`]. What the user's mapping omits is inferred. [`Stream::interpretation`] returns
//! what was applied, and each other plausible meaning as an [`Ambiguity`] with the mapping that states it.

use std::fs::File;
use std::io::{self, BufRead};
use std::path::{Path, PathBuf};

use crate::event::Event;
use crate::id::Seq;
use crate::{binary, jsonl};

mod ambiguity;
mod cell;
mod client_results;
mod clock;
pub mod edn;
mod encoded;
pub mod etcd;
mod fields;
mod functions;
pub mod guess;
pub mod initial;
mod interpretation;
pub mod jepsen;
pub mod log;
mod mapping;
mod merge;
mod outcome;
pub mod reading;
mod recorder_rows;
mod row;
mod row_scanner;
mod sessions;
mod stream;
mod table;
mod text;
mod unused;
mod vocabulary;

pub use ambiguity::{Alternative, Ambiguity, AmbiguityKind, Effect};
pub use encoded::EventPositions;
pub use guess::Guess;
pub use interpretation::Interpretation;
pub use mapping::{Mapping, MappingError, ReadOptions};
pub(crate) use sessions::SessionFormat;
pub use stream::Stream;

use edn::{EdnError, Position};
use jepsen::RowsError;
use reading::{EventSink, ImportMetadata, RowError, Rows};
use row::RowParser;

/// Number of bytes from which the format is detected: enough for what a logger writes before the first operation.
const HEAD_BYTES: usize = 1 << 16;

/// Formats of histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// Tribunal's JSON Lines.
    JsonLines,
    /// Tribunal's binary format.
    Binary,
    /// EDN, such as Jepsen's `history.edn`.
    Edn,
    /// Operations as JSON, one after another or in one array.
    Json,
    /// Jepsen's `jepsen.log` or `history.txt`.
    JepsenLog,
    /// `operations.json` or `watch.json` of etcd's robustness tests.
    Etcd,
    /// A table with a header, such as CSV.
    Table,
    /// Sessions of transactions, without times.
    Sessions(SessionFormat),
}

impl Format {
    /// Returns true for Tribunal's own formats.
    pub fn is_own(self) -> bool {
        matches!(self, Self::JsonLines | Self::Binary)
    }
}

/// A history with its format and specification.
#[derive(Clone, Debug)]
pub struct Imported {
    /// The format of the file.
    pub format: Format,
    /// The events.
    pub events: Vec<Event>,
    /// The usual specification of the operations, if the format is foreign and there is one.
    pub specification: Option<&'static str>,
}

/// An error from reading a history.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The file cannot be opened or read.
    #[error("cannot read {path}: {source}", path = path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The file is empty, or has a known format that is not supported.
    #[error("{path}: {what}", path = path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The format, and a way to convert it.
        what: String,
    },
    /// The file is not a history in any known format.
    #[error(
        "{path}:1: not a history in a supported format: expected Tribunal's JSON Lines (starting with \
         {{\"format\":\"tribunal-history\",…}}) or binary format, Jepsen operations in EDN or JSON such as \
         {{:process 0, :type :invoke, :f :read, :value nil}}, a Jepsen log, operations.json from etcd's \
         robustness tests, a Porcupine, Plume or dbcop history, or a table with the columns client, operation, \
         key, value, start, end and result (if its columns have other names, state them with --mapping)",
        path = path.display()
    )]
    Unknown {
        /// The file.
        path: PathBuf,
    },
    /// A history in Tribunal's JSON Lines is invalid.
    #[error(transparent)]
    JsonLines(#[from] jsonl::ReadError),
    /// A history in Tribunal's binary format is invalid.
    #[error(transparent)]
    Binary(#[from] binary::BinaryError),
    /// A foreign history is invalid.
    #[error("{path}:{at}: {what}", path = path.display())]
    Foreign {
        /// The file.
        path: PathBuf,
        /// Position of the error.
        at: Position,
        /// The expected and the actual content.
        what: String,
    },
}

impl ImportError {
    fn io(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        Self::Io { path, source }
    }
}

/// Returns the format of a file that begins with `head`, and whose fields may have the names in `mapping`.
fn detect_format(head: &[u8], mapping: &Mapping) -> Option<Format> {
    if head.starts_with(&binary::MAGIC) {
        return Some(Format::Binary);
    }
    // The reader of the format reports bytes that are not UTF-8.
    let mut text = String::from_utf8_lossy(head);
    if !text.contains('\n') {
        text = text.replace('\r', "\n").into();
    }
    if text.lines().any(log::is_operation) {
        return Some(Format::JepsenLog);
    }
    if let Some(notation) = SessionFormat::detect(&text) {
        return Some(Format::Sessions(notation));
    }
    // Comments, a Markdown fence, a title and log lines may precede the first row.
    let mut is_first = true;
    let mut rest = &*text;
    loop {
        rest = rest.trim_start_matches(|char: char| char.is_ascii_whitespace() || char == ',');
        let line = rest.lines().next()?;
        if table::is_header(line, mapping) {
            return Some(Format::Table);
        }
        if !is_comment(line) {
            let format = if is_first { detect_edn_or_json(rest) } else { None };
            if format.is_some() {
                return format;
            }
            // A logger may write before each row.
            let begins = ["{\"", "{:", "[{", "({"]
                .iter()
                .filter_map(|begin| line.find(begin))
                .min();
            if let Some(format) = begins.and_then(|begins| detect_edn_or_json(&rest[begins..])) {
                return Some(format);
            }
            is_first = false;
        }
        rest = rest.get(line.len()..)?;
    }
}

/// Returns true if a line between rows is only for human readers.
fn is_comment(line: &str) -> bool {
    [";", "//", "```", "~~~"].iter().any(|begin| line.starts_with(begin))
        || line
            .strip_prefix('#')
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(char::is_whitespace))
}

/// Returns the format of EDN or JSON that begins with this text.
fn detect_edn_or_json(text: &str) -> Option<Format> {
    let inside = text.get(1..).unwrap_or_default().trim_start();
    match text.as_bytes().first()? {
        // A map with keys in quotes is JSON, any other is EDN.
        b'{' if inside.starts_with('"') => detect_json_format(inside),
        b'{' | b'(' => Some(Format::Edn),
        b'#' if inside.starts_with(|char: char| char.is_ascii_alphabetic() || char == '_') => Some(Format::Edn),
        b'[' => match inside.strip_prefix('{').map(str::trim_start) {
            Some(inside) if inside.starts_with('"') => {
                detect_json_format(inside).filter(|format| *format != Format::JsonLines)
            }
            _ => Some(Format::Edn),
        },
        _ => None,
    }
}

/// Members that only the requests in etcd's reports have.
const ETCD_MEMBERS: [&str; 6] = ["Txn", "Range", "LeaseGrant", "LeaseRevoke", "Compact", "Defragment"];

/// Returns the format of JSON that begins with this object, given without its opening bracket.
fn detect_json_format(object: &str) -> Option<Format> {
    let first = object.split('"').nth(1)?;
    let has = |name: &str| object.contains(&format!("\"{name}\""));
    // A long value may push the rest of the first operation out of the part that is examined.
    let is_porcupine = has("Call") || has("Output") || has("Kind") || object.len() > HEAD_BYTES / 2;
    Some(match first {
        // etcd's reports are operations of Porcupine too, with requests of their own.
        "ClientId" | "Input" if is_porcupine && !ETCD_MEMBERS.into_iter().any(has) => Format::Json,
        "ClientId" | "Request" | "Input" | "Responses" => Format::Etcd,
        "format" => Format::JsonLines,
        // Tribunal's lines without their header; the reader reports that.
        _ if has("seq") && (has("time_ns") || has("function")) => Format::JsonLines,
        _ => Format::Json,
    })
}

/// Reads the history at `path` in any known format.
pub fn read_any(path: &Path) -> Result<Imported, ImportError> {
    let mut stream = Stream::open(path)?;
    let events = stream.read_all()?;
    Ok(Imported {
        format: stream.format(),
        events,
        specification: stream.specification(),
    })
}

/// Returns the position of an event in the file at `path`, for messages; reads the file again. `None` if events have no
/// lines of their own there.
pub fn position(path: &Path, seq: Seq) -> Option<Position> {
    let (format, source) = stream::open_decompressed(path, File::open(path).ok()?, &Mapping::default()).ok()?;
    if format == Format::JsonLines {
        let mut reader = jsonl::Reader::new(path, source).ok()?;
        while reader.next_event().ok()??.seq() != seq {}
        let line = reader.line();
        return Some(Position::new(line, 1));
    }
    let positions = Stream::open(path).ok()?.positions();
    positions.iter().find(|(other, _)| *other == seq).map(|(_, at)| at)
}

/// Passes on the events of a foreign history. Other formats have no rows.
fn for_each_event(
    format: Format,
    source: impl BufRead,
    options: &ReadOptions,
    each: &mut dyn EventSink,
) -> Result<ImportMetadata, RowsError> {
    let mut rows = Rows::default();
    let parsed = match format {
        Format::Edn | Format::Json | Format::Table => {
            let mut parser = RowParser::new(options);
            read_rows(format, source, &mut parser, &mut rows)?;
            Some(parser.finish()?)
        }
        Format::JepsenLog => {
            log::for_each_row(source, |row| rows.push(&row))?;
            None
        }
        Format::JsonLines | Format::Binary | Format::Etcd | Format::Sessions(_) => None,
    };
    let (interpretation, notes) = parsed.unzip();
    let mut metadata = ImportMetadata {
        notes: notes.unwrap_or_default(),
        interpretation,
        ..ImportMetadata::default()
    };
    reading::for_each_event(rows, options, &mut metadata, each)?;
    Ok(metadata)
}

/// Appends the rows of a table, or of a file in JSON or EDN.
fn read_rows(
    format: Format,
    source: impl BufRead,
    parser: &mut RowParser<'_>,
    rows: &mut Rows,
) -> Result<(), RowsError> {
    match format {
        Format::Table => table::read_into(source, parser, rows),
        Format::Json => jepsen::read_into(rows, edn::Reader::json(source), parser),
        _ => jepsen::read_into(rows, edn::Reader::new(source), parser),
    }
}

impl RowsError {
    /// Adds the path of the file to the error.
    fn with_path(self, path: &Path) -> ImportError {
        let path = path.to_owned();
        match self {
            Self::Edn(EdnError::Io(source)) => ImportError::Io { path, source },
            Self::Edn(EdnError::Syntax { at, what }) | Self::Row(RowError { at, what }) => {
                ImportError::Foreign { path, at, what }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::pair;
    use crate::value::Value;

    fn import_bytes(text: &[u8]) -> Result<Imported, String> {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("x");
        std::fs::write(&path, text).expect("writes");
        let directory = format!("{}/", directory.path().display());
        read_any(&path).map_err(|error| error.to_string().replace(&directory, ""))
    }

    /// Returns function, input, ending and output of each operation.
    fn describe_operations(text: &str) -> Vec<String> {
        let imported = import_bytes(text.as_bytes()).expect("a history");
        pair(&imported.events)
            .expect("importers pair")
            .iter()
            .map(|operation| {
                let function = &operation.function;
                let input = &operation.input;
                let output = &operation.output;
                format!("{function} {input} {:?} {output}", operation.ending)
            })
            .collect()
    }

    #[test]
    fn detects_format_from_file_start() {
        for (head, format) in [
            (r#"{"format":"tribunal-history","version":1}"#, Some(Format::JsonLines)),
            ("{:process 0, :type :invoke}", Some(Format::Edn)),
            ("{:process 0 :type :invoke :f :read}", Some(Format::Edn)),
            ("{:type :invoke :f :read :process 0}", Some(Format::Edn)),
            ("; a comment\n[{:process 0}]", Some(Format::Edn)),
            ("({:process 0})", Some(Format::Edn)),
            ("#jepsen.history.Op{:process 0}", Some(Format::Edn)),
            ("INFO  jepsen.util - 0\t:invoke\t:read\tnil", Some(Format::JepsenLog)),
            (
                "something\nINFO [x] jepsen.util :nemesis\t:info\t:start\tnil",
                Some(Format::JepsenLog),
            ),
            (r#"{"process": 0, "type": "invoke"}"#, Some(Format::Json)),
            (r#"[{"process": 0, "type": "invoke"}]"#, Some(Format::Json)),
            ("{\n  \"ClientId\": 1", Some(Format::Etcd)),
            ("0\t:invoke\t:write\t6", Some(Format::JepsenLog)),
            (r#"[{"process": 0}]"#, Some(Format::Json)),
            (
                r#"{"client":0,"op":"put","key":"k","start":1,"end":2}"#,
                Some(Format::Json),
            ),
            ("Run 7\n```edn\n{:process 0}\n```", Some(Format::Edn)),
            ("# from staging\n{\"process\": 0}", Some(Format::Json)),
            ("client,op,value,start,end", Some(Format::Table)),
            ("Results,,,,\n\nClient;Operation;Value;Start;End", Some(Format::Table)),
            ("hello\n(world)", None),
            ("hello", None),
            ("", None),
        ] {
            assert_eq!(detect_format(head.as_bytes(), &Mapping::default()), format, "{head}");
        }
        assert_eq!(detect_format(b"\x00\xff\xfe\xfd\xfc\xfb", &Mapping::default()), None);
    }

    #[test]
    fn imports_jepsen_operations() {
        let text = "[{:process 0, :type :invoke, :f :write, :value 3}
            {:process :nemesis, :type :info, :f :start, :value nil}
            {:process 1, :type :invoke, :f :cas, :value [3 4]}
            {:process 2, :type :invoke, :f :read}
            {:process 0, :type :ok, :f :write, :value 3}
            {:process 1, :type :fail, :f :cas, :value [3 4], :error :not-equal}
            {:process 2, :type :ok, :f :read, :value nil}
            {:process 3, :type :invoke, :f :cas, :value [3 4]}
            {:process 3, :type :ok, :f :cas, :value [3 4]}
            {:process 4, :type :invoke, :f :write, :value 9}
            {:process 4, :type :info, :f :write, :value 9, :error [:timeout]}]";
        assert_eq!(
            describe_operations(text),
            [
                "write {value 3} Ok nil",
                "cas {expect 3, value 4} Fail nil",
                "read nil Ok nil",
                "cas {expect 3, value 4} Ok {swapped true}",
                "write {value 9} Info nil",
            ]
        );
        assert_eq!(
            import_bytes(text.as_bytes()).expect("reads").specification,
            Some("cas-register")
        );
    }

    #[test]
    fn imports_keys_from_independent_tuples_and_key_fields() {
        let tuples = "{:process 0, :type :invoke, :f :read, :value [:r nil]}
            {:process 0, :type :ok, :f :read, :value [:r 5]}
            {:process 0, :type :invoke, :f :cas, :value [:r [5 6]]}
            {:process 0, :type :ok, :f :cas, :value [:r [5 6]]}";
        assert_eq!(
            describe_operations(tuples),
            [
                "read {key :r} Ok 5",
                "cas {expect 5, key :r, value 6} Ok {swapped true}"
            ]
        );
        let keys = "{:process 0, :type :invoke, :f :append, :key \"7\", :value \"x\"}
            {:process 0, :type :ok, :f :append, :key \"7\", :value \"x\"}
            {:process 0, :type :invoke, :f :get, :key \"7\", :value nil}
            {:process 0, :type :ok, :f :get, :key \"7\", :value \"x\"}";
        assert_eq!(
            describe_operations(keys),
            [r#"append {key "7", value x} Ok nil"#, r#"get {key "7"} Ok x"#]
        );
        assert_eq!(import_bytes(keys.as_bytes()).expect("reads").specification, Some("kv"));
    }

    #[test]
    fn imports_legacy_and_converted_rows() {
        let expected = ["read nil Ok 3", "cas {expect 3, value 4} Info nil"];
        for text in [
            "; a row is a vector, as in Knossos' first histories\n\
             [70  :invoke :read nil]\n[:nemesis  :info :start  \"Cut off\"]\n[70 :ok :read 3]\n\
             [71 :invoke :cas  [3 4]]\n[71 :info :cas  [3 4] :conn-lost]",
            "[{:process \"70\" :type \"invoke\" :f \"read\"} {:process \"nemesis\" :type \"info\" :f \"start\"}
              {:process \"70\" :type \"ok\" :f \"read\" :value 3}
              {:process \"71\" :type \"invoke\" :f \"cas\" :value [3 4]}]",
        ] {
            assert_eq!(describe_operations(text), expected, "{text}");
        }
    }

    #[test]
    fn operations_without_process_share_one_client() {
        let text = "{:index 2 :type :invoke, :value [[:append 255 8] [:r 253]]}
            {:index 3 :type :ok,     :value [[:append 255 8] [:r 253 [1 3]]]}
            {:index 4 :type :invoke, :value [[:r 255]]}";
        assert_eq!(
            describe_operations(text),
            [
                "txn {value [[:append 255 8] [:r 253 nil]]} Ok [[:append 255 8] [:r 253 [1 3]]]",
                "txn {value [[:r 255 nil]]} Info nil",
            ]
        );
    }

    #[test]
    fn finds_file_position_of_event() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("x");
        let rows = "; c\n[{:process :nemesis, :type :info, :f :start}\n  {:process 0, :type :invoke, :f :read}]";
        let own = "{\"format\":\"tribunal-history\",\"version\":2}\n\n{\"type\":\"phase\",\"seq\":0,\"time_ns\":1,\"phase\":\"heal\"}\n";
        for (text, line, column) in [(rows, 2, 2), (own, 3, 1)] {
            std::fs::write(&path, text).expect("writes");
            assert_eq!(position(&path, Seq(0)), Some(Position::new(line, column)), "{text}");
            assert_eq!(position(&path, Seq(7)), None, "{text}");
        }
    }

    #[test]
    fn log_line_may_have_text_after_value() {
        let text = "INFO  jepsen.core - Test started\n\
            INFO  jepsen.util - 0\t:invoke\t:cas\t[3 0]\n\
            INFO  jepsen.util - :nemesis\t:info\t:start\tnil\n\
            INFO  jepsen.util - 0\t:fail\t:cas\t[3 0]\n\
            INFO  jepsen.util - 0\t:invoke\t:cas\t[3 0]\n\
            INFO  jepsen.util - 0\t:fail\t:cas\t[3 0]\tCommand exited (status 1: \"no \n\
            INFO  jepsen.util - 1\t:invoke\t:write\t2\n\
            INFO  jepsen.util - 1\t:info\t:write\t:timed-out\n\
            INFO  jepsen.util - 2\t:invoke\t:write\t3\n\
            INFO  jepsen.util - 2\t:info\t:write\t#object[java.net.Socket 0x1\n";
        let expected = [
            "cas {expect 3, value 0} Fail nil",
            "cas {expect 3, value 0} Fail nil",
            "write {value 2} Info nil",
            "write {value 3} Info nil",
        ];
        assert_eq!(describe_operations(text), expected);
        let events = import_bytes(text.as_bytes()).expect("reads").events;
        let operations = pair(&events).expect("pairs");
        let causes = operations.iter().filter_map(|operation| operation.cause.as_ref());
        assert_eq!(
            causes.map(|cause| cause.text.as_str()).collect::<Vec<_>>(),
            [
                "no reason given",
                "Command exited (status 1: \"no",
                ":timed-out",
                "#object[java.net.Socket 0x1"
            ]
        );
    }

    #[test]
    fn times_and_nodes_are_kept_where_all_rows_have_them() {
        let text = "{:process 0, :type :invoke, :f :read, :value nil, :time 70, :node \"n2\"}
            {:process 0, :type :ok, :f :read, :value 1, :time 90}";
        let events = import_bytes(text.as_bytes()).expect("reads").events;
        assert_eq!(events.iter().map(Event::time_ns).collect::<Vec<_>>(), [70, 90]);
        assert_eq!(pair(&events).expect("pairs")[0].node.to_string(), "n2");
        assert_eq!(pair(&events).expect("pairs")[0].output, Value::Int(1));
    }

    #[test]
    fn inconsistent_rows_are_reported_with_line_and_column() {
        let invoke = "{:process 0, :type :invoke, :f :read, :value nil}\n";
        for (text, expected) in [
            (
                format!("{invoke}{invoke}"),
                "x:2:1: process 0 invokes an operation while its operation on line 1 is still in progress",
            ),
            (
                format!("{invoke}{0}{0}", "{:process 0, :type :ok, :f :read, :value 1}\n"),
                "x:3:1: process 0 completes an operation that it never invoked",
            ),
            (
                format!("{invoke}{{:process 0, :type :ok, :f :write, :value 1}}"),
                "x:2:1: process 0 completes :write, but its invocation on line 1 was :read",
            ),
            (
                "{:process 0, :type :invoke, :f :write, :value 1}\n{:process 0, :type :ok, :f :write, :value 2}"
                    .to_owned(),
                "x:2:1: the operation completes with 2, but its invocation on line 1 had 1",
            ),
            (
                "{:process 0, :f :read}".to_owned(),
                "x:1:1: expected :invoke, :ok, :fail or :info as :type, found none",
            ),
            (
                "{:process [1], :type :ok, :f :read}".to_owned(),
                "x:1:1: expected a number or a name as :process, found [1]",
            ),
            (
                "{:process 0, :type :ok, :f 3}".to_owned(),
                "x:1:1: the function 3 has no name",
            ),
            (
                format!("{invoke}{{:type :ok, :f :read}}"),
                "x:2:1: the operation has no :process",
            ),
            (
                "[{:process 0, :type :invoke, :f :cas, :value 3}]".to_owned(),
                "x:1:2: expected [expected new] as :value of :cas, found 3",
            ),
            (
                "[[1 2]]".to_owned(),
                "x:1:2: expected an operation such as {:process 0, :type :invoke, :f :read, :value nil}, found [1 2]",
            ),
            (
                "{:process 0, :type".to_owned(),
                "x:1:19: unexpected end of file in the form that starts at 1:1",
            ),
            (
                "- 0\t:invoke\t:read\t[1\n".to_owned(),
                "x:1:21: unexpected end of file in the form that starts at 1:19",
            ),
            (
                "- 0\t:invoke\t:read\n".to_owned(),
                "x:1:18: expected a value after :read",
            ),
        ] {
            let error = import_bytes(text.as_bytes()).expect_err(&text);
            assert_eq!(error.lines().next(), Some(expected), "{text}");
        }
        assert!(
            import_bytes(b"hello")
                .expect_err("garbage")
                .starts_with("x:1: not a history in a supported format: expected")
        );
    }

    #[test]
    fn imports_compressed_histories() {
        use std::io::Write as _;
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        encoder
            .write_all(b"{:process 0, :type :invoke, :f :read, :value nil}")
            .expect("a vector takes everything");
        let bytes = encoder.finish().expect("a vector takes everything");
        assert_eq!(import_bytes(&bytes).expect("reads").events.len(), 1);
    }

    proptest::proptest! {
        /// Any file is read or rejected with its name; above all, histories with something changed, cut or moved.
        #[test]
        fn importers_never_panic(
            seed in 0usize..3,
            changes in proptest::collection::vec((0usize..400, proptest::prelude::any::<u8>()), 0..6),
            cut in 0usize..500,
            garbage in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..40),
        ) {
            let mut bytes = [
                b"; c\n[{:process 0, :type :invoke, :f :cas, :value [1 2]} #_ x #inst \"2020\" {:process 0, :type :ok, :f :cas, :value [1 2]}]".to_vec(),
                b"INFO  jepsen.util - 0\t:invoke\t:cas\t[3 0]\nINFO  jepsen.util - 0\t:fail\t:cas\t[3 0]\n".to_vec(),
                b"{:process 1, :type :invoke, :f :read, :value [:k nil], :time 3}\n{:process 1, :type :info, :f :read, :value [:k nil], :time 4}\n".to_vec(),
            ][seed].clone();
            for (index, byte) in changes {
                let index = index % bytes.len();
                bytes[index] = byte;
            }
            bytes.truncate(cut.max(1));
            bytes.extend(garbage);
            if let Err(error) = import_bytes(&bytes) {
                proptest::prop_assert!(error.starts_with("x:") || error.starts_with("cannot read x"), "{error}");
            }
        }
    }
}
