//! Every kind of value is read, equal ones have the same form, and errors have a position.

use std::assert_matches;

use super::*;

fn parse_rows(text: &str) -> Result<Vec<String>, String> {
    let mut reader = Reader::new(text.as_bytes());
    let mut rows = Vec::new();
    loop {
        match reader.next_row() {
            Ok(Some((_, row))) => rows.push(row.to_string()),
            Ok(None) => return Ok(rows),
            Err(EdnError::Syntax { at, what }) => return Err(format!("{at}: {what}")),
            Err(EdnError::Io(error)) => return Err(error.to_string()),
        }
    }
}

#[test]
fn reads_rows_at_top_level_or_in_one_collection() {
    let expected = Ok(vec!["{:a 1}".to_owned(), "{:b [1 nil]}".to_owned()]);
    for text in [
        "{:a 1}\n{:b [1 nil]}\n",
        "[{:a 1} {:b (1, nil)}]",
        "; first\n({:a 1}\n ; between\n {:b [1 #_ {:x 2} nil]})\n; last",
    ] {
        assert_eq!(parse_rows(text), expected, "{text}");
    }
    assert_eq!(parse_rows(""), Ok(Vec::new()));
    assert_eq!(parse_rows("[]"), Ok(Vec::new()));
    assert_eq!(parse_rows("[{:a 1} #_ {:b 2}]"), Ok(vec!["{:a 1}".to_owned()]));
    assert_eq!(parse_rows("#_ {:b 2}"), Ok(Vec::new()));
}

#[test]
fn every_kind_of_value_is_read() {
    let text = r##"{:k "a\n\u0041\"" -3 +4 12345678901234567890 1.5 7N 1/2 sym \a}
        #jepsen.history.Op{:f :x/y, :s #{1 2}} ^{:m 1} [#inst "2020" ##NaN 'q true false \newline #"re" #:n{:a 1}]"##;
    assert_eq!(
        parse_rows(text).expect("reads"),
        [
            r#"{:k "a\nA\"", -3 4, 12345678901234567890 1.5, 7 1/2, sym \a}"#,
            "{:f :x/y, :s #{1 2}}",
            r#"["2020" ##NaN q true false \newline "re" {:a 1}]"#,
        ]
    );
}

#[test]
fn equal_values_format_identically() {
    for (one, other) in [
        ("1.50", "1.5"),
        ("15e-1", "1.5"),
        ("-0.0", "0.0"),
        ("1.50M", "1.5M"),
        ("3N", "3"),
        ("0012345678901234567890N", "12345678901234567890"),
        ("#{1 2 2}", "#{2 1}"),
    ] {
        assert_eq!(
            parse_rows(&format!("{{:a {one}}}")),
            parse_rows(&format!("{{:a {other}}}")),
            "{one}"
        );
    }
    for (one, other) in [("1.0", "1"), ("1.5M", "1.5"), ("#{1 2}", "[1 2]"), ("1/2", "0.5")] {
        assert_ne!(
            parse_rows(&format!("{{:a {one}}}")),
            parse_rows(&format!("{{:a {other}}}")),
            "{one}"
        );
    }
}

#[test]
fn json_parses_to_same_values_as_edn() {
    let text = r#"[{"process":0, "type" : "ok",
        "value":[["r", 8, null], {"a":-1.5}, "\ud83d\ude00\u00e9"], "x":true}]"#;
    let mut reader = Reader::json(text.as_bytes());
    let (_, row) = reader.next_row().expect("reads").expect("a row");
    assert_eq!(
        row.to_string(),
        r#"{"process" 0, "type" "ok", "value" [["r" 8 nil] {"a" -1.5} "😀é"], "x" true}"#
    );
    assert!(reader.next_row().expect("reads").is_none());
}

#[test]
fn syntax_errors_have_line_and_column() {
    for (text, expected) in [
        (
            "[{:a 1}\n {:b 2)",
            "2:7: expected '}' to close the map that starts at 2:2, found ')'",
        ),
        (
            "[{:a 1}",
            "1:8: unexpected end of file: expected ']' to close the form opened at 1:1",
        ),
        ("{:a", "1:4: unexpected end of file in the form that starts at 1:1"),
        ("{:a}", "1:4: the map that starts at 1:1 has a key without a value"),
        (
            "{:a \"x",
            "1:7: unexpected end of file in the string that starts at 1:5",
        ),
        ("[1] 2", "1:5: expected the end of the file after the list of all rows"),
        (
            "{:a \"\\uZZZZ\"}",
            "1:7: expected four hexadecimal digits, found \"ZZZZ\"",
        ),
        ("}", "1:1: unmatched '}'"),
        ("{:a \"\\ud83d!\"}", "1:7: unpaired UTF-16 surrogate"),
        ("{:a : }", "1:5: a keyword without a name"),
        ("{:a # 1}", "1:5: expected a tag, a set or a discarded form after #"),
        ("{:a #_ }", "1:8: expected a form after the prefix at 1:5, found '}'"),
    ] {
        assert_eq!(parse_rows(text), Err(expected.to_owned()), "{text}");
    }
    assert!(parse_rows("{:a \u{e9}}").is_ok());
    let mut reader = Reader::new(&b"{:a \xff}"[..]);
    assert_matches!(reader.next_row(), Err(EdnError::Syntax { .. }));
}

#[test]
fn rejects_excessive_nesting_and_length() {
    for opening in ["[", "(", "{:a ", "#{", "#t ", "#_ ", "^"] {
        let error = parse_rows(&opening.repeat(1_000_000)).expect_err("too deep");
        assert!(error.contains("nested more than 128 levels"), "{opening}: {error}");
    }
    let long = format!("{{:a {}}}", "1 ".repeat(ROW_VALUES_MAX + 1));
    assert!(
        parse_rows(&long)
            .expect_err("too many")
            .contains("more than 1048576 values")
    );
    let long = format!("{{:a \"{}\"}}", "x".repeat(TOKEN_BYTES_MAX + 2));
    assert!(
        parse_rows(&long)
            .expect_err("too long")
            .contains("a string is longer than")
    );
}

proptest::proptest! {
    /// With a buffer of one byte, every row goes through the general reader.
    #[test]
    fn fast_path_matches_general_reader(
        words in proptest::collection::vec(0..24usize, 0..12),
        is_json: bool,
    ) {
        const WORDS: [&str; 24] = [
            " ", " ", " ", ", ", "[", "]", "[1 2]", "{", "}", ":a", ":b-c?", ":", "7", "007", "9223372036854775808", "1.5",
            "nil", "null", "\"é\"", "\"\\n\"", "\n", "#", "-3", ";",
        ];
        let text = format!("{{{}}} {{:z 1}}", words.iter().map(|word| WORDS[*word]).collect::<String>());
        let read = |capacity| {
            let mut reader = Reader::new(io::BufReader::with_capacity(capacity, text.as_bytes()));
            reader.is_json = is_json;
            [(); 2].map(|()| reader.next_row().map_err(|error| error.to_string()))
        };
        proptest::prop_assert_eq!(read(1), read(1_000));
    }
}
