//! Reads the usual row directly from the buffer: a map on one line, made of vectors, maps, small integers, keywords and
//! strings without escapes. Anything else, including every error, is left to the general reader.

use super::{Edn, ends_token};

/// Deepest nesting that is read here.
const DEPTH_MAX: usize = 8;

/// Returns the map at the beginning of `text` and its length in bytes. `stack` is scratch memory.
pub(super) fn parse_row(text: &[u8], is_json: bool, stack: &mut Vec<Edn>) -> Option<(Edn, usize)> {
    let text = &text[..text.len().min(super::ROW_VALUES_MAX.min(super::TOKEN_BYTES_MAX))];
    // For each open collection, its closing bracket and the length of the stack at its beginning.
    let mut open = [(0, 0); DEPTH_MAX];
    let mut depth = 0;
    let mut at = 0;
    stack.clear();
    if text.first() != Some(&b'{') {
        return None;
    }
    loop {
        let begin = at;
        let byte = *text.get(at)?;
        at += 1;
        match byte {
            b' ' | b',' => {}
            b':' if is_json => {}
            b'0'..=b'9' => {
                let mut number = i64::from(byte - b'0');
                while let digit @ b'0'..=b'9' = *text.get(at)? {
                    number = number.checked_mul(10)?.checked_add(i64::from(digit - b'0'))?;
                    at += 1;
                }
                if !matches!(text[at], b' ' | b',' | b']' | b'}') {
                    return None;
                }
                stack.push(Edn::Int(number));
            }
            b'[' | b'{' => {
                *open.get_mut(depth)? = (if byte == b'[' { b']' } else { b'}' }, stack.len());
                depth += 1;
            }
            b']' | b'}' => {
                depth -= 1;
                let (close, first) = open[depth];
                let value = match byte {
                    _ if byte != close => return None,
                    b']' => Edn::List(stack.split_off(first)),
                    _ => Edn::Map(into_map_entries(stack.drain(first..))?),
                };
                if depth == 0 {
                    return Some((value, at));
                }
                stack.push(value);
            }
            b'"' => {
                at += text[at..]
                    .iter()
                    .position(|byte| matches!(byte, b'"' | b'\\' | b'\n'))?
                    + 1;
                let content = text[begin + 1..at].strip_suffix(b"\"")?;
                stack.push(Edn::Text(str::from_utf8(content).ok()?.to_owned()));
            }
            _ => {
                let is_name = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'?');
                at += text[at..].iter().position(|byte| !is_name(byte))?;
                stack.push(match &text[begin..at] {
                    _ if !ends_token(text[at]) => return None,
                    [b':', name @ ..] if !name.is_empty() => Edn::Keyword(str::from_utf8(name).ok()?.to_owned()),
                    b"nil" => Edn::Nil,
                    b"null" if is_json => Edn::Nil,
                    _ => return None,
                });
            }
        }
    }
}

/// Pairs the keys and values of a map; `None` if a key has no value.
pub(super) fn into_map_entries(mut items: impl ExactSizeIterator<Item = Edn>) -> Option<Vec<(Edn, Edn)>> {
    let mut pairs = Vec::with_capacity(items.len() / 2);
    while let Some(key) = items.next() {
        pairs.push((key, items.next()?));
    }
    Some(pairs)
}
