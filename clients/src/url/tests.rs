//! The forms of connection strings, and the secrecy of their passwords. `sql/settings/tests.rs` has their meaning.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use super::*;
use crate::{redact_message, without_secrets};

const PIECES: [&str; 22] = [
    "", "7", "@", ":", "/", "?", "#", "&", "=", "%", "%40", "[", "]", "://", " ", "é", ";", "'", "\\", ",", "(", "+",
];

fn password_of(url: &Url) -> Option<&str> {
    url.parameter("password").or(url.password.as_ref().map(Secret::expose))
}

/// Each line has a form, its password, and the form in which it is printed.
const FORMS: &str = r"
    Postgres://a%40b:p@ss%2F@[::1]:5/my%20db?SSL_Mode=x | p@ss/ | postgres://a%40b@[::1]:5/my%20db?SSL_Mode=x
    postgres://u:p#?w@h/db | p#?w | postgres://u@h/db
    postgres://h/db?user=a@b&password=c@#d | c@#d | postgres://h/db?user=a%40b
    postgres://h?user=a@b&password=p | p | postgres://h?user=a%40b
    postgres://u:p@a:1,b,[::1]:3/db | p | postgres://u@/db?host=a,b,::1&port=1,,3
    postgres://u:p@%2Frun%2Fpg:5/db | p | postgres://u@/db?host=/run/pg&port=5
    postgres://u:p@h:/db? | p | postgres://u@h/db
    postgresql+psycopg2://u:p@h/db | p | postgresql+psycopg2://u@h/db
    jdbc:postgresql://h:5/db?user=u&password=a+b | a b | jdbc:postgresql://h:5/db?user=u
    host=h port = 5 dbname='my db' user=u password='a \'b\\' | a 'b\ | postgres://u@h:5/my%20db
    password=a://b@/c host=/run/pg passfile=f | a://b@/c | postgres://?host=/run/pg&passfile=f
    u:p@/:%41@tcp(h:5)/db?tls=true | p@/:%41 | mysql://u@h:5/db?tls=true
    u:p@unix(/run/a:b)/db | p | mysql://u@/db?host=/run/a:b
    u:p@/db | p | mysql://u@127.0.0.1:3306/db
    mysql://u:p%41@tcp(h:5)/db | pA | mysql://u@h:5/db
    mysql://u:p@(/run/sock)/db | p | mysql://u@/db?host=/run/sock
    s3://key:p@b/dir?secret_key=x&region=r | p | s3://b/dir?region=r";

#[test]
fn connection_strings_parse_and_print_as_urls() {
    for line in FORMS.lines().skip(1) {
        let [text, password, printed] = line.trim().split(" | ").collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let url: Url = text.parse().unwrap_or_else(|error| panic!("{text}: {error}"));

        assert_eq!((password_of(&url), &*url.to_string()), (Some(password), printed));
        assert_eq!(without_secrets(&format!("--url={text}")), format!("--url={printed}"));
        assert_eq!(printed.parse::<Url>().unwrap().to_string(), printed);
    }
}

#[test]
fn malformed_text_is_rejected_without_password() {
    for text in [
        "h:5",
        "x://h:0",
        "x://h:65536",
        "x://[::1",
        "x://h/%ff",
        "x://h/%00",
        "x://user;QQ@host",
        "x://user:1/QQ@host",
        "host=h password='QQ",
        "host=h password=a QQ",
        "host=h user= password=QQ",
        "Host=h;Username=u;Password=QQ",
        "user;QQ@tcp(h)/db",
    ] {
        assert!(text.parse::<Url>().is_err(), "{text}");
        assert!(!without_secrets(text).contains("QQ"), "{text}");
    }
}

#[test]
fn unknown_parameter_is_named_unless_it_follows_password() {
    let error = |text: &str| {
        let url: Url = text.parse().unwrap();
        url.accept_only(&["ssl-mode", "password"]).unwrap_err().to_string()
    };
    assert!(error("x://h?sslMode=a&typo=b&password=c").contains("\"typo\""));
    assert!(!error("x://h?password=a&QQ=b").contains("QQ"));
}

#[test]
fn unencoded_password_is_never_printed() {
    for (first, second) in PIECES.iter().flat_map(|first| PIECES.map(|second| (first, second))) {
        for password in [format!("{first}QQ{second}QQ"), format!("1{first}QQ{second}")] {
            for text in [
                format!("postgres://user:{password}@host:1/db"),
                format!("user:{password}@tcp(host:1)/db"),
            ] {
                let redacted = without_secrets(&format!("--url={text}"));
                let shown = format!("{:?} {redacted}", text.parse::<Url>());
                assert!(!shown.contains("QQ"), "{text}: {shown}");
            }
        }
    }
}

fn random_text(rng: &mut ChaCha8Rng, marker: &str) -> String {
    let pieces = (0..rng.random_range(1..5)).map(|_| PIECES[rng.random_range(0..PIECES.len())]);
    pieces.map(|piece| format!("{marker}{piece}")).collect()
}

#[test]
fn random_url_parts_round_trip_in_every_syntax() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let quote = |text: &str| format!("'{}'", text.replace('\\', r"\\").replace('\'', r"\'"));
    for _ in 0..500 {
        let password = random_text(&mut rng, "QQ");
        let user = random_text(&mut rng, "u").replace([';', ':'], "");
        for (text, user) in [
            (
                format!("mysql://{}:{}@h:1/db", encode(&user), encode(&password)),
                &*user,
            ),
            (format!("jdbc:mysql://u@h:1/db?password={}", encode(&password)), "u"),
            (
                format!(
                    "password={} user={} host=h port=1 dbname=db",
                    quote(&password),
                    quote(&user)
                ),
                &user,
            ),
            (format!("u:{password}@tcp(h:1)/db"), "u"),
        ] {
            let url: Url = text.parse().unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(password_of(&url), Some(&*password), "{text}");

            let printed: Url = without_secrets(&text).parse().unwrap();
            assert_eq!(password_of(&printed), None, "{text}");
            assert_eq!(printed.user.as_deref(), Some(user), "{text}");
            assert_eq!((&*printed.host, printed.port, &*printed.path), ("h", Some(1), "db"));
        }

        let message = redact_message(&format!("cannot read \"host=h password={}\"", quote(&password)));
        assert!(!message.contains("QQ"), "{message}");
    }
}

#[test]
fn random_text_never_panics_and_prints_stably() {
    let mut rng = ChaCha8Rng::seed_from_u64(2);
    let starts = ["", "x://", "x://h/d?a=", "host=", "u@tcp(", "--url="];
    for _ in 0..5_000 {
        let marker = ["", "a"][rng.random_range(0..2)];
        let text = starts[rng.random_range(0..starts.len())].to_owned() + &random_text(&mut rng, marker);
        redact_message(&without_secrets(&text));

        if let Ok(url) = text.parse::<Url>() {
            let printed = url.to_string();
            assert_eq!(printed.parse::<Url>().map(|url| url.to_string()), Ok(printed), "{text}");
        }
    }
}
