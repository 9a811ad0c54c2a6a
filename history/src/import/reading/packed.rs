//! Values in compact form, in memory only: a tag in the low bits of a number, followed by the content.

use std::io;

use super::super::edn::Edn;
use super::value_of;
use crate::binary::ValueWriter;
use crate::binary::bytes::{Cursor, put_two_bytes, put_varint, put_zigzag};
use crate::value::Value;
use crate::view::ValueView;

const TAG_BITS: u32 = 4;

/// Tags. The rest of the number is a small integer, a truth value or a length.
mod tag {
    pub(crate) const SMALL: u64 = 0;
    pub(crate) const INT: u64 = 1;
    pub(crate) const NIL: u64 = 2;
    pub(crate) const BOOL: u64 = 3;
    pub(crate) const TEXT: u64 = 4;
    pub(crate) const KEYWORD: u64 = 5;
    pub(crate) const OTHER: u64 = 6;
    pub(crate) const LIST: u64 = 7;
    pub(crate) const SET: u64 = 8;
    pub(crate) const MAP: u64 = 9;
    /// One of [`STEP_NAMES`](super::STEP_NAMES), by its index.
    pub(crate) const STEP_NAME: u64 = 10;
}

/// The names of the steps of transactions, as keywords and then as strings.
const STEP_NAMES: [&str; 10] = [
    ":r", ":w", ":append", ":read", ":write", "r", "w", "append", "read", "write",
];

/// Longest list whose header fits into the two bytes that [`open_list`] reserves.
const OPEN_LENGTH_MAX: usize = (1 << (14 - TAG_BITS)) - 1;

/// The set of names that the steps of a transaction have; empty for any other value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in super::super) struct StepNames(u16);

impl StepNames {
    /// Returns the union of two sets.
    pub(crate) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }
}

/// A packed transaction of lists, integers, names and nil, which is small enough for any limit of the binary format.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct PackedTransaction<'a> {
    pub bytes: &'a [u8],
    pub steps: StepNames,
}

impl PackedTransaction<'_> {
    /// Most bytes that one has.
    pub(crate) const BYTES_MAX: usize = 1 << 16;

    pub(crate) fn to_value(self) -> Value {
        value_of(&unpack_value(&mut Cursor::new(self.bytes)))
    }

    /// Writes the same as [`to_value`](Self::to_value) returns.
    pub(crate) fn write(self, out: &mut ValueWriter<'_>) -> io::Result<()> {
        let mut cursor = Cursor::new(self.bytes);
        // Both formats have the elements of a list after its length, so there is no need to track the nesting.
        let mut left = 1;
        while left > 0 {
            left -= 1;
            let head = cursor.read_varint();
            match (head & ((1 << TAG_BITS) - 1), head >> TAG_BITS) {
                (tag::SMALL, number) => out.write_int(number as i64),
                (tag::LIST, length) => {
                    out.begin_list(length);
                    left += length;
                }
                (tag::NIL, _) => out.write_null(),
                (tag::STEP_NAME, index) => {
                    let name = STEP_NAMES[index as usize];
                    out.write_string(name, name.starts_with(':'))?;
                }
                (tag, rest) => out.write_value(&value_of(&unpack_other_value(&mut cursor, tag, rest)))?,
            }
        }
        Ok(())
    }
}

#[inline(always)]
pub(in super::super) fn put_int(out: &mut Vec<u8>, number: i64) {
    match number {
        0..0x400 => {
            // Always two bytes: a branch on the size of the number could not be predicted.
            let head = (number as u16) << TAG_BITS;
            put_two_bytes(out, [head as u8 | 0x80, (head >> 7) as u8]);
        }
        _ => pack_value(out, &Edn::Int(number)),
    }
}

pub(in super::super) fn put_nil(out: &mut Vec<u8>) {
    out.push(tag::NIL as u8);
}

/// Appends a keyword or a string, and returns it as the name of a step if it is one. `None` if it is not UTF-8.
#[inline]
pub(in super::super) fn put_name(out: &mut Vec<u8>, name: &[u8], is_keyword: bool) -> Option<Option<StepNames>> {
    let index = match name {
        b"r" => 0,
        b"w" => 1,
        b"append" => 2,
        b"read" => 3,
        b"write" => 4,
        _ => {
            let tag = if is_keyword { tag::KEYWORD } else { tag::TEXT };
            put_varint(out, (str::from_utf8(name).ok()?.len() as u64) << TAG_BITS | tag);
            out.extend_from_slice(name);
            return Some(None);
        }
    };
    let index = if is_keyword {
        index
    } else {
        index + STEP_NAMES.len() as u64 / 2
    };
    put_varint(out, index << TAG_BITS | tag::STEP_NAME);
    Some(Some(StepNames(1 << index)))
}

/// Reserves the header of a list whose length is not known yet, and returns its offset.
#[inline]
pub(in super::super) fn open_list(out: &mut Vec<u8>) -> usize {
    put_two_bytes(out, [0, 0]);
    out.len() - 2
}

/// Fills in the header that [`open_list`] reserved; `None` if the list is too long for it.
#[inline]
pub(in super::super) fn close_list(out: &mut [u8], header: usize, length: usize) -> Option<()> {
    let head = (length as u64) << TAG_BITS | tag::LIST;
    out[header] = head as u8 | 0x80;
    out[header + 1] = (head >> 7) as u8;
    (length <= OPEN_LENGTH_MAX).then_some(())
}

/// Appends a value.
pub(in super::super) fn pack_value(out: &mut Vec<u8>, value: &Edn) {
    let head = |out: &mut Vec<u8>, tag: u64, rest: usize| put_varint(out, (rest as u64) << TAG_BITS | tag);
    let text = |out: &mut Vec<u8>, tag: u64, text: &str| {
        head(out, tag, text.len());
        out.extend_from_slice(text.as_bytes());
    };
    match value {
        Edn::Int(number @ 0..=0xffff_ffff) => head(out, tag::SMALL, *number as usize),
        Edn::Int(number) => {
            head(out, tag::INT, 0);
            put_zigzag(out, *number);
        }
        Edn::Nil => head(out, tag::NIL, 0),
        Edn::Bool(truth) => head(out, tag::BOOL, usize::from(*truth)),
        Edn::Text(content) => text(out, tag::TEXT, content),
        Edn::Keyword(content) => text(out, tag::KEYWORD, content),
        Edn::Other(content) => text(out, tag::OTHER, content),
        Edn::List(items) | Edn::Set(items) => {
            head(
                out,
                if matches!(value, Edn::Set(_)) {
                    tag::SET
                } else {
                    tag::LIST
                },
                items.len(),
            );
            for item in items {
                match item {
                    Edn::Int(number @ 0..=0xffff_ffff) => head(out, tag::SMALL, *number as usize),
                    _ => pack_value(out, item),
                }
            }
        }
        Edn::Map(pairs) => {
            head(out, tag::MAP, pairs.len());
            pairs
                .iter()
                .flat_map(|(key, value)| [key, value])
                .for_each(|item| pack_value(out, item));
        }
    }
}

/// Reads a value that [`pack_value`] wrote.
#[inline]
pub(in super::super) fn unpack_value(cursor: &mut Cursor<'_>) -> Edn {
    let head = cursor.read_varint();
    match (head & ((1 << TAG_BITS) - 1), head >> TAG_BITS) {
        (tag::SMALL, number) => Edn::Int(number as i64),
        (tag, rest) => unpack_other_value(cursor, tag, rest),
    }
}

/// Reads a number, a string or nil as the second of two values, or a list of two such values.
#[inline]
pub(super) fn view_simple_values<'a>(cursor: &mut Cursor<'a>) -> [ValueView<'a>; 2] {
    let head = cursor.read_varint();
    let value = match (head & ((1 << TAG_BITS) - 1), head >> TAG_BITS) {
        (tag::LIST, _) => return [(); 2].map(|()| view_simple_values(cursor)[1]),
        (tag::SMALL, number) => ValueView::Int(number as i64),
        (tag::INT, _) => ValueView::Int(cursor.read_zigzag()),
        (tag::TEXT, length) => ValueView::Text(str::from_utf8(cursor.read_bytes(length)).expect("it was a string")),
        _ => ValueView::Null,
    };
    [ValueView::Null, value]
}

fn unpack_other_value(cursor: &mut Cursor<'_>, tag: u64, rest: u64) -> Edn {
    let mut text = || {
        str::from_utf8(cursor.read_bytes(rest))
            .expect("it was a string")
            .to_owned()
    };
    match tag {
        tag::TEXT => Edn::Text(text()),
        tag::KEYWORD => Edn::Keyword(text()),
        tag::OTHER => Edn::Other(text()),
        tag::STEP_NAME => {
            let name = STEP_NAMES[rest as usize];
            let keyword = name.strip_prefix(':').map(|name| Edn::Keyword(name.to_owned()));
            keyword.unwrap_or_else(|| Edn::Text(name.to_owned()))
        }
        tag::INT => Edn::Int(cursor.read_zigzag()),
        tag::BOOL => Edn::Bool(rest == 1),
        tag::LIST => Edn::List((0..rest).map(|_| unpack_value(cursor)).collect()),
        tag::SET => Edn::Set((0..rest).map(|_| unpack_value(cursor)).collect()),
        tag::MAP => Edn::Map(
            (0..rest)
                .map(|_| (unpack_value(cursor), unpack_value(cursor)))
                .collect(),
        ),
        _ => Edn::Nil,
    }
}
