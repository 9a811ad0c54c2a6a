//! Shortens data for a sentence. The operations of a finding keep it in full.

use super::grouped;
use crate::Value;

/// Longest value that is shown in full, in bytes.
const VALUE_BYTES_MAX: usize = 200;

/// Longest label or reason that is shown in full, in bytes. It has room for several values.
const PHRASE_BYTES_MAX: usize = 2_000;

/// Number of characters that are kept at each end of a long value.
const END_CHARS: usize = 24;

/// Number of elements that are kept at each end of a long list.
const END_ELEMENTS: usize = 4;

/// Leaves out the middle of a long key or value.
pub fn shorten(data: String) -> String {
    keep_ends(data, VALUE_BYTES_MAX, END_CHARS)
}

/// Leaves out the middle of a very long phrase from a specification, which may be a user's.
pub fn shorten_phrase(phrase: String) -> String {
    keep_ends(phrase, PHRASE_BYTES_MAX, 8 * END_CHARS)
}

pub(super) fn shorten_value(value: &Value) -> String {
    let whole = value.to_string();
    let elements = value.as_elements().unwrap_or_default();
    if whole.len() <= VALUE_BYTES_MAX || elements.len() <= 2 * END_ELEMENTS {
        return shorten(whole);
    }

    let show = |part: &[Value]| Vec::from_iter(part.iter().map(|one| shorten(one.to_string()))).join(" ");
    let first = show(&elements[..END_ELEMENTS]);
    let last = show(&elements[elements.len() - END_ELEMENTS..]);
    format!("[{first} … {last}] {}", describe(&whole, elements.len(), "elements"))
}

fn keep_ends(whole: String, bytes_max: usize, end_chars: usize) -> String {
    let chars = whole.chars().count();
    if whole.len() <= bytes_max || chars <= 3 * end_chars {
        return whole;
    }

    let head: String = whole.chars().take(end_chars).collect();
    let tail: String = whole.chars().skip(chars - end_chars).collect();
    format!("{head}…{tail} {}", describe(&whole, chars, "characters"))
}

/// Returns the length with a checksum, so that values that differ only in the middle still look different.
fn describe(whole: &str, length: usize, unit: &str) -> String {
    let checksum = crc32c::crc32c(whole.as_bytes());
    format!("({} {unit}, variant {checksum:08x})", grouped(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_values_that_differ_in_the_middle_look_different() {
        let pad = "ä".repeat(300);
        let texts = [1, 2].map(|middle| Value::from(format!("{pad}{middle}{pad}")));
        let lists = [1, 2].map(|middle| {
            Value::List(
                (0..300)
                    .map(|at| Value::Int(if at == 150 { middle } else { 0 }))
                    .collect(),
            )
        });
        for values in [texts, lists] {
            let [one, other] = values.map(|value| shorten_value(&value));
            assert!(one != other && one.len() < VALUE_BYTES_MAX, "{one}, {other}");
            assert_eq!(shorten(one.clone()), one);
        }
        assert_eq!(shorten_value(&Value::List(vec![Value::Int(7); 20])).len(), 41);
    }
}
