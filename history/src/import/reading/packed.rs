//! Values in compact form, in memory only: a tag in the low bits of a number, followed by the content.

use super::super::edn::Edn;
use crate::binary::bytes::{Cursor, put_number, put_signed};

const TAG_BITS: u32 = 4;

/// Tags. The rest of the number is a small integer, a truth value or a length.
mod tag {
    pub const SMALL: u64 = 0;
    pub const INT: u64 = 1;
    pub const NIL: u64 = 2;
    pub const BOOL: u64 = 3;
    pub const TEXT: u64 = 4;
    pub const KEYWORD: u64 = 5;
    pub const OTHER: u64 = 6;
    pub const LIST: u64 = 7;
    pub const SET: u64 = 8;
    pub const MAP: u64 = 9;
}

/// Appends a value.
pub(super) fn put(out: &mut Vec<u8>, value: &Edn) {
    let head = |out: &mut Vec<u8>, tag: u64, rest: usize| put_number(out, (rest as u64) << TAG_BITS | tag);
    let text = |out: &mut Vec<u8>, tag: u64, text: &str| {
        head(out, tag, text.len());
        out.extend_from_slice(text.as_bytes());
    };
    match value {
        Edn::Int(number @ 0..=0xffff_ffff) => head(out, tag::SMALL, *number as usize),
        Edn::Int(number) => {
            head(out, tag::INT, 0);
            put_signed(out, *number);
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
                    _ => put(out, item),
                }
            }
        }
        Edn::Map(pairs) => {
            head(out, tag::MAP, pairs.len());
            pairs
                .iter()
                .flat_map(|(key, value)| [key, value])
                .for_each(|item| put(out, item));
        }
    }
}

/// Reads a value that [`put`] wrote.
#[inline]
pub(super) fn take(cursor: &mut Cursor<'_>) -> Edn {
    let head = cursor.number();
    match (head & ((1 << TAG_BITS) - 1), head >> TAG_BITS) {
        (tag::SMALL, number) => Edn::Int(number as i64),
        (tag, rest) => take_other(cursor, tag, rest),
    }
}

fn take_other(cursor: &mut Cursor<'_>, tag: u64, rest: u64) -> Edn {
    let mut text = || str::from_utf8(cursor.take(rest)).expect("it was a string").to_owned();
    match tag {
        tag::TEXT => Edn::Text(text()),
        tag::KEYWORD => Edn::Keyword(text()),
        tag::OTHER => Edn::Other(text()),
        tag::INT => Edn::Int(cursor.signed()),
        tag::BOOL => Edn::Bool(rest == 1),
        tag::LIST => Edn::List((0..rest).map(|_| take(cursor)).collect()),
        tag::SET => Edn::Set((0..rest).map(|_| take(cursor)).collect()),
        tag::MAP => Edn::Map((0..rest).map(|_| (take(cursor), take(cursor))).collect()),
        _ => Edn::Nil,
    }
}
