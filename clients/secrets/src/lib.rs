//! Keeps passwords and keys out of the text that Tribunal stores and prints.
//!
//! Code that reads a secret *marks* it. Code that takes in a program's text, to quote it or to store it, *hides* the marked
//! secrets in it, before it shortens or escapes anything. Reports never see a secret, so they remove nothing.
//!
//! Rules, probes and parsers see the original text, so a secret changes no verdict. For the same reason, programs write
//! their logs and data directly, and [`hide_in_files`] cleans those files once nothing reads them any more.
//!
//! The marks belong to the process, like the environment that every program inherits.
//!
//! Left out: a secret that a program has transformed in another way, for example into a hash or a ZIP file.
#![doc(hidden)]

mod copies;
mod files;
mod labels;
mod search;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

pub use self::copies::{hide_in_configuration, hide_in_source};
pub use self::files::hide_in_files;
pub use self::labels::is_secret_option;
use self::search::{Reach, SecretSet};

/// The text that takes the place of a secret.
pub const HIDDEN: &str = "...";

static MARKED: RwLock<Option<Arc<SecretSet>>> = RwLock::new(None);

/// Spares a process without secrets the lock.
static HAS_MARKS: AtomicBool = AtomicBool::new(false);

/// A text that may be a password or a key, and so cannot be printed or serialized.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps a text that may have a secret in it, such as a URL.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Wraps a password or a key, and hides it from now on.
    pub fn marked(text: impl Into<String>) -> Self {
        let text = text.into();
        mark(&text);
        Self(text)
    }

    /// Returns the secret, to authenticate with it.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// Hides this password or key from now on.
pub fn mark(secret: &str) {
    add_marks(secret.lines().map(|line| (line.to_owned(), Reach::of(line))).collect());
}

/// Marks what a command or a configuration labels as secret, as in `--password X` or `postgres://app:X@host`.
pub fn mark_labeled(text: &str) {
    add_marks(labels::secrets_in_text(text));
}

/// Marks the value of a variable or a header if its name calls it secret, and otherwise what the value itself labels so.
pub fn mark_setting(name: &str, value: &str) {
    add_marks(labels::secrets_in_setting(name, value));
}

fn add_marks(mut secrets: Vec<(String, Reach)>) {
    secrets.retain(|(text, _)| !text.trim().is_empty() && text != HIDDEN);
    if secrets.is_empty() {
        return;
    }

    let mut marked = MARKED.write().unwrap_or_else(PoisonError::into_inner);
    let set = Arc::make_mut(marked.get_or_insert_default());
    for (text, reach) in secrets {
        set.insert(&text, reach);
        for form in search::base64_forms(&text).filter(|_| reach > Reach::AfterLabel) {
            set.insert(&form, Reach::Anywhere);
        }
    }
    HAS_MARKS.store(true, Ordering::Release);
}

/// Returns true once any secret has been marked.
pub fn has_marks() -> bool {
    HAS_MARKS.load(Ordering::Acquire)
}

fn marked() -> Option<Arc<SecretSet>> {
    has_marks().then(|| MARKED.read().unwrap_or_else(PoisonError::into_inner).clone())?
}

/// Returns a program's text without the marked secrets, and without the password of any connection string.
pub fn hide(text: &str) -> Cow<'_, str> {
    hide_ranges(text, false)
}

/// Like [`hide`], for a text whose end was cut off, possibly within a secret.
pub fn hide_truncated(text: &str) -> Cow<'_, str> {
    hide_ranges(text, true)
}

fn hide_ranges(text: &str, is_truncated: bool) -> Cow<'_, str> {
    let mut ranges = labels::connection_passwords(text);
    if let Some(set) = marked() {
        ranges.extend(set.find(text.as_bytes(), Reach::AfterLabel));
        ranges.extend(is_truncated.then(|| set.find_cut_off(text)).flatten());
    }
    search::replace(text, ranges)
}

/// Like [`hide`], in place.
pub fn hide_in_place(text: &mut String) {
    if let Cow::Owned(hidden) = hide(text) {
        *text = hidden;
    }
}

/// Returns data that checks compare or interpret, without the secrets that cannot be ordinary data. Numbers and short words
/// stay, so texts that were equal are still equal, and different ones still differ.
pub fn hide_in_data(text: &str) -> Cow<'_, str> {
    let ranges = marked().map(|set| set.find(text.as_bytes(), Reach::Anywhere));
    search::replace(text, ranges.unwrap_or_default())
}
