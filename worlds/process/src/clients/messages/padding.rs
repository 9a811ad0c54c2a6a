//! Sends the values of registers as long text, for clients that declare `value_bytes`.
//!
//! The history keeps the plain numbers. The text depends only on its number, so a compare-and-set still works, and a value
//! that comes back with any byte changed is one that no client wrote.

use serde_json::Value;
use tribunal_maelstrom::{Body, excerpt};

/// The size of the largest values, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Padding(pub u32);

impl Padding {
    pub(super) fn pad(self, request: &mut Body) {
        for field in ["value", "from", "to"] {
            if let Some(number) = request.get(field).and_then(Value::as_u64) {
                request.0.insert(field.to_owned(), self.padded_text(number).into());
            }
        }
    }

    pub(super) fn unpad(self, response: &mut Body) {
        let Some(text) = response.get("value").and_then(Value::as_str) else {
            return;
        };
        let number = text.split('-').next().and_then(|digits| digits.parse().ok());
        let value = match number.filter(|number| self.padded_text(*number) == text) {
            Some(number) => Value::from(number),
            None => format!("{} damaged bytes: {}", text.len(), excerpt(text.as_bytes())).into(),
        };
        response.0.insert("value".to_owned(), value);
    }

    /// One value in four has the full size. The others have a quarter of it, a sixteenth, and so on.
    fn padded_text(self, number: u64) -> String {
        let mut state = number;
        let mut next = || {
            state = state.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1);
            (state >> 56) as u8
        };
        let size = (self.0 >> (2 * (next() >> 5).saturating_sub(1))) as usize;

        // Random letters stay large in a store that compresses its values.
        let mut text = format!("{number}-");
        text.extend((text.len()..size).map(|_| char::from(b'a' + next() % 26)));
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unpad_accepts_only_intact_values() {
        let padding = Padding(5_000);
        let mut sizes = Vec::new();
        for number in 1..40_u64 {
            let plain = Body::of_type("write").with("value", number);
            let mut body = plain.clone();
            padding.pad(&mut body);
            let text = body.0["value"].as_str().expect("text").to_owned();
            sizes.push(text.len());
            padding.unpad(&mut body);
            assert_eq!(body, plain);

            let mut torn = plain.with("value", &text[..text.len() - 1]);
            padding.unpad(&mut torn);
            assert!(torn.0["value"].is_string());
        }
        assert_eq!(sizes.iter().max(), Some(&5_000));
        assert!(sizes.iter().any(|size| *size < 100));
    }
}
