//! Text that knows which of its parts are clients, nodes and data.
//!
//! A value can look like anything: `n1`, `client 3`, or the end of a sentence. So nothing may search a finished sentence.
//! [`text!`](crate::text!) records the type of each argument instead, and [`Text::renamed`] writes the parts again.

use std::cmp::Ordering;
use std::fmt::{self, Display};
use std::ops::{Add, AddAssign, Range};

use serde::{Deserialize, Serialize};

use super::shorten::{shorten, shorten_value};
use crate::{NodeId, ProcessId, Value};

/// Like `format!`, but returns a [`Text`], in which clients, nodes and values keep their types. Shortens long values.
#[doc(hidden)]
#[macro_export]
macro_rules! text {
    ($format:literal $(, $argument:expr)* $(,)?) => {{
        #[allow(unused_imports, reason = "a text may have only typed arguments")]
        use $crate::text::PlainArgument as _;
        $crate::Text::concat($crate::text::split_format!(
            ($crate::text::Argument), ($crate::Text::full_stop()), $format $(, $argument)*
        ))
    }};
}

/// Like `format!`, but shortens long values.
#[doc(hidden)]
#[macro_export]
macro_rules! format_short {
    ($($input:tt)*) => {
        ::std::string::String::from($crate::text!($($input)*))
    };
}

/// A text for people, which is stored as a string. It has no methods for searching, since its wording can change.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Text {
    rendered: String,
    /// In order, and without overlaps. The rest is Tribunal's own wording.
    parts: Vec<(Range<usize>, Part)>,
}

/// The type of a part of a [`Text`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The number of a client.
    Client(ProcessId),
    /// The name of a node.
    Node(NodeId),
    /// A key, a value, or words of a program.
    Data,
    /// The label of an operation, with a backtick at each end.
    Label,
    /// The flag that sets this field of the checker's options.
    Limit(&'static str),
    /// The end of a sentence.
    FullStop,
}

#[doc(hidden)]
impl Text {
    /// Returns a text that is a single part.
    pub fn of_part(part: Part, rendered: String) -> Self {
        let parts = vec![(0..rendered.len(), part)];
        Self { rendered, parts }
    }

    /// Returns a key or a value that is not a [`Value`], shortened like one.
    pub fn data(data: impl Display) -> Self {
        Self::of_part(Part::Data, shorten(data.to_string()))
    }

    /// Returns words of a program.
    pub fn quote(words: impl Into<String>) -> Self {
        Self::of_part(Part::Data, words.into())
    }

    /// Returns the label of an operation, which a page shows as code.
    pub fn label(label: &str) -> Self {
        Self::of_part(Part::Label, format!("`{label}`"))
    }

    /// Returns the end of a sentence.
    pub fn full_stop() -> Self {
        Self::of_part(Part::FullStop, ".".to_owned())
    }

    /// Returns true if it has no typed parts, like a text from a file or from a user's code.
    pub(crate) fn is_plain(&self) -> bool {
        self.parts.is_empty()
    }

    /// Returns the items without anything between them.
    pub fn concat(items: impl IntoIterator<Item: ToText>) -> Self {
        Self::join(items, "")
    }

    /// Returns the items with a separator between them.
    pub fn join(items: impl IntoIterator<Item: ToText>, separator: &str) -> Self {
        let mut joined = Self::default();
        for (index, item) in items.into_iter().enumerate() {
            if index > 0 {
                joined.rendered += separator;
            }
            joined += item;
        }
        joined
    }

    /// Joins items as in a sentence: `a`, `a and b`, `a, b and c`.
    pub fn listed(items: impl IntoIterator<Item: ToText>) -> Self {
        let items = Vec::from_iter(items.into_iter().map(|item| item.to_text()));
        match &items[..] {
            [others @ .., last] if !others.is_empty() => Self::join(others, ", ") + " and " + last,
            _ => Self::concat(&items),
        }
    }

    /// Returns the text as the beginning of a sentence. A name or a value stays as it is.
    #[must_use]
    pub fn capitalized(mut self) -> Self {
        let starts_with_words = self.parts.first().is_none_or(|(range, _)| range.start > 0);
        if let Some(first) = self.rendered.get_mut(..1).filter(|_| starts_with_words) {
            first.make_ascii_uppercase();
        }
        self
    }

    /// Returns the text in which each part is written as `name` says, or as before if that returns `None`.
    #[must_use]
    pub fn renamed(&self, mut name: impl FnMut(Part) -> Option<String>) -> Self {
        Self::concat(self.segments().map(|(part, rendered)| match part {
            Some(part) => Self::of_part(part, name(part).unwrap_or_else(|| rendered.to_owned())),
            None => rendered.into(),
        }))
    }

    /// Returns the text with `new` in place of each mention of the value `old`.
    #[must_use]
    pub fn with_value_replaced(&self, old: &Value, new: &Value) -> Self {
        let old = shorten_value(old);
        Self::concat(self.segments().map(|(part, rendered)| match part {
            Some(Part::Data) if rendered == old => new.to_text(),
            Some(part) => Self::of_part(part, rendered.to_owned()),
            None => rendered.into(),
        }))
    }

    /// Returns the text in which each client has the number that `number` returns for it, if any.
    #[must_use]
    pub fn with_client_numbers(&self, number: impl Fn(ProcessId) -> Option<ProcessId>) -> Self {
        self.renamed(|part| match part {
            Part::Client(client) => number(client).map(|number| number.to_string()),
            _ => None,
        })
    }

    /// Returns the text with each node's other name at its first mention. `names` has those of n1, n2 and so on.
    #[must_use]
    pub fn with_node_names(&self, names: &[String]) -> Self {
        let mut named = Vec::new();
        self.renamed(|part| {
            let Part::Node(node) = part else { return None };
            let name = names.get(usize::from(node.0).checked_sub(1)?)?;
            let is_first = !named.contains(&node);
            named.push(node);
            (is_first && *name != node.to_string()).then(|| format!("{node} ({name})"))
        })
    }

    /// Returns the first sentence, without its full stop. Data does not end a sentence.
    pub fn first_sentence(&self) -> &str {
        let stop = self.parts.iter().find(|(_, part)| *part == Part::FullStop);
        &self.rendered[..stop.map_or(self.rendered.len(), |(range, _)| range.start)]
    }

    /// Splits the text at the labels of operations. Every second item is a label, without its backticks.
    pub fn split_at_labels(&self) -> Vec<&str> {
        let mut items = Vec::new();
        let mut start = 0;
        for (label, _) in self.parts.iter().filter(|(_, part)| *part == Part::Label) {
            items.push(&self.rendered[start..label.start]);
            items.push(&self.rendered[label.start + 1..label.end - 1]);
            start = label.end;
        }
        items.push(&self.rendered[start..]);
        items
    }

    /// Returns the parts, and the wording around them.
    fn segments(&self) -> impl Iterator<Item = (Option<Part>, &str)> {
        let mut segments = Vec::new();
        let mut start = 0;
        for (range, part) in &self.parts {
            segments.push((None, &self.rendered[start..range.start]));
            segments.push((Some(*part), &self.rendered[range.clone()]));
            start = range.end;
        }
        segments.push((None, &self.rendered[start..]));
        segments.into_iter()
    }
}

impl Text {
    /// Returns the text as people read it.
    pub fn as_str(&self) -> &str {
        &self.rendered
    }

    /// Returns true if it says nothing.
    pub fn is_empty(&self) -> bool {
        self.rendered.is_empty()
    }
}

/// Something that has a type in a [`Text`], or is plain wording.
pub trait ToText {
    /// Returns the text for it.
    fn to_text(&self) -> Text;
}

impl ToText for Text {
    fn to_text(&self) -> Text {
        self.clone()
    }
}

impl ToText for str {
    fn to_text(&self) -> Text {
        self.into()
    }
}

impl ToText for String {
    fn to_text(&self) -> Text {
        self.as_str().into()
    }
}

impl ToText for ProcessId {
    fn to_text(&self) -> Text {
        Text::of_part(Part::Client(*self), self.to_string())
    }
}

impl ToText for NodeId {
    fn to_text(&self) -> Text {
        Text::of_part(Part::Node(*self), self.to_string())
    }
}

impl ToText for Value {
    fn to_text(&self) -> Text {
        Text::of_part(Part::Data, shorten_value(self))
    }
}

impl<T: ToText + ?Sized> ToText for &T {
    fn to_text(&self) -> Text {
        T::to_text(self)
    }
}

/// An argument of [`text!`](crate::text!). Its own method applies if it has a type, and otherwise that of
/// [`PlainArgument`].
#[derive(Debug)]
pub struct Argument<'a, T: ?Sized>(pub &'a T);

impl<T: ToText + ?Sized> Argument<'_, T> {
    /// Returns the typed text.
    pub fn to_text(&self) -> Text {
        self.0.to_text()
    }
}

/// An argument that is only displayed, such as a count.
pub trait PlainArgument {
    /// Returns it as wording.
    fn to_text(&self) -> Text;
}

impl<T: Display + ?Sized> PlainArgument for Argument<'_, T> {
    fn to_text(&self) -> Text {
        self.0.to_string().into()
    }
}

impl<T: ToText> AddAssign<T> for Text {
    fn add_assign(&mut self, more: T) {
        let more = more.to_text();
        let offset = self.rendered.len();
        let moved = |(range, part): (Range<usize>, Part)| (range.start + offset..range.end + offset, part);
        self.parts.extend(more.parts.into_iter().map(moved));
        self.rendered += &more.rendered;
    }
}

impl<T: ToText> Add<T> for Text {
    type Output = Self;

    fn add(mut self, more: T) -> Self {
        self += more;
        self
    }
}

impl From<String> for Text {
    fn from(rendered: String) -> Self {
        let parts = Vec::new();
        Self { rendered, parts }
    }
}

impl From<&str> for Text {
    fn from(words: &str) -> Self {
        words.to_owned().into()
    }
}

impl From<&String> for Text {
    fn from(words: &String) -> Self {
        words.clone().into()
    }
}

impl From<Text> for String {
    fn from(text: Text) -> Self {
        text.rendered
    }
}

impl AsRef<str> for Text {
    fn as_ref(&self) -> &str {
        &self.rendered
    }
}

/// Texts are equal if they read the same, so that a stored text equals its original.
impl<T: AsRef<str> + ?Sized> PartialEq<T> for Text {
    fn eq(&self, other: &T) -> bool {
        self.rendered == other.as_ref()
    }
}

impl Eq for Text {}

impl Ord for Text {
    fn cmp(&self, other: &Self) -> Ordering {
        self.rendered.cmp(&other.rendered)
    }
}

impl PartialOrd for Text {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(&self.rendered, f)
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.rendered, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn macro_formats_like_format() {
        let seconds = 1.5;
        let word = "a";
        assert_eq!(
            text!(
                "{{{word}}} \u{2192} \"{word:?}\"\\{} at \
                 {seconds:.2}{:>3}",
                1 + 2,
                word
            ),
            "{a} → \"\"a\"\"\\3 at 1.50  a"
        );
    }

    #[test]
    fn renaming_leaves_data_that_looks_like_a_name() {
        let value = &Value::from("client 3 on n1");
        let node = NodeId(1);
        let who = text!("client {} on {node}", ProcessId(3));
        let sentence = text!("{} was read by {who}, and {node} has {value}", value);

        let renamed = sentence.with_client_numbers(|client| Some(ProcessId(client.0 + 7)));
        let names = ["db".to_owned()];
        assert_eq!(
            renamed.with_node_names(&names).with_node_names(&names).capitalized(),
            "client 3 on n1 was read by client 10 on n1 (db), and n1 has client 3 on n1"
        );
        assert_eq!(who.capitalized(), "Client 3 on n1");
    }

    #[test]
    fn data_neither_ends_a_sentence_nor_starts_a_label() {
        let value = Value::from("`a`. b.");
        let sentence = text!("{} read {value} at 1.5 s. That is wrong.", Text::label("get `x"));
        assert_eq!(sentence.first_sentence(), "`get `x` read `a`. b. at 1.5 s");
        assert_eq!(text!("{}.{value}", "No. 1").first_sentence(), "No. 1");
        assert_eq!(
            sentence.split_at_labels(),
            ["", "get `x", " read `a`. b. at 1.5 s. That is wrong."]
        );
    }
}
