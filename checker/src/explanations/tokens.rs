//! Splits strings into the tokens that were written and appended.
//!
//! The general search decides histories of strings, but cannot shrink or explain them: an append does not name the
//! string that it leaves. Minimising and explaining both work on these tokens instead.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use itertools::Itertools;
use tribunal_history::Value;

use crate::spec::erased::{Entry, Op, Ret};
use crate::spec::{Class, Erased, Spec};

/// The tokens that strings can consist of, with the operations that write or append them.
pub(crate) struct StringTokens<'a>(BTreeMap<String, TokenWriters<'a>>);

/// An operation that replaces the string by a token, and one that appends the token.
#[derive(Default)]
struct TokenWriters<'a> {
    writes: Option<&'a Op>,
    adds: Option<&'a Op>,
}

impl<'a> StringTokens<'a> {
    /// Returns none if one token is a prefix of another, or if any operation is neither a read nor a change of a
    /// string.
    pub(crate) fn from_entries(entries: impl IntoIterator<Item = &'a Entry>) -> Option<Self> {
        let mut tokens: BTreeMap<String, TokenWriters<'a>> = BTreeMap::new();
        for entry in entries {
            let class = entry.class();
            // No operation wrote the initial string, so it would look like a part that no client added.
            let has_initial_text = tokens.is_empty()
                && Erased::initial(&entry.op)
                    .value()
                    .as_text()
                    .is_some_and(|text| !text.is_empty());
            if has_initial_text || !is_string_operation(&class) || writes_empty_string(&entry.op, &class) {
                return None;
            }
            let Some(token) = class.clone().into_written_string() else {
                continue;
            };
            let makers = tokens.entry(token).or_default();
            match class {
                Class::Write(_) => makers.writes = Some(&entry.op),
                _ => makers.adds = Some(&entry.op),
            }
        }
        // The tokens that begin with a given one follow it directly.
        let is_ambiguous = tokens.keys().tuple_windows().any(|(one, next)| next.starts_with(one));
        (!is_ambiguous).then_some(Self(tokens))
    }

    /// Returns the tokens that are never written, only appended: the string that they are appended to stays.
    pub(crate) fn append_only_tokens(&self) -> Vec<String> {
        let added = self.0.iter().filter(|(_, makers)| makers.writes.is_none());
        added.map(|(token, _)| token.clone()).collect()
    }

    /// Splits a string into its tokens, in order, and the rest that is not a token.
    pub(crate) fn split<'t>(&self, text: &'t str) -> (Vec<&'t str>, &'t str) {
        let mut tokens = Vec::new();
        let mut rest = text;
        while let Some((token, _)) = self.first_token(rest, tokens.is_empty()) {
            let (token, behind) = rest.split_at(token.len());
            tokens.push(token);
            rest = behind;
        }
        (tokens, rest)
    }

    /// Returns the first token of a string and the operation that puts it there. A written token can only be at the
    /// beginning.
    fn first_token(&self, text: &str, is_begin: bool) -> Option<(&str, &'a Op)> {
        // No token is a prefix of another, so only the last one that is not greater than the string can begin it.
        let mut before = self.0.range::<str, _>((Bound::Unbounded, Bound::Included(text)));
        let (token, makers) = before.next_back().filter(|(token, _)| text.starts_with(*token))?;
        let writes = makers.writes.filter(|_| is_begin);
        Some((token, writes.or(makers.adds)?))
    }

    /// Returns the entries without these tokens. A read that does not consist of tokens is dropped as well.
    pub(crate) fn entries_without_tokens(&self, entries: &[Entry], dropped: &BTreeSet<&str>) -> Vec<Entry> {
        let left = entries.iter().filter_map(|entry| match entry.class() {
            Class::Grow(Value::Text(token)) if dropped.contains(token.as_str()) => None,
            Class::Read(Some(Value::Text(text))) => {
                let ret = self.read_without_tokens(&entry.op, &text, dropped)?;
                Some(entry.with_operation((entry.op.clone(), Some(ret))))
            }
            _ => Some(entry.clone()),
        });
        left.collect()
    }

    /// Returns what `read` returns for this string without the dropped tokens; none if it does not consist of tokens.
    fn read_without_tokens(&self, read: &Op, text: &str, dropped: &BTreeSet<&str>) -> Option<Ret> {
        let mut state = Erased::initial(read);
        let mut rest = text;
        while !rest.is_empty() {
            let (token, op) = self.first_token(rest, rest.len() == text.len())?;
            if !dropped.contains(token) {
                state.invoke(op);
            }
            rest = &rest[token.len()..];
        }
        Some(state.invoke(read))
    }
}

/// Returns whether the operation writes an empty string that differs from an absent one. It would remain after all
/// tokens appended to it are dropped.
fn writes_empty_string(op: &Op, class: &Class) -> bool {
    let is_empty = |value: &Value| value.as_text().is_none_or(str::is_empty);
    if !matches!(class, Class::Write(value) if is_empty(value)) {
        return false;
    }
    let mut state = Erased::initial(op);
    state.invoke(op);
    state != Erased::initial(op)
}

/// Returns whether the operation is a read or a change of a string.
pub(crate) fn is_string_operation(class: &Class) -> bool {
    match class {
        Class::Read(Some(value)) | Class::Write(value) => matches!(value, Value::Text(_) | Value::Null),
        Class::Grow(value) => matches!(value, Value::Text(_)),
        Class::Read(None) | Class::Differs(_) | Class::Update { .. } | Class::Opaque => false,
    }
}
