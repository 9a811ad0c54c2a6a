//! A string type for searches, which compare, copy and extend strings all the time.
//!
//! A step on a string is little more than that, so a short string is handled as three machine words. The small strings
//! of libraries are compared and extended as slices of bytes.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// A string. A short one is stored inline, a long one is shared until it is extended.
///
/// ```
/// use tribunal_checker::spec::Text;
///
/// let mut text = Text::from("x");
/// text.push(&"y".into());
/// assert_eq!(text.as_str(), "xy");
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Text(Repr);

/// The storage of the string, which depends on nothing but its length.
#[derive(Clone, PartialEq, Eq)]
enum Repr {
    Inline(InlineString),
    Shared(Arc<String>),
}

/// Maximum length of an inline string, in bytes. Together with the length, which takes four more, they fill three
/// words.
const SHORT_MAX: usize = 20;

/// A short string. The bytes after its end are zero, so that two strings can be compared and copied as a whole.
///
/// A processor stalls when it reads more bytes at once than were written at once just before. So the part that most
/// strings fit into is read and written in whole words.
#[derive(Clone, Copy, Eq)]
#[repr(C, align(8))]
struct InlineString {
    bytes: [u8; SHORT_MAX],
    length: InlineLength,
}

/// A length up to [`SHORT_MAX`]. The compiler knows that no other value occurs, and uses the others to encode the
/// variant of [`Repr`] and `Option`, which take no room then.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
#[rustfmt::skip]
enum InlineLength { L0, L1, L2, L3, L4, L5, L6, L7, L8, L9, L10, L11, L12, L13, L14, L15, L16, L17, L18, L19, L20 }

impl InlineLength {
    #[rustfmt::skip]
    const ALL: [Self; SHORT_MAX + 1] = {
        use InlineLength::*;
        [L0, L1, L2, L3, L4, L5, L6, L7, L8, L9, L10, L11, L12, L13, L14, L15, L16, L17, L18, L19, L20]
    };
}

impl InlineString {
    const EMPTY: Self = Self {
        bytes: [0; SHORT_MAX],
        length: InlineLength::L0,
    };

    fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length as usize]
    }

    /// Returns the first 16 bytes as a little-endian number.
    fn prefix_as_u128(&self) -> u128 {
        let (first, _) = self.bytes.split_first_chunk().expect("there are more bytes");
        u128::from_le_bytes(*first)
    }

    /// Appends another string, if there is room for it.
    #[inline]
    fn try_append(&mut self, more: &Self) -> bool {
        let begin = self.length as usize;
        let end = begin + more.length as usize;
        let Some(length) = InlineLength::ALL.get(end) else {
            return false;
        };
        if end <= size_of::<u128>() {
            let behind = more.prefix_as_u128().checked_shl(8 * begin as u32).unwrap_or(0);
            let (first, _) = self.bytes.split_first_chunk_mut().expect("there are more bytes");
            *first = (u128::from_le_bytes(*first) | behind).to_le_bytes();
        } else {
            self.bytes[begin..end].copy_from_slice(more.bytes());
        }
        self.length = *length;
        true
    }
}

impl PartialEq for InlineString {
    fn eq(&self, other: &Self) -> bool {
        self.length == other.length
            && self.prefix_as_u128() == other.prefix_as_u128()
            && (self.length as usize <= size_of::<u128>() || self.bytes == other.bytes)
    }
}

impl Text {
    /// Returns the string as a `&str`.
    pub fn as_str(&self) -> &str {
        match &self.0 {
            Repr::Inline(text) => str::from_utf8(text.bytes()).expect("it is made of whole strings"),
            Repr::Shared(text) => text,
        }
    }

    /// Appends another string.
    #[inline]
    pub fn push(&mut self, more: &Self) {
        if let (Repr::Inline(text), Repr::Inline(more)) = (&mut self.0, &more.0) {
            if text.try_append(more) {
                return;
            }
        } else if let Repr::Shared(text) = &mut self.0
            && let Some(text) = Arc::get_mut(text)
        {
            text.push_str(more.as_str());
            return;
        }
        *self = [self.as_str(), more.as_str()].concat().into();
    }
}

impl Default for Text {
    fn default() -> Self {
        Self(Repr::Inline(InlineString::EMPTY))
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        let Some(length) = InlineLength::ALL.get(text.len()) else {
            return Self(Repr::Shared(Arc::new(text.to_owned())));
        };
        let mut short = InlineString::EMPTY;
        short.bytes[..text.len()].copy_from_slice(text.as_bytes());
        short.length = *length;
        Self(Repr::Inline(short))
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        match text.len() {
            0..=SHORT_MAX => text.as_str().into(),
            _ => Self(Repr::Shared(Arc::new(text))),
        }
    }
}

impl Hash for Text {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match &self.0 {
            Repr::Inline(text) => text.bytes().hash(state),
            Repr::Shared(text) => text.as_bytes().hash(state),
        }
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.as_str().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_equals_its_concatenated_parts_at_any_length() {
        assert_eq!(size_of::<Option<Text>>(), 24);
        for begin in 0..50 {
            for added in 0..50 {
                let begin = "ä".repeat(begin);
                let added = "xy".repeat(added);
                let whole = [begin.as_str(), &added].concat();
                let mut text = Text::from(begin.as_str());
                let before = text.clone();
                text.push(&added.clone().into());
                assert_eq!(text.as_str(), whole);
                assert_eq!(text, Text::from(whole.as_str()));
                assert_eq!(text, Text::from(whole));
                assert_eq!(before.as_str(), begin);
                assert_eq!(text == before, added.is_empty());
            }
        }
    }
}
