//! Exact numbers in the responses of nodes.

/// Replaces each number that is not a 64-bit integer with its literal in a history, so that it keeps all of its digits:
/// a 128-bit id must not become equal to its neighbors. `3.0` becomes 3, since JSON has only one kind of number.
pub(crate) fn preserve_number_precision(json: &str) -> String {
    let mut exact = String::with_capacity(json.len());
    let mut rest = json;
    while let Some(at) = rest.find(|c: char| c == '"' || c == '-' || c.is_ascii_digit()) {
        exact.push_str(&rest[..at]);
        rest = &rest[at..];
        let (token, after) = if rest.starts_with('"') {
            rest.split_at(string_length(rest))
        } else {
            let is_inside = |c: char| c.is_ascii_digit() || matches!(c, '-' | '+' | '.' | 'e' | 'E');
            rest.split_at(rest.find(|c| !is_inside(c)).unwrap_or(rest.len()))
        };
        match token.starts_with('"') {
            true => exact.push_str(token),
            false => exact.push_str(&normalize_number(token)),
        }
        rest = after;
    }
    exact + rest
}

/// Returns the length of the string at the beginning, with its quotes, in bytes.
fn string_length(json: &str) -> usize {
    let mut is_escaped = false;
    let end = json.bytes().skip(1).position(|byte| {
        let ends = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        ends
    });
    end.map_or(json.len(), |end| end + 2)
}

fn normalize_number(token: &str) -> String {
    /// Below this limit, a double represents every integer exactly.
    const EXACT_MAX: f64 = 9_007_199_254_740_992.0;
    if let Ok(whole) = token.parse::<i64>() {
        return whole.to_string();
    }
    let is_whole = token.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
    match token.parse::<f64>() {
        Ok(number) if !is_whole && number.fract() == 0.0 && number.abs() < EXACT_MAX => format!("{number:.0}")
            .parse::<i64>()
            .map_or_else(|_| token.to_owned(), |whole| whole.to_string()),
        Ok(number) if !is_whole && number.is_finite() => format!(r##"{{"#edn":"{number:?}"}}"##),
        _ => format!(r##"{{"#edn":"{token}N"}}"##),
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::Value;

    use super::*;

    fn value(json: &str) -> Option<Value> {
        serde_json::from_str(&preserve_number_precision(json)).ok()
    }

    #[test]
    fn json_parsing_preserves_number_precision_and_strings() {
        let read = |json: &str| value(json).expect("a value");
        assert_eq!(
            read("[1, -0, 3.0, 2e2]"),
            Value::List([1, 0, 3, 200].map(Value::Int).into())
        );
        assert_eq!(read("1.5"), Value::Literal("1.5".to_owned()));
        let long = [
            "340282366920938463463374607431768211455",
            "340282366920938463463374607431768211454",
        ];
        assert_ne!(read(long[0]), read(long[1]));
        assert_ne!(read("18446744073709551615"), read("18446744073709551614"));
        let text = r#"{"a 1.5":"say \"1.5\" \\","b":"2.5"}"#;
        let expected = Value::map([("a 1.5", r#"say "1.5" \"#.into()), ("b", "2.5".into())]);
        assert_eq!(read(text), expected);
        assert_eq!(value("[1"), None);
    }
}
