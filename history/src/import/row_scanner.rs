//! Reads the usual row of Jepsen straight into its packed form, without building a tree of values.
//!
//! Nearly all rows of a long history look like `{:index 7, :time 9, :type :ok, :process 0, :f :txn, :value [[:r 1
//! [2]]]}`, in EDN or JSON. Trees for them would take most of the time of a check. Anything else, including every
//! error, is left to the general reader, which must give the same result for these rows.

use super::reading::packed::{self, StepNames};
use crate::event::Ending;

/// Deepest nesting of lists that is read here.
const DEPTH_MAX: usize = 8;

/// A row with only the fields below and a value.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScannedRow<'a> {
    pub client: u32,
    pub ending: Option<Ending>,
    pub function: &'a [u8],
    pub index: Option<i64>,
    pub time: Option<i64>,
    /// The names of its steps, if the value is a transaction.
    pub steps: StepNames,
}

/// Returns the row at the start of `text` and its length in bytes, and replaces `value` with its packed value.
pub(super) fn scan_row<'a>(text: &'a [u8], is_json: bool, value: &mut Vec<u8>) -> Option<(ScannedRow<'a>, usize)> {
    let mut scanner = Scanner {
        rest: text.strip_prefix(b"{")?,
        is_json,
    };
    let mut client = None;
    let mut ending = None;
    let mut function = None;
    let mut index = None;
    let mut time = None;
    let mut steps = None;
    value.clear();
    while scanner.peek()? != b'}' {
        let is_repeated = match scanner.scan_name()? {
            b"process" => client.replace(scanner.next_number()?).is_some(),
            b"index" => index.replace(scanner.next_number()?).is_some(),
            b"time" => time.replace(scanner.next_number()?).is_some(),
            b"f" => function.replace(scanner.scan_name()?).is_some(),
            b"type" => ending.replace(parse_event_type(scanner.scan_name()?)?).is_some(),
            b"value" => steps.replace(scanner.pack_value(value)?).is_some(),
            _ => return None,
        };
        if is_repeated {
            return None;
        }
    }
    let row = ScannedRow {
        client: u32::try_from(client?).ok()?,
        ending: ending?,
        function: function?,
        index,
        time,
        steps: steps?,
    };
    Some((row, text.len() - scanner.rest.len() + 1))
}

fn parse_event_type(name: &[u8]) -> Option<Option<Ending>> {
    Some(match name {
        b"invoke" => None,
        b"ok" => Some(Ending::Ok),
        b"fail" => Some(Ending::Fail),
        b"info" => Some(Ending::Info),
        _ => return None,
    })
}

/// The kinds of bytes that matter within a token.
const OTHER: u8 = 0;
const IN_NAME: u8 = 1;
const ENDS_TOKEN: u8 = 2;

static CLASSES: [u8; 256] = {
    let mut classes = [OTHER; 256];
    let mut byte = 0;
    while byte < 128_u8 {
        classes[byte as usize] = match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'?' => IN_NAME,
            b' ' | b',' | b']' | b'}' => ENDS_TOKEN,
            _ => OTHER,
        };
        byte += 1;
    }
    classes
};

struct Scanner<'a> {
    rest: &'a [u8],
    is_json: bool,
}

impl<'a> Scanner<'a> {
    /// Skips separators, and returns the next byte.
    #[inline(always)]
    fn peek(&mut self) -> Option<u8> {
        loop {
            match self.rest {
                [b' ' | b',', rest @ ..] => self.rest = rest,
                [b':', rest @ ..] if self.is_json => self.rest = rest,
                rest => return rest.first().copied(),
            }
        }
    }

    /// Reads the letters of a name, up to the end of its token.
    #[inline(always)]
    fn scan_identifier(&mut self) -> Option<&'a [u8]> {
        let length = self
            .rest
            .iter()
            .position(|byte| CLASSES[usize::from(*byte)] != IN_NAME)?;
        let (name, rest) = self.rest.split_at(length);
        self.rest = rest;
        (length > 0 && CLASSES[usize::from(rest[0])] == ENDS_TOKEN).then_some(name)
    }

    /// Reads a string without escapes, after its opening quote.
    #[inline(always)]
    fn scan_string(&mut self) -> Option<&'a [u8]> {
        let length = self.rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | b'\n'))?;
        let (content, rest) = self.rest.split_at(length);
        self.rest = rest.strip_prefix(b"\"")?;
        Some(content)
    }

    /// Reads a keyword, or a string in JSON.
    #[inline(always)]
    fn scan_name(&mut self) -> Option<&'a [u8]> {
        let first = self.peek()?;
        self.rest = &self.rest[1..];
        match first {
            b':' => self.scan_identifier(),
            b'"' if self.is_json => self.scan_string(),
            _ => None,
        }
    }

    #[inline(always)]
    fn next_number(&mut self) -> Option<i64> {
        self.peek().filter(u8::is_ascii_digit)?;
        self.scan_number()
    }

    /// Reads a number that starts at the next byte.
    #[inline(always)]
    fn scan_number(&mut self) -> Option<i64> {
        let mut number = 0_i64;
        while let [digit @ b'0'..=b'9', rest @ ..] = self.rest {
            number = number.checked_mul(10)?.checked_add(i64::from(digit - b'0'))?;
            self.rest = rest;
        }
        (CLASSES[usize::from(*self.rest.first()?)] == ENDS_TOKEN).then_some(number)
    }

    /// Reads a number of one or two digits and the separator after it, if they come next.
    #[inline(always)]
    fn scan_small_number(&mut self) -> Option<u8> {
        let (number, rest) = match self.rest {
            [tens @ b'0'..=b'9', ones @ b'0'..=b'9', b' ' | b',', rest @ ..] => {
                (10 * (tens - b'0') + (ones - b'0'), rest)
            }
            [ones @ b'0'..=b'9', b' ' | b',', rest @ ..] => (ones - b'0', rest),
            _ => return None,
        };
        self.rest = rest;
        Some(number)
    }

    /// Appends a value to `out`. Returns the names of its steps if it is a transaction, and `None` for a value that
    /// needs the general reader.
    #[inline(always)]
    fn pack_value(&mut self, out: &mut Vec<u8>) -> Option<StepNames> {
        // The innermost open list: the offset of its header, and its length so far.
        let mut header = 0;
        let mut length = 0;
        let mut outer = [(0, 0); DEPTH_MAX];
        let mut depth = 0;
        let mut names = StepNames::default();
        let mut steps = 0;
        let mut step_name = None;
        loop {
            // Most of a long history is lists of small numbers.
            while depth > 0
                && let Some(number) = self.scan_small_number()
            {
                packed::put_int(out, i64::from(number));
                length += 1;
            }
            let first = self.peek()?;
            if first.is_ascii_digit() {
                packed::put_int(out, self.scan_number()?);
            } else if first == b'n' {
                let word = self.scan_identifier()?;
                (word == b"nil" || word == b"null" && self.is_json).then(|| packed::put_nil(out))?;
            } else {
                self.rest = &self.rest[1..];
                match first {
                    b'[' => {
                        *outer.get_mut(depth)? = (header, length);
                        header = packed::open_list(out);
                        length = 0;
                        depth += 1;
                        continue;
                    }
                    b']' => {
                        if depth == 2
                            && let Some(name) = step_name.take()
                        {
                            // The general reader completes a short step such as `[:r :x]`.
                            (length == 3).then_some(())?;
                            names = names.union(name?);
                            steps += 1;
                        }
                        names = if depth == 1 && steps != length {
                            StepNames::default()
                        } else {
                            names
                        };
                        depth = depth.checked_sub(1)?;
                        packed::close_list(out, header, length)?;
                        (header, length) = outer[depth];
                    }
                    b':' | b'"' => {
                        let is_keyword = first == b':';
                        let name = if is_keyword {
                            self.scan_identifier()?
                        } else {
                            self.scan_string()?
                        };
                        let known = packed::put_name(out, name, is_keyword)?;
                        if (depth, length) == (2, 0) {
                            step_name = Some(known);
                        }
                    }
                    _ => return None,
                }
            }
            length += 1;
            if depth == 0 {
                return Some(names);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::{Stream, edn};
    use super::*;
    use crate::binary::bytes::Cursor;

    fn value_strategy() -> impl Strategy<Value = String> {
        let atoms = [
            "0",
            "17",
            "5000000000",
            "-1",
            "nil",
            ":r",
            ":append",
            ":x",
            "\"r\"",
            "\"é\"",
            "1.5",
            "nils",
        ];
        let atom = prop::sample::select(atoms.to_vec()).prop_map(str::to_owned);
        let any = atom.prop_recursive(3, 12, 3, |inner| {
            prop::collection::vec(inner, 0..4).prop_map(|items| format!("[{}]", items.join(" ")))
        });
        let step = (prop::sample::select(vec![":r", ":w", "\"append\""]), 0..3, any.clone());
        let step = step.prop_map(|(name, key, value)| format!("[{name} {key} {value}]"));
        prop_oneof![
            any,
            prop::collection::vec(step, 1..4).prop_map(|steps| format!("[{}]", steps.join(" ")))
        ]
    }

    proptest! {
        #[test]
        fn packed_value_matches_general_reader(value in value_strategy()) {
            let text = format!("{{:process 0 :type :ok :f :txn :value {value}}}");
            let mut bytes = Vec::new();
            if let Some((_, length)) = scan_row(text.as_bytes(), false, &mut bytes) {
                let expected = edn::Reader::new(value.as_bytes()).next_form().expect("EDN");
                prop_assert_eq!((Some(packed::unpack_value(&mut Cursor::new(&bytes))), length), (expected, text.len()));
            }
        }

        #[test]
        fn direct_and_general_readers_give_same_events(
            values in prop::collection::vec(value_strategy(), 1..6),
            function in prop::sample::select(vec!["txn", "write", "read"]),
        ) {
            // Only the general reader accepts a tab.
            let [direct, general] = [' ', '\t'].map(|space| {
                let rows = values.iter().flat_map(|value| ["invoke", "ok"].map(|kind| (kind, value)));
                let rows = rows.map(|(kind, value)| format!("{{:process{space}0 :type :{kind} :f :{function} :value {value}}}\n"));
                let stream = Stream::new("x".as_ref(), std::io::Cursor::new(rows.collect::<String>()));
                let read = stream.and_then(|mut stream| Ok((stream.guess().clone(), stream.read_all()?)));
                read.map_err(|error| error.to_string())
            });
            prop_assert_eq!(direct, general);
        }
    }
}
