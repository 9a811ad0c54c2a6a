//! Finds invalid authorities in an HPACK header block, and replaces them.
//!
//! The replacement is one byte long. The server's dynamic table therefore evicts entries no earlier than the client's, and
//! every index that the client sends stays valid. The exception is an empty authority, whose entry grows by that byte.
//!
//! Source: RFC 7541 §2.3, §4.4, §5, §6 and appendix B.

use std::ops::Range;

use axum::http::uri::Authority;

/// The index of `:authority` in the static table.
const AUTHORITY_INDEX: usize = 1;

/// The index of the newest entry in the dynamic table.
const DYNAMIC_INDEX: usize = 62;

/// The string `x`, without Huffman coding.
const REPLACEMENT: &[u8] = b"\x01x";

/// HPACK's Huffman code is canonical, so the symbols of each code length define it. These are the lengths from 1 to 15;
/// no symbol with a longer code is valid in an authority.
const SYMBOLS_BY_CODE_LENGTH: [&[u8]; 15] = [
    b"",
    b"",
    b"",
    b"",
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
    b"^}",
    b"<`{",
];

/// One bit for each entry of the dynamic table, the newest one lowest: set if its name is `:authority`. The server allows
/// a table of 4,096 bytes, which has at most 128 entries. Evictions do not matter, since they change no index.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct AuthorityEntries(u128);

impl AuthorityEntries {
    /// Reads the next header block of a connection. Returns it with its invalid authorities replaced, or `None` if it has
    /// none or is malformed.
    pub(crate) fn repair(&mut self, block: &[u8]) -> Option<Vec<u8>> {
        let mut repaired = Vec::new();
        let mut copied = 0;
        let mut at = 0;
        while let Some(first) = block.get(at) {
            // The leading zeros identify the representation: indexed, literal with indexing, size update, other literal.
            let (prefix_bits, is_literal) = match first.leading_zeros() {
                0 => (7, false),
                1 => (6, true),
                2 => (5, false),
                _ => (4, true),
            };
            let index = read_integer(block, &mut at, prefix_bits)?;
            if !is_literal {
                continue;
            }

            let is_authority = match index {
                0 => decode(block, read_string(block, &mut at)?).is_some_and(|name| name == b":authority"),
                index => self.is_authority(index),
            };
            if prefix_bits == 6 {
                self.0 = (self.0 << 1) | u128::from(is_authority);
            }

            let value_at = at;
            let value = read_string(block, &mut at)?;
            if is_authority && decode(block, value).is_none_or(|value| Authority::try_from(value).is_err()) {
                repaired.extend_from_slice(&block[copied..value_at]);
                repaired.extend_from_slice(REPLACEMENT);
                copied = at;
            }
        }
        (copied > 0).then(|| [&repaired, &block[copied..]].concat())
    }

    fn is_authority(self, index: usize) -> bool {
        match index.checked_sub(DYNAMIC_INDEX) {
            Some(age) => age < 128 && (self.0 >> age) & 1 == 1,
            None => index == AUTHORITY_INDEX,
        }
    }
}

/// A string in a header block.
struct EncodedString {
    bytes: Range<usize>,
    is_huffman: bool,
}

/// Reads a string and moves `at` past it. Returns `None` if it is truncated.
fn read_string(block: &[u8], at: &mut usize) -> Option<EncodedString> {
    let is_huffman = block.get(*at)? & 0x80 != 0;
    let length = read_integer(block, at, 7)?;
    let bytes = *at..*at + length;
    *at = bytes.end;
    (bytes.end <= block.len()).then_some(EncodedString { bytes, is_huffman })
}

fn decode(block: &[u8], string: EncodedString) -> Option<Vec<u8>> {
    let bytes = &block[string.bytes];
    if string.is_huffman {
        decode_huffman(bytes)
    } else {
        Some(bytes.to_vec())
    }
}

/// Reads an HPACK integer and moves `at` past it. Returns `None` if it is truncated or too large for any frame.
fn read_integer(bytes: &[u8], at: &mut usize, prefix_bits: u32) -> Option<usize> {
    let mut next = || {
        *at += 1;
        bytes.get(*at - 1).copied().map(usize::from)
    };
    let prefix_max = (1 << prefix_bits) - 1;
    let mut value = next()? & prefix_max;
    if value < prefix_max {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = next()?;
        value += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Decodes a Huffman-coded string. Returns `None` if it has a symbol that [`SYMBOLS_BY_CODE_LENGTH`] lacks.
fn decode_huffman(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut decoded = Vec::new();
    // The bits of the current code so far, as an offset from the first code of that length.
    let mut offset = 0;
    let mut length = 0;
    for bit in bytes
        .iter()
        .flat_map(|byte| (0..8).rev().map(move |shift| (byte >> shift) & 1))
    {
        let symbols = SYMBOLS_BY_CODE_LENGTH.get(length)?;
        offset = 2 * offset + usize::from(bit);
        (offset, length) = match symbols.get(offset) {
            Some(symbol) => {
                decoded.push(*symbol);
                (0, 0)
            }
            None => (offset - symbols.len(), length + 1),
        };
    }
    Some(decoded)
}

/// Encodes a string of the symbols in [`SYMBOLS_BY_CODE_LENGTH`] and backslashes, which have a longer code.
#[cfg(test)]
pub(super) fn encode_huffman(text: &[u8]) -> Vec<u8> {
    let code_of = |wanted: u8| {
        let mut first = 0;
        for (length, symbols) in (1..).zip(SYMBOLS_BY_CODE_LENGTH) {
            if let Some(offset) = symbols.iter().position(|symbol| *symbol == wanted) {
                return format!("{:0length$b}", first + offset);
            }
            first = 2 * (first + symbols.len());
        }
        assert_eq!(wanted, b'\\');
        format!("{:b}", 0x7fff0)
    };
    let bits: String = text.iter().copied().map(code_of).collect();
    let byte = |bits| u8::from_str_radix(&format!("{:1<8}", String::from_utf8_lossy(bits)), 2).expect("bits");
    bits.as_bytes().chunks(8).map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first two are from RFC 7541 C.4.1 and C.6.1.
    #[test]
    fn huffman_code_matches_the_rfc() {
        for (code, text) in [
            ("f1e3c2e5f23a6ba0ab90f4ff", "www.example.com"),
            ("9d29ad171863c78f0b97c8e9ae82ae43d3", "https://www.example.com"),
            ("ffaffdfff3", "#[]"),
        ] {
            let code = hex::decode(code).expect("hex");
            assert_eq!(decode_huffman(&code), Some(text.into()));
            assert_eq!(encode_huffman(text.as_bytes()), code);
        }
    }
}
