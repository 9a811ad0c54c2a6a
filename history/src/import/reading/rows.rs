//! All rows of a history in compact form.
//!
//! The meaning of a row may depend on any other, so all are held until they are paired. The data that determines their
//! order is in a [`RowHeader`]; the rest is serialized, since plain values would take ten times the memory, and becomes a
//! [`Row`] again when it is needed.

use crate::import::edn::Position;
use std::collections::BTreeMap;

use super::super::clock::{RecordedTime, TimeNotation};
use super::super::edn::Edn;
use super::super::row::ParsedRow;
use super::super::row_scanner::ScannedRow;
use super::keys::KeyValuePairEvidence;
use super::packed::{PackedTransaction, StepNames};
use super::{Row, Who, packed};
use crate::binary::bytes::{Cursor, put_two_bytes, put_varint};
use crate::event::Ending;
use crate::id::NodeId;
use crate::view::ValueView;

/// The rows in order.
#[derive(Debug, Default)]
pub(in super::super) struct Rows {
    pub(super) heads: Vec<RowHeader>,
    /// All other data of the rows, packed.
    rest: Vec<u8>,
    functions: Interner,
    /// Names of clients without a number.
    names: Interner,
    /// True if rows are whole operations, ordered by their times only.
    pub(super) is_whole: bool,
    /// If several files are merged, the index of each one's first row, until the rows are sorted.
    pub(super) file_starts: Vec<usize>,
    /// The processes that the file says continue the session of another.
    pub(super) sessions: BTreeMap<u32, u32>,
    /// The index of each row that names its request, with a hash of the ID, until the rows are sorted.
    pub(super) request_ids: Vec<(usize, u64)>,
    /// True if the operations are the steps of transactions.
    pub(super) has_steps: bool,
    /// Like `request_ids`, for the rows that name their transaction.
    pub(super) transaction_ids: Vec<(usize, u64)>,
    /// True if a time has decimals.
    has_decimals: bool,
}

/// The data that determines the order of rows. There are many, so it is small.
#[derive(Clone, Copy, Debug)]
pub(super) struct RowHeader {
    pub who: ProcessKey,
    index: i64,
    time_ns: i64,
    /// Offset of the packed data.
    rest: usize,
    function: u32,
    pub clock: TimeNotation,
    pub ending: Option<Ending>,
    pub pair: KeyValuePairEvidence,
    /// True if it has a key in a member of its own.
    pub has_key: bool,
    /// True if it is marked as a final read.
    pub is_final: bool,
    /// See [`ParsedRow::has_one_value`].
    pub has_one_value: bool,
    /// True if it is a half of a whole operation on a register, whose key and values are numbers, strings or nil, and
    /// which has the form of an earlier operation.
    pub is_plain: bool,
    /// True if [`ParsedRow::details`] follow its packed data.
    has_details: bool,
    /// The names of its steps, if its value is a [`PackedTransaction`].
    steps: StepNames,
}

/// The content of a [plain](RowHeader::is_plain) row.
pub(super) struct PlainRow<'a> {
    pub at: Position,
    /// The expected value if the function has one, and the value.
    pub values: [ValueView<'a>; 2],
    pub key: Option<ValueView<'a>>,
    pub error: Option<&'a str>,
    pub is_mismatch: bool,
}

/// A [`Who`] with a number in place of the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ProcessKey {
    Number(u32),
    /// A process with a name, by the number of the name.
    Name(u32),
    Anonymous,
    Nemesis,
}

/// The flags in the packed data of a row.
const HAS_ERROR: usize = 1;
const IS_MISMATCH: usize = 2;

/// Stands for a missing index or time.
const NONE: i64 = i64::MIN;

impl RowHeader {
    pub(crate) fn index(&self) -> Option<i64> {
        Some(self.index).filter(|index| *index != NONE)
    }

    pub(crate) fn time_ns(&self) -> Option<i64> {
        Some(self.time_ns).filter(|time| *time != NONE)
    }

    pub(crate) fn set_time_ns(&mut self, time_ns: Option<i64>) {
        self.time_ns = time_ns.unwrap_or(NONE);
    }
}

/// Strings that occur in many rows, each stored once.
#[derive(Debug, Default)]
struct Interner {
    texts: Vec<Box<str>>,
    numbers: BTreeMap<Box<str>, u32>,
}

impl Interner {
    fn intern(&mut self, text: &str) -> u32 {
        // Most histories have a few functions, which differ in their length or their first letter.
        let is_it = |known: &str| known.bytes().next() == text.bytes().next() && known == text;
        if let Some(number) = self.texts.iter().take(4).position(|known| is_it(known)) {
            return number as u32;
        }
        if let Some(number) = self.numbers.get(text) {
            return *number;
        }
        let number = self.texts.len() as u32;
        self.texts.push(text.into());
        self.numbers.insert(text.into(), number);
        number
    }
}

impl Rows {
    /// Appends a row.
    pub(crate) fn push(&mut self, row: &Row) {
        let head = self.pack(row);
        self.heads.push(head);
    }

    /// Appends the rows that a row of a file stands for.
    pub(crate) fn extend(&mut self, parsed: &ParsedRow) {
        self.is_whole |= parsed.is_whole;
        for (index, (row, clock)) in parsed.rows.iter().enumerate() {
            let mut head = self.pack(row);
            if let Some(details) = parsed.details.get(index).filter(|details| !details.is_empty()) {
                let pairs = details
                    .iter()
                    .map(|(name, value)| (Edn::Text((*name).to_owned()), value.clone()));
                packed::pack_value(&mut self.rest, &Edn::Map(pairs.collect()));
                head.has_details = true;
            }
            head.clock = *clock;
            if let (ProcessKey::Number(process), Some(session)) = (head.who, parsed.session)
                && self.file_starts.is_empty()
            {
                self.sessions.insert(process, session);
            }
            self.request_ids
                .extend(parsed.request_id.map(|id| (self.heads.len(), id)));
            self.transaction_ids
                .extend(parsed.transaction_id.map(|id| (self.heads.len(), id)));
            head.is_final = parsed.is_final;
            head.has_one_value = parsed.has_one_value;
            self.has_decimals |= matches!(clock, TimeNotation::Decimal(_));
            self.heads.push(head);
        }
    }

    /// Like [`extend`](Self::extend), for the two rows of an operation that is [plain](RowHeader::is_plain).
    pub(crate) fn extend_plain(&mut self, parsed: &ParsedRow) {
        let first = self.heads.len();
        self.extend(parsed);
        self.heads[first..].iter_mut().for_each(|head| head.is_plain = true);
    }

    /// Returns the content of a [plain](RowHeader::is_plain) row, without copying it.
    pub(super) fn unpack_plain(&self, head: &RowHeader) -> PlainRow<'_> {
        let mut cursor = Cursor::new(&self.rest[head.rest..]);
        let [line, column, file, _, flags] = [(); 5].map(|()| cursor.read_varint() as usize);
        let values = packed::view_simple_values(&mut cursor);
        let mut next = |is_there: bool| is_there.then(|| packed::view_simple_values(&mut cursor)[1]);
        PlainRow {
            at: Position { file, line, column },
            values,
            key: next(head.has_key),
            error: next(flags & HAS_ERROR != 0).and_then(ValueView::as_text),
            is_mismatch: flags & IS_MISMATCH != 0,
        }
    }

    /// Appends a row whose `value` is packed already. Returns true if the row names its object.
    pub(crate) fn push_scanned_row(
        &mut self,
        at: Position,
        function: &str,
        row: &ScannedRow<'_>,
        value: &[u8],
    ) -> bool {
        let rest = self.rest.len();
        put_varint(&mut self.rest, at.line as u64);
        put_varint(&mut self.rest, at.column as u64);
        put_varint(&mut self.rest, at.file as u64);
        // It has neither a node nor an error.
        put_two_bytes(&mut self.rest, [0, 0]);
        self.rest.extend_from_slice(value);
        let pair = match row.steps.is_empty() {
            true => KeyValuePairEvidence::from_value(function, &packed::unpack_value(&mut Cursor::new(value))),
            false => KeyValuePairEvidence::No,
        };
        self.heads.push(RowHeader {
            who: ProcessKey::Number(row.client),
            index: row.index.unwrap_or(NONE),
            time_ns: row.time.unwrap_or(NONE),
            rest,
            function: self.functions.intern(function),
            clock: TimeNotation::Bare,
            ending: row.ending,
            pair,
            has_key: false,
            is_final: false,
            has_one_value: false,
            is_plain: false,
            has_details: false,
            steps: if value.len() <= PackedTransaction::BYTES_MAX {
                row.steps
            } else {
                StepNames::default()
            },
        });
        pair == KeyValuePairEvidence::Certain || !row.steps.is_empty()
    }

    /// Gives all times without a unit the same one, if any has decimals.
    pub(super) fn unify_time_units(&mut self) {
        if !self.has_decimals {
            return;
        }

        let moment = |head: &RowHeader| head.time_ns().map(|ns| RecordedTime { ns, clock: head.clock });
        let scale = self
            .heads
            .iter()
            .filter_map(|head| moment(head)?.largest_fitting_scale())
            .min();
        for head in &mut self.heads {
            head.set_time_ns(moment(head).map(|moment| moment.nanoseconds_at_scale(scale.unwrap_or(0))));
            head.clock = TimeNotation::WithUnit;
        }
    }

    /// Starts one of several files.
    pub(crate) fn start_file(&mut self) {
        self.file_starts.push(self.heads.len());
    }

    /// Names the clients of the current file after it, since another file may use the same names for other clients.
    pub(crate) fn end_file(&mut self, file: &str) {
        let start = self.file_starts.last().copied().unwrap_or(0);
        let mut renamed = BTreeMap::new();
        for head in self.heads[start..]
            .iter_mut()
            .filter(|head| head.who != ProcessKey::Nemesis)
        {
            head.who = *renamed.entry(head.who).or_insert_with(|| {
                let name = match head.who {
                    ProcessKey::Number(number) => format!("{number} in {file}"),
                    ProcessKey::Name(name) => format!("{} in {file}", self.names.texts[name as usize]),
                    ProcessKey::Anonymous | ProcessKey::Nemesis => file.to_owned(),
                };
                ProcessKey::Name(self.names.intern(&name))
            });
        }
    }

    /// Packs a row whose position is not known yet.
    pub(super) fn pack(&mut self, row: &Row) -> RowHeader {
        let begin = self.rest.len();
        let node = row.node.map_or(0, |node| usize::from(node.0) + 1);
        for number in [
            row.at.line,
            row.at.column,
            row.at.file,
            node,
            usize::from(row.error.is_some()) * HAS_ERROR + usize::from(row.is_mismatch) * IS_MISMATCH,
        ] {
            put_varint(&mut self.rest, number as u64);
        }
        let error = row.error.clone().map(Edn::Text);
        for value in [&row.value].into_iter().chain(&row.key).chain(&error) {
            packed::pack_value(&mut self.rest, value);
        }
        RowHeader {
            who: match &row.who {
                Who::Number(number) => ProcessKey::Number(*number),
                Who::Name(name) => ProcessKey::Name(self.names.intern(name)),
                Who::Nobody => ProcessKey::Anonymous,
                Who::Nemesis => ProcessKey::Nemesis,
            },
            index: row.index.unwrap_or(NONE),
            time_ns: row.time_ns.unwrap_or(NONE),
            rest: begin,
            function: self.functions.intern(&row.function),
            clock: TimeNotation::WithUnit,
            ending: row.ending,
            pair: KeyValuePairEvidence::from_row(row),
            has_key: row.key.is_some(),
            is_final: false,
            has_one_value: false,
            is_plain: false,
            has_details: false,
            steps: StepNames::default(),
        }
    }

    /// Returns the row of a head.
    pub(super) fn unpack_row(&self, head: &RowHeader) -> Row {
        let mut cursor = Cursor::new(&self.rest[head.rest..]);
        let [line, column, file, node, flags] = [(); 5].map(|()| cursor.read_varint() as usize);
        let value = packed::unpack_value(&mut cursor);
        let key = head.has_key.then(|| packed::unpack_value(&mut cursor));
        let error = match (flags & HAS_ERROR != 0).then(|| packed::unpack_value(&mut cursor)) {
            Some(Edn::Text(error)) => Some(error),
            _ => None,
        };
        Row {
            at: Position { file, line, column },
            who: match head.who {
                ProcessKey::Number(number) => Who::Number(number),
                ProcessKey::Name(name) => Who::Name(self.interned_name(name).into()),
                ProcessKey::Anonymous => Who::Nobody,
                ProcessKey::Nemesis => Who::Nemesis,
            },
            ending: head.ending,
            function: self.function(head).to_owned(),
            value,
            key,
            index: head.index(),
            time_ns: head.time_ns(),
            node: node.checked_sub(1).map(|node| NodeId(node as u16)),
            error,
            is_mismatch: flags & IS_MISMATCH != 0,
        }
    }

    /// Returns the row of a transaction without its value, and the value in packed form. `None` if it is not a client's
    /// invocation or successful completion that was appended by [`push_scanned_row`](Self::push_scanned_row).
    pub(super) fn unpack_transaction(&self, head: &RowHeader) -> Option<(Row, PackedTransaction<'_>)> {
        let (ProcessKey::Number(client), None | Some(Ending::Ok), "txn") = (head.who, head.ending, self.function(head))
        else {
            return None;
        };
        if head.steps.is_empty() {
            return None;
        }
        let mut cursor = Cursor::new(&self.rest[head.rest..]);
        let line = cursor.read_varint() as usize;
        let column = cursor.read_varint() as usize;
        let file = cursor.read_varint() as usize;
        cursor.read_bytes(2);
        let row = Row {
            at: Position { file, line, column },
            who: Who::Number(client),
            ending: head.ending,
            function: "txn".to_owned(),
            value: Edn::Nil,
            key: None,
            index: head.index(),
            time_ns: head.time_ns(),
            node: None,
            error: None,
            is_mismatch: false,
        };
        let bytes = &self.rest[self.rest.len() - cursor.remaining()..];
        Some((
            row,
            PackedTransaction {
                bytes,
                steps: head.steps,
            },
        ))
    }

    /// Returns the further fields of a row's input or output as a map, if it has any.
    pub(super) fn details(&self, head: &RowHeader) -> Option<Edn> {
        let mut cursor = Cursor::new(&self.rest[head.has_details.then_some(head.rest)?..]);
        let [.., flags] = [(); 5].map(|()| cursor.read_varint() as usize);
        std::iter::repeat_with(|| packed::unpack_value(&mut cursor))
            .take(2 + usize::from(head.has_key) + usize::from(flags & HAS_ERROR != 0))
            .last()
    }

    /// Returns the value of a row.
    pub(super) fn value(&self, head: &RowHeader) -> Edn {
        self.unpack_row(head).value
    }

    /// Returns the line of a row.
    pub(super) fn line(&self, head: &RowHeader) -> u64 {
        Cursor::new(&self.rest[head.rest..]).read_varint()
    }

    /// Returns true if a row has this function.
    pub(super) fn has_function(&self, function: &str) -> bool {
        self.functions.numbers.contains_key(function)
    }

    /// Returns the function of a row.
    #[inline]
    pub(super) fn function(&self, head: &RowHeader) -> &str {
        &self.functions.texts[head.function as usize]
    }

    /// Returns the name with this number.
    pub(super) fn interned_name(&self, number: u32) -> &str {
        &self.names.texts[number as usize]
    }

    /// Returns the heads of all rows except those of the nemesis.
    pub(super) fn client_rows(&self) -> impl Iterator<Item = &RowHeader> + Clone {
        self.heads.iter().filter(|head| head.who != ProcessKey::Nemesis)
    }
}
