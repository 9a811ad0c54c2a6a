//! The words that a check leaves for the report.

use serde::{Deserialize, Serialize};
use tribunal_history::Text;

/// A part of a sentence. Code that decides can write and combine notes, but only the output layer reads them, so no
/// rewording can change a verdict.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Note(Text);

impl Note {
    /// Returns this note followed by another.
    #[must_use]
    pub fn then(&self, more: impl Into<Self>) -> Self {
        Self(self.0.clone() + more.into().0)
    }

    /// Returns the text. `tests/tidy.rs` allows this only in the output layer.
    pub(crate) fn as_text_to_render(&self) -> &Text {
        &self.0
    }
}

impl From<Text> for Note {
    fn from(text: Text) -> Self {
        Self(text)
    }
}

impl From<String> for Note {
    fn from(words: String) -> Self {
        Self(words.into())
    }
}

impl From<&str> for Note {
    fn from(words: &str) -> Self {
        Self(words.into())
    }
}

impl From<&String> for Note {
    fn from(words: &String) -> Self {
        Self(words.as_str().into())
    }
}

impl From<&Self> for Note {
    fn from(note: &Self) -> Self {
        note.clone()
    }
}
