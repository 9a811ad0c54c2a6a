//! Encoding of numbers.

/// Appends a number as LEB128: seven bits a byte, the lowest first; the last byte is below 128.
#[inline]
pub(crate) fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends two bytes, without the call that `extend_from_slice` costs in an incremental build.
#[inline(always)]
pub(crate) fn put_two_bytes(out: &mut Vec<u8>, [first, second]: [u8; 2]) {
    out.push(first);
    out.push(second);
}

/// Appends a number in zigzag encoding, in which small positive and negative numbers are short.
pub(crate) fn put_zigzag(out: &mut Vec<u8>, number: i64) {
    put_varint(out, ((number << 1) ^ (number >> 63)) as u64);
}

/// The unread rest of a block.
///
/// After an error all reads return zeros, and [`Cursor::first_error`] returns the error. Callers that read many small
/// items check once, at the end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cursor<'a> {
    rest: &'a [u8],
    wrong: Option<(&'static str, usize)>,
}

impl<'a> Cursor<'a> {
    /// Creates a cursor at the beginning of `bytes`.
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            wrong: None,
        }
    }

    /// Returns the number of bytes left.
    pub(crate) fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Returns the first error, if any, and the number of bytes left at that point.
    #[inline]
    pub(crate) fn first_error(&self) -> Option<(&'static str, usize)> {
        self.wrong
    }

    /// Records an error at this position.
    #[cold]
    pub(crate) fn record_error(&mut self, what: &'static str) {
        self.wrong.get_or_insert((what, self.rest.len()));
        self.rest = &[];
    }

    /// Reads a byte.
    #[inline]
    pub(crate) fn read_byte(&mut self) -> u8 {
        let Some((byte, rest)) = self.rest.split_first() else {
            self.record_error("unexpected end of the block");
            return 0;
        };
        self.rest = rest;
        *byte
    }

    /// Reads as many pairs of `tag` and a number of one byte as come next, up to `count`.
    #[inline]
    pub(crate) fn read_tagged_small_numbers(&mut self, tag: u8, count: usize) -> &'a [[u8; 2]] {
        let pairs = self.rest.as_chunks().0;
        let pairs = &pairs[..count.min(pairs.len())];
        let is_other = |pair: &[u8; 2]| u16::from_le_bytes(*pair) & 0x80ff != u16::from(tag);
        let length = pairs.iter().position(is_other).unwrap_or(pairs.len());
        self.rest = &self.rest[2 * length..];
        &pairs[..length]
    }

    /// Reads `count` bytes.
    pub(crate) fn read_bytes(&mut self, count: u64) -> &'a [u8] {
        let taken = usize::try_from(count)
            .ok()
            .and_then(|count| self.rest.split_at_checked(count));
        let Some((taken, rest)) = taken else {
            self.record_error("a length points past the end of the block");
            return &[];
        };
        self.rest = rest;
        taken
    }

    /// Reads a number written by [`put_varint`].
    #[inline]
    pub(crate) fn read_varint(&mut self) -> u64 {
        match self.rest {
            [byte, rest @ ..] if *byte < 0x80 => {
                self.rest = rest;
                u64::from(*byte)
            }
            [low, high, rest @ ..] if *high < 0x80 => {
                self.rest = rest;
                u64::from(*low & 0x7f) | u64::from(*high) << 7
            }
            _ => self.read_long_varint(),
        }
    }

    fn read_long_varint(&mut self) -> u64 {
        // Nearly all numbers are far enough from the end to load eight bytes.
        if let Some(word) = self.rest.first_chunk()
            && let Some((number, length)) = decode_short_varint(u64::from_le_bytes(*word))
        {
            self.rest = &self.rest[length..];
            return number;
        }
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.read_byte();
            let bits = u64::from(byte & 0x7f);
            if shift == 63 && bits > 1 {
                break;
            }
            number |= bits << shift;
            if byte < 0x80 {
                return number;
            }
        }
        self.record_error("expected a 64-bit number, found a longer one");
        0
    }

    /// Reads a number written by [`put_zigzag`].
    #[inline]
    pub(crate) fn read_zigzag(&mut self) -> i64 {
        let number = self.read_varint();
        (number >> 1) as i64 ^ -((number & 1) as i64)
    }
}

/// Returns the number at the beginning of `word` and its length in bytes, if it ends within.
#[inline]
fn decode_short_varint(word: u64) -> Option<(u64, usize)> {
    let ends = !word & 0x8080_8080_8080_8080;
    if ends == 0 {
        return None;
    }
    // Clear everything after the first byte without its highest bit, then join pairs of 7, 14 and 28 bits.
    let word = word & (ends ^ (ends - 1)) & 0x7f7f_7f7f_7f7f_7f7f;
    let word = word & 0x007f_007f_007f_007f | (word & 0x7f00_7f00_7f00_7f00) >> 1;
    let word = word & 0x0000_3fff_0000_3fff | (word & 0x3fff_0000_3fff_0000) >> 2;
    let word = word & 0x0fff_ffff | (word & 0x0fff_ffff_0000_0000) >> 4;
    Some((word, ends.trailing_zeros() as usize / 8 + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_round_trip() {
        let lengths = (0..64).flat_map(|bits| [1u64 << bits, (1 << bits) - 1, 0x5a5a_5a5a_5a5a_5a5a >> bits]);
        for number in lengths.chain([300, u64::MAX - 1, u64::MAX]) {
            let mut bytes = Vec::new();
            put_varint(&mut bytes, number);
            put_zigzag(&mut bytes, number as i64);
            // At the end, and far from it.
            for behind in [0, 1, 20] {
                let length = bytes.len();
                bytes.extend(std::iter::repeat_n(0xff, behind));
                let mut cursor = Cursor::new(&bytes);
                assert_eq!((cursor.read_varint(), cursor.read_zigzag()), (number, number as i64));
                assert_eq!((cursor.remaining(), cursor.first_error()), (behind, None));
                bytes.truncate(length);
            }
        }
        let wrong = |bytes: &[u8], read: fn(&mut Cursor<'_>) -> bool| {
            let mut cursor = Cursor::new(bytes);
            assert!(read(&mut cursor), "nothing is read where something is wrong");
            assert_eq!(cursor.read_byte(), 0);
            cursor.first_error().expect("it is wrong").1
        };
        assert_eq!(wrong(&[0x80], |cursor| cursor.read_varint() == 0), 0);
        assert_eq!(wrong(&[0xff; 11], |cursor| cursor.read_varint() == 0), 1);
        assert_eq!(wrong(&[1, 2], |cursor| cursor.read_bytes(u64::MAX).is_empty()), 2);
    }
}
