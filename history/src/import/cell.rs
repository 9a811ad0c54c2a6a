//! Values that were printed as text, as in the cells of a table.
//!
//! A list may be in the syntax of JSON, EDN, Python, Go, Java or Rust. Its elements are read like cells, since a table
//! cannot tell the string `1` from the number.

use super::edn::{DEPTH_MAX, Edn, Position, Reader};
use super::outcome::{is_placeholder, may_be_not_found_phrase};

/// The characters between the elements of a list without brackets, in the order in which they are looked for.
const SEPARATORS: [char; 4] = [';', '|', ',', ' '];

/// Reads a cell. A number must be in its usual form, so that `007` is not `7`.
pub(super) fn parse_cell(text: &str) -> Edn {
    let is_collection = text.starts_with(['[', '{', '(']) || text.starts_with("map[") || text == "set()";
    let is_word = || is_placeholder(text) || text.starts_with('(') && may_be_not_found_phrase(text);
    let collection = (is_collection && !is_word()).then(|| parse_collection(text));
    collection.flatten().unwrap_or_else(|| parse_word(text))
}

/// Returns the number in a text such as `7.0`, which a data frame writes in a column of integers that has gaps.
pub(super) fn parse_padded_integer(text: &str) -> Option<i64> {
    parse_integer(text.strip_suffix(".0")?)
}

/// Returns the value that a string spells, such as `7`, `b'a'`, `Some(7)` or `[a b]`. Other values stay as they are.
pub(super) fn parse_printed(value: Edn) -> Edn {
    match value {
        Edn::Text(text) if text.ends_with(['\'', '"', ')']) => {
            with_numbers(parse_whole(&text).unwrap_or_else(|| parse_cell(&text)))
        }
        Edn::Text(text) if !text.is_empty() => parse_cell(&text),
        Edn::List(items) => Edn::List(items.into_iter().map(parse_printed).collect()),
        other => other,
    }
}

/// Returns true if a text may be a list without brackets.
pub(super) fn has_separator(text: &str) -> bool {
    text.contains(SEPARATORS)
}

/// Returns the list that a value stands for, which may be a single element, or several without brackets.
pub(super) fn parse_list(value: Edn) -> Edn {
    match parse_printed(value) {
        Edn::Nil => Edn::List(Vec::new()),
        Edn::Text(text) => {
            let separator = SEPARATORS.into_iter().find(|one| text.contains(*one));
            let items = text.split(separator.unwrap_or(' ')).map(str::trim);
            Edn::List(items.filter(|item| !item.is_empty()).map(parse_word).collect())
        }
        list @ (Edn::List(_) | Edn::Set(_)) => list,
        element => Edn::List(vec![element]),
    }
}

fn parse_word(text: &str) -> Edn {
    match text {
        "" | "nil" | "null" | "NULL" | "None" => Edn::Nil,
        "true" | "TRUE" | "True" => Edn::Bool(true),
        "false" | "FALSE" | "False" => Edn::Bool(false),
        _ => parse_integer(text).map_or_else(|| Edn::Text(text.to_owned()), Edn::Int),
    }
}

fn parse_integer(text: &str) -> Option<i64> {
    text.parse().ok().filter(|number: &i64| number.to_string() == text)
}

fn parse_collection(text: &str) -> Option<Edn> {
    let mut bytes = text.as_bytes();
    let has_keyword = || ["[:", "{:", "(:", " :"].iter().any(|start| text.contains(start));
    let form = if serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok() {
        Reader::json(&mut bytes).next_form()
    } else if has_keyword() && !text.contains('\'') {
        Reader::at(&mut bytes, Position::FIRST).next_form()
    } else {
        return parse_whole(text).map(with_numbers);
    };
    form.ok()?.filter(|_| bytes.trim_ascii().is_empty()).map(with_numbers)
}

/// Replaces the strings that spell integers.
fn with_numbers(value: Edn) -> Edn {
    match value {
        Edn::Text(text) => parse_integer(&text).map_or(Edn::Text(text), Edn::Int),
        Edn::List(items) => Edn::List(items.into_iter().map(with_numbers).collect()),
        Edn::Set(items) => {
            let mut items: Vec<Edn> = items.into_iter().map(with_numbers).collect();
            items.sort_unstable();
            Edn::Set(items)
        }
        other => other,
    }
}

/// Reads a value as a programming language prints it; `None` unless the whole text is one.
fn parse_whole(text: &str) -> Option<Edn> {
    let mut printed = Printed {
        rest: text,
        has_commas: text.contains(','),
    };
    printed.value(0, false).filter(|_| printed.rest.trim().is_empty())
}

struct Printed<'a> {
    rest: &'a str,
    /// False if spaces separate the elements, as in Go.
    has_commas: bool,
}

impl Printed<'_> {
    /// Reads the next value. If `may_be_name`, a colon ends it.
    fn value(&mut self, depth: usize, may_be_name: bool) -> Option<Edn> {
        let text = self.rest.trim_start();
        let is_end = |char: char| match char {
            ':' | '=' => may_be_name,
            ' ' => !self.has_commas,
            _ => "[](){},'\"".contains(char),
        };
        let (word, rest) = text.split_at(text.find(is_end).unwrap_or(text.len()));
        let mut chars = rest.chars();
        let next = chars.next();
        self.rest = chars.as_str();

        match (word, next) {
            _ if depth > DEPTH_MAX => None,
            ("" | "b" | "u", Some(quote @ ('\'' | '"'))) => self.string(quote),
            ("", Some('[')) => self.collection(depth, ']', false),
            ("", Some('(')) => self.collection(depth, ')', false),
            ("", Some('{')) => self.collection(depth, '}', true),
            ("map", Some('[')) => self.collection(depth, ']', true),
            ("", _) => None,
            // A wrapper such as `Some(7)`, `np.int64(7)` or `set()`.
            (_, Some('(')) => match self.collection(depth, ')', false)? {
                Edn::List(mut items) if items.len() == 1 => items.pop(),
                list => Some(list),
            },
            _ => {
                self.rest = rest;
                Some(match word.trim_end() {
                    "<nil>" => Edn::Nil,
                    word => parse_padded_integer(word).map_or_else(|| parse_word(word), Edn::Int),
                })
            }
        }
    }

    fn string(&mut self, quote: char) -> Option<Edn> {
        let mut text = String::new();
        let mut chars = self.rest.chars();
        loop {
            match chars.next()? {
                '\\' => text.push(match chars.next()? {
                    'n' => '\n',
                    't' => '\t',
                    other => other,
                }),
                char if char == quote => break,
                char => text.push(char),
            }
        }
        self.rest = chars.as_str();
        Some(Edn::Text(text))
    }

    fn collection(&mut self, depth: usize, close: char, may_be_map: bool) -> Option<Edn> {
        let mut items = Vec::new();
        let mut pairs = Vec::new();
        loop {
            self.rest = self.rest.trim_start_matches([' ', ',']);
            if let Some(rest) = self.rest.strip_prefix(close) {
                self.rest = rest;
                break;
            }
            let item = self.value(depth + 1, may_be_map)?;
            match self.rest.strip_prefix([':', '=']).filter(|_| may_be_map) {
                Some(rest) => {
                    self.rest = rest;
                    pairs.push((item, self.value(depth + 1, false)?));
                }
                None => items.push(item),
            }
        }

        match (items.is_empty(), pairs.is_empty()) {
            (true, _) if may_be_map => Some(Edn::Map(pairs)),
            // Python's sets have commas unless they have one element. Go's structs have none.
            (_, true) if may_be_map && (self.has_commas || items.len() == 1) => Some(Edn::Set(items)),
            (_, true) => Some(Edn::List(items)),
            (_, false) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_lists_in_the_syntax_of_any_language() {
        for (text, expected) in [
            (
                r#"[["r", "x", null], ["w", "x", "1"]]"#,
                r#"[["r" "x" nil] ["w" "x" 1]]"#,
            ),
            ("[('r', 'x', None), ('w', 'x', 1)]", r#"[["r" "x" nil] ["w" "x" 1]]"#),
            ("[[r x <nil>] [w x 1]]", r#"[["r" "x" nil] ["w" "x" 1]]"#),
            ("[{r x <nil>} {w x 1}]", r#"[["r" "x" nil] ["w" "x" 1]]"#),
            ("[[:r :x nil] [:w :x 1]]", "[[:r :x nil] [:w :x 1]]"),
            ("[a b, c]", r#"["a b" "c"]"#),
            (r#"[b'a', "it's", 'c, \'d']"#, r#"["a" "it's" "c, 'd"]"#),
            ("{'b', 'a'}", r#"#{"a" "b"}"#),
            ("set()", "[]"),
            ("[np.int64(1), Some(2), None]", "[1 2 nil]"),
            ("{'a': 1, 'b': [2]}", r#"{"a" 1, "b" [2]}"#),
            ("map[a:1 b:2]", r#"{"a" 1, "b" 2}"#),
            ("[a] b", r#""[a] b""#),
            ("[a", r#""[a""#),
            ("007", r#""007""#),
        ] {
            assert_eq!(parse_cell(text).to_string(), expected, "{text}");
        }
        assert!(matches!(parse_cell(&"(".repeat(100_000)), Edn::Text(_)));
    }
}
