use std::fs;
use std::os::unix::fs::symlink;

use super::*;

fn set_of(secrets: Vec<(String, Reach)>) -> SecretSet {
    let mut set = SecretSet::default();
    for (text, reach) in secrets {
        set.insert(&text, reach);
    }
    set
}

fn hidden(set: &SecretSet, text: &str, reach: Reach) -> String {
    search::replace(text, set.find(text.as_bytes(), reach)).into_owned()
}

fn without(secret: &str, text: &str) -> String {
    hidden(
        &set_of(vec![(secret.to_owned(), Reach::of(secret))]),
        text,
        Reach::AfterLabel,
    )
}

#[test]
fn hides_a_secret_however_it_is_escaped() {
    for (secret, form) in [
        ("p@ss w/rd", "p%40ss%20w%2Frd"),
        ("p@ss w/rd", "p%40ss+w%2frd"),
        ("p@ss w/rd", r"p@ss\ w\/rd"),
        ("a\"b\\c&é", r#"a\"b\\c\u0026\u00e9"#),
        ("it's-me", r"it'\''s-me"),
        ("it's-me", r#"it'"'"'s-me"#),
        ("a'\\é1", r#"a\'"\'"\'\\\\\\u00e91"#),
        ("é'''1x", r"\xc3\xa9\'\'\'1x"),
        ("100%25", "100%2525"),
        ("<a&b'é1", "&lt;a&amp;b&#x27;&#233;1"),
        (r"a\\b1", r"a\\\\b1"),
    ] {
        assert_eq!(
            without(secret, &format!("x{secret}x <{form}>")),
            "x...x <...>",
            "{form}"
        );
    }
}

#[test]
fn ordinary_secret_is_hidden_only_where_it_can_be_told_from_other_text() {
    for (secret, text, expected) in [
        (
            "7",
            "n7 term 7 --password 7 --password 71",
            "n7 term 7 --password ... --password 71",
        ),
        (
            "postgres",
            "postgres://postgres:postgres@h",
            "postgres://postgres:...@h",
        ),
        (
            "test-secret",
            r#"{"token": "test-secret"} test-secret"#,
            r#"{"token": "..."} test-secret"#,
        ),
        ("sesame", "open sesame, sesames", "open ..., sesames"),
        ("123456", "pin 123456 at 1234567", "pin ... at 1234567"),
    ] {
        assert_eq!(without(secret, text), expected);

        let set = set_of(vec![(secret.to_owned(), Reach::of(secret))]);
        assert_eq!(hidden(&set, text, Reach::Anywhere), text, "data stays as it is");
    }
}

#[test]
fn overlapping_secrets_leave_no_part() {
    let set = set_of(
        ["abc123def", "123defXYZ", "c123"]
            .map(|it| (it.to_owned(), Reach::Anywhere))
            .into(),
    );
    assert_eq!(hidden(&set, "<abc123defXYZ>", Reach::AfterLabel), "<...>");
}

#[test]
fn finds_what_a_text_labels_as_secret() {
    for text in [
        "db --requirepass 'Zq7 marmalade' --sync no",
        "db --API-KEY=Zq7marmalade",
        "db --requirepass marmalade",
        "mysql -pZq7marmalade",
        "consul -encrypt Zq7marmalade==",
        "requirepass Zq7&marmalade\nport 1",
        "erlang_cookie: Zq7marmalade",
        "password:\n  - Zq7marmalade\n  - Zq8marmalade\nport: 1",
        "passwords = 2\ntoken = [\"Zq7marmalade\", \"Zq8marmalade\"]",
        r#"{"password":"Zq7marmalade","user":"app"}"#,
        "curl -H 'Authorization: Bearer Zq7marmalade' http://h",
        "curl http://h/?token=Zq7marmalade&a=1",
        "psql postgres://app:Zq7%40marmalade@{client}/db # Zq7@marmalade",
        "CREATE USER app PASSWORD 'Zq7marmalade'",
    ] {
        let shown = hidden(&set_of(labels::secrets_in_text(text)), text, Reach::AfterLabel);
        assert!(!shown.contains("Zq") && !shown.contains("marmalade"), "{shown}");
    }
}

#[test]
fn ordinary_settings_are_no_secrets() {
    for text in [
        "etcd --initial-cluster-token tribunal1 --key node1.pem -peerAddr n1 -p2pPort=7000",
        "initdb --auth=scram-sha-256 --no-password db --password {option.password} --token $TOKEN",
        "db --fencing-token off --password-file secret.txt --credentials /etc/db",
        "echo the token expired; get key k1",
        "ssh://me@host:22 postgres://app:{option.password}@host",
    ] {
        assert_eq!(labels::secrets_in_text(text), [], "{text}");
    }
    assert_eq!(labels::secrets_in_setting("PWD", "/no/Such1Directory"), []);
}

#[test]
fn hides_unmarked_passwords_of_connection_strings() {
    assert_eq!(
        hide("dial redis://:QQ@a:1, http://b:2379,me@c and \"host=h Password='Q Q' sslpassword=QQ\""),
        "dial redis://:...@a:1, http://b:2379,me@c and \"host=h Password='...' sslpassword=...\""
    );
}

#[test]
fn truncated_text_loses_the_beginning_of_a_secret() {
    mark("Yx3truncated@é1");
    for cut in [
        "Yx3truncated%4",
        "Yx3truncated%40",
        r"Yx3truncated@\\u00",
        "Yx3truncated@\u{fffd}",
    ] {
        assert_eq!(hide_truncated(&format!("cut at {cut}")), "cut at ...");
    }
    assert_eq!(hide_truncated("cut at Yx3trun"), "cut at ...");
    assert_eq!(hide("ends with Yx3trun"), "ends with Yx3trun");
}

#[test]
fn secret_is_hidden_at_any_offset_from_the_end_of_a_chunk() {
    let set = set_of(vec![
        ("Zq7@x".to_owned(), Reach::Anywhere),
        ("7".to_owned(), Reach::AfterLabel),
    ]);
    let tail = " ".repeat(1_000);
    let held_back = set.match_bytes_max() + 64;
    for offset in (0..20).chain(held_back - 2..held_back + 20) {
        let padding = " ".repeat((1 << 20) - offset);
        let mut copy = Vec::new();
        let text = format!("{padding}Zq7%40x token=7 7{tail}");
        assert!(files::copy_without_secrets(&set, text.as_bytes(), &mut copy).expect("copied"));
        assert!(
            copy == format!("{padding}... token=... 7{tail}").as_bytes(),
            "offset {offset}"
        );
    }
}

#[test]
fn cleaning_a_directory_changes_no_file_outside() {
    mark("Wv5inFiles");
    let top = tempfile::tempdir().expect("a directory");
    let [own, run] = ["own", "run"].map(|name| top.path().join(name));
    fs::create_dir_all(run.join("data")).expect("created");
    fs::write(&own, "a Wv5inFiles b").expect("written");
    fs::write(run.join("clean"), "a b").expect("written");
    fs::hard_link(&own, run.join("data/hard")).expect("linked");
    symlink(&own, run.join("soft")).expect("linked");
    symlink(top.path(), run.join("parent")).expect("linked");

    let changed = hide_in_files(&run, |_| true).expect("cleaned");
    assert_eq!(changed, [std::path::Path::new("data/hard")]);
    assert_eq!(fs::read_to_string(run.join("data/hard")).expect("read"), "a ... b");
    assert_eq!(fs::read_to_string(own).expect("read"), "a Wv5inFiles b");
}

#[test]
fn hides_basic_credentials_and_the_value_of_a_cookie() {
    use base64::Engine as _;

    mark("Ku4basicAuth");
    for name in ["a", "ab", "abc"] {
        let encoded = base64::engine::general_purpose::STANDARD.encode(format!("{name}:Ku4basicAuth"));
        let hidden = hide(&encoded);
        assert!(
            hidden.contains(HIDDEN) && hidden.len() <= encoded.len() - 12,
            "{hidden}"
        );
    }

    mark_setting("Cookie", "theme=dark; session=Jt6cookieValue");
    assert_eq!(hide("dark Jt6cookieValue"), "dark ...");
}

#[test]
fn compressed_log_is_cleaned_even_without_its_end() {
    use std::io::{Read as _, Write as _};

    mark("Hs2compressed");
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    encoder.write_all(&b"a Hs2compressed\n".repeat(9)).expect("written");
    let bytes = encoder.finish().expect("finished");

    for length in [bytes.len(), bytes.len() - 4] {
        let top = tempfile::tempdir().expect("a directory");
        let path = top.path().join("log.1.gz");
        fs::write(&path, &bytes[..length]).expect("written");
        hide_in_files(top.path(), |_| true).expect("cleaned");

        let mut text = String::new();
        let mut decoder = flate2::read::GzDecoder::new(fs::File::open(path).expect("opened"));
        decoder.read_to_string(&mut text).expect("read");
        assert_eq!(text, "a ...\n".repeat(9));
    }
}
