//! Finds known secrets in a text, however their special characters are escaped.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::HIDDEN;
use crate::labels::follows_label;

/// Well-known passwords are made of these words. They protect nothing, and logs and errors are full of them.
const COMMON_WORDS: &str = "admin cassandra changeme default elastic error example guest key mariadb minio minioadmin \
    mongo mongodb my mysql nats none null pass password postgres pw rabbitmq redis root secret test token unset user value";

/// A shorter secret is too likely to be a name such as `n1`.
const CHARS_MIN: usize = 4;

/// A shorter number is too likely to be a port, a pid or an index.
const DIGITS_MIN: usize = 6;

/// A longer run of lowercase letters is unlikely to occur by chance.
const WORD_LETTERS_MAX: usize = 8;

/// The Base64 of a shorter secret is too likely to occur by chance.
const BASE64_BYTES_MIN: usize = 6;

/// Each level of quoting doubles the backslashes, and this allows four.
const BACKSLASHES_MAX: usize = 16;

/// An upper bound for the length of one character's spelling, with its backslashes.
const SPELLING_BYTES_MAX: usize = 16 * (1 + BACKSLASHES_MAX);

/// The places in which a secret is hidden. Hiding `1` or `postgres` everywhere would garble the text and rename failures, and
/// the gaps would give the secret away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    /// Where the text calls it a password.
    AfterLabel,
    /// Where it is a whole word or number.
    AsWord,
    Anywhere,
}

impl Reach {
    pub(crate) fn of(secret: &str) -> Self {
        let is_common = |word: &str| COMMON_WORDS.split(' ').any(|common| word.eq_ignore_ascii_case(common));
        let is_number = secret.bytes().all(|byte| byte.is_ascii_digit());
        let is_word = secret.len() <= WORD_LETTERS_MAX && secret.bytes().all(|byte| byte.is_ascii_lowercase());
        let is_short = secret.chars().count() < if is_number { DIGITS_MIN } else { CHARS_MIN };

        if is_short || secret.split(['-', '_']).all(is_common) {
            Self::AfterLabel
        } else if is_number || is_word {
            Self::AsWord
        } else {
            Self::Anywhere
        }
    }
}

/// Some secrets, prepared for the search.
#[derive(Clone)]
pub(crate) struct SecretSet {
    needles: Vec<Needle>,
    /// For each byte, whether a secret can begin with it.
    is_first_byte: [bool; 256],
}

#[derive(Clone)]
struct Needle {
    text: String,
    reach: Reach,
    parts: Vec<Part>,
}

#[derive(Clone)]
enum Part {
    /// Letters and digits, which nothing escapes.
    Plain(String),
    /// The spellings of another character, without their backslashes.
    Special(Vec<String>),
}

impl Default for SecretSet {
    fn default() -> Self {
        Self {
            needles: Vec::new(),
            is_first_byte: [false; 256],
        }
    }
}

impl SecretSet {
    /// Adds a secret, which must not be empty.
    pub(crate) fn insert(&mut self, text: &str, reach: Reach) {
        if let Some(known) = self.needles.iter_mut().find(|known| known.text == text) {
            known.reach = known.reach.max(reach);
            return;
        }

        let mut parts = Vec::new();
        for character in text.chars() {
            match parts.last_mut() {
                _ if !character.is_ascii_alphanumeric() => parts.push(Part::Special(spellings_of(character))),
                Some(Part::Plain(plain)) => plain.push(character),
                _ => parts.push(Part::Plain(character.into())),
            }
        }

        let escapes: &[u8] = if matches!(parts[0], Part::Special(_)) {
            b"\\%+&"
        } else {
            b""
        };
        for byte in escapes.iter().chain(&text.as_bytes()[..1]) {
            self.is_first_byte[usize::from(*byte)] = true;
        }
        let text = text.to_owned();
        self.needles.push(Needle { text, reach, parts });
    }

    /// Returns an upper bound for the length of a match.
    pub(crate) fn match_bytes_max(&self) -> usize {
        let length_of = |part: &Part| match part {
            Part::Plain(plain) => plain.len(),
            Part::Special(_) => SPELLING_BYTES_MAX,
        };
        let lengths = self
            .needles
            .iter()
            .map(|needle| needle.parts.iter().map(length_of).sum());
        lengths.max().unwrap_or(0)
    }

    /// Returns the positions of the secrets that have at least this reach, ordered by their starts. They may overlap.
    pub(crate) fn find(&self, text: &[u8], reach_min: Reach) -> Vec<Range<usize>> {
        let mut found = Vec::new();
        for start in (0..text.len()).filter(|start| self.is_first_byte[usize::from(text[*start])]) {
            for needle in self.needles.iter().filter(|needle| needle.reach >= reach_min) {
                let end = needle.match_length(&text[start..]).map(|length| start + length);
                let end = end.filter(|end| needle.applies_between(&text[..start], &text[*end..]));
                found.extend(end.map(|end| start..end));
            }
        }
        found
    }

    /// Returns the position of the beginning of a secret with which a text ends.
    pub(crate) fn find_cut_off(&self, text: &str) -> Option<Range<usize>> {
        let bytes = text.trim_end_matches(char::REPLACEMENT_CHARACTER).as_bytes();
        let mut starts =
            bytes.len().saturating_sub(self.match_bytes_max())..(bytes.len() + 1).saturating_sub(CHARS_MIN);
        let start = starts.find(|start| {
            let mut needles = self.needles.iter().filter(|needle| needle.reach == Reach::Anywhere);
            self.is_first_byte[usize::from(bytes[*start])] && needles.any(|needle| needle.begins_with(&bytes[*start..]))
        })?;
        Some(start..text.len())
    }
}

impl Needle {
    /// Returns the length of this secret at the start of a text.
    fn match_length(&self, text: &[u8]) -> Option<usize> {
        if matches!(&self.parts[0], Part::Plain(plain) if !text.starts_with(plain.as_bytes())) {
            return None;
        }

        // A secret may itself contain what looks like an escape, such as `%25`, so a part can end in several places.
        let mut ends = BTreeSet::from([0]);
        for part in &self.parts {
            ends = ends.iter().flat_map(|start| part.ends(text, *start)).collect();
            ends.first()?;
        }
        ends.pop_last()
    }

    /// Returns true if a text is the beginning of this secret.
    fn begins_with(&self, text: &[u8]) -> bool {
        let mut ends = BTreeSet::from([0]);
        self.parts.iter().any(|part| {
            let is_cut_here = ends.iter().any(|start| part.begins_with(&text[*start..]));
            ends = ends.iter().flat_map(|start| part.ends(text, *start)).collect();
            is_cut_here
        })
    }

    fn applies_between(&self, before: &[u8], after: &[u8]) -> bool {
        let mut neighbors = before.last().into_iter().chain(after.first());
        let is_whole = !neighbors.any(u8::is_ascii_alphanumeric);
        match self.reach {
            Reach::Anywhere => true,
            Reach::AsWord => is_whole,
            Reach::AfterLabel => {
                is_whole && (before.ends_with(b":") && after.starts_with(b"@") || follows_label(before))
            }
        }
    }
}

impl Part {
    fn begins_with(&self, text: &[u8]) -> bool {
        match self {
            Self::Plain(plain) => plain.as_bytes().starts_with(text),
            Self::Special(spellings) => spellings.iter().any(|spelling| {
                let mut expected = spelling.bytes();
                let mut bytes = text.iter().filter(|byte| **byte != b'\\');
                bytes.all(|byte| expected.next().is_some_and(|next| next.eq_ignore_ascii_case(byte)))
            }),
        }
    }

    /// Returns the positions at which this part can end, if it begins at `start`.
    fn ends(&self, text: &[u8], start: usize) -> Vec<usize> {
        let after_backslashes = |position: usize| {
            let run = text[position..].iter().take(BACKSLASHES_MAX);
            position + run.take_while(|byte| **byte == b'\\').count()
        };
        let end_of = |spelling: &String| {
            spelling.bytes().try_fold(start, |position, byte| {
                let position = after_backslashes(position);
                text.get(position)?.eq_ignore_ascii_case(&byte).then_some(position + 1)
            })
        };

        match self {
            Self::Plain(plain) => {
                Vec::from_iter(text[start..].starts_with(plain.as_bytes()).then(|| start + plain.len()))
            }
            Self::Special(spellings) => {
                let backslashes = (start + 1..=after_backslashes(start)).filter(|_| spellings[0] == "\\");
                spellings.iter().filter_map(end_of).chain(backslashes).collect()
            }
        }
    }
}

/// Returns a character, and the ways in which URLs, JSON, HTML, shells and the string literals of programming languages write it.
fn spellings_of(character: char) -> Vec<String> {
    let plain = character.to_string();
    let bytes_after = |prefix: &str| String::from_iter(plain.bytes().map(|byte| format!("{prefix}{byte:02x}")));
    let units = String::from_iter(plain.encode_utf16().map(|unit| format!("u{unit:04x}")));
    let others: &[&str] = match character {
        ' ' => &["+"],
        '\'' => &["'''", r#"'"'"'"#, "&apos;", "&#039;"],
        '"' => &["&quot;"],
        '&' => &["&amp;"],
        '<' => &["&lt;"],
        '>' => &["&gt;"],
        _ => &[],
    };

    let mut spellings = vec![plain.clone(), bytes_after("%"), bytes_after("x"), units];
    spellings.extend([
        format!("&#{};", u32::from(character)),
        format!("&#x{:x};", u32::from(character)),
    ]);
    spellings.extend(others.iter().map(|other| (*other).to_owned()));
    spellings
}

/// Returns the characters that a secret alone decides in Base64, for each of its three positions within a group of bytes.
/// HTTP's basic authentication encodes it after a name of any length.
pub(crate) fn base64_forms(secret: &str) -> impl Iterator<Item = String> {
    (0..3).filter(|_| secret.len() >= BASE64_BYTES_MIN).map(move |offset| {
        let bytes = [&[0; 2][..offset], secret.as_bytes()].concat();
        STANDARD.encode(&bytes)[(offset * 4).div_ceil(3)..bytes.len() * 4 / 3].to_owned()
    })
}

/// Returns the ranges in order, with those that overlap joined.
pub(crate) fn merged(mut ranges: Vec<Range<usize>>) -> Vec<Range<usize>> {
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, earlier| {
        let overlaps = next.start < earlier.end;
        if overlaps {
            earlier.end = earlier.end.max(next.end);
        }
        overlaps
    });
    ranges
}

/// Returns a text with [`HIDDEN`] in place of these ranges.
pub(crate) fn replace(text: &str, ranges: Vec<Range<usize>>) -> Cow<'_, str> {
    if ranges.is_empty() {
        return Cow::Borrowed(text);
    }

    let mut hidden = String::with_capacity(text.len());
    let mut position = 0;
    for range in merged(ranges) {
        hidden.extend([&text[position..range.start], HIDDEN]);
        position = range.end;
    }
    Cow::Owned(hidden + &text[position..])
}
