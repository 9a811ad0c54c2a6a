use std::fs;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

fn translate(arguments: &str, variables: &[(&str, &str)]) -> Result<Translation, FlagError> {
    let values = "name data-dir config-file initial-cluster snapshot-count cert-file peer-key-file cipher-suites \
                  peer-cert-allowed-cn watch-progress-notify-interval log-level";
    let values = values.split(' ').map(|name| (name, FlagKind::Value));
    let switches = ["force-new-cluster", "client-cert-auth", "version"].map(|name| (name, FlagKind::Switch));
    let flags = values
        .chain(switches)
        .chain([("enable-grpc-gateway", FlagKind::Boolean)]);
    let arguments: Vec<String> = arguments.split_whitespace().map(str::to_owned).collect();
    let variables = variables.iter().map(|&(name, value)| (name.into(), value.into()));
    Translator::new(flags.map(|(name, kind)| (name.to_owned(), kind))).translate(&arguments, &variables.collect())
}

fn arguments(arguments: &str, variables: &[(&str, &str)]) -> String {
    translate(arguments, variables).expect(arguments).arguments.join(" ")
}

fn error(arguments: &str) -> String {
    translate(arguments, &[]).expect_err(arguments).to_string()
}

fn translate_file(text: &str) -> Result<Translation, FlagError> {
    let file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(file.path(), text).expect("written");
    translate(&format!("--config-file {} --name x", file.path().display()), &[])
}

#[test]
fn parses_one_or_two_dashes_and_inline_or_separate_values() {
    for text in ["--data-dir D", "-data-dir D", "--data-dir=D", "-data-dir=D"] {
        assert_eq!(arguments(text, &[]), "--data-dir=D", "{text}");
    }
    assert_eq!(arguments("--cert-file= --config-file=", &[]), "");
    assert_eq!(arguments("--no-such-flag=1", &[]), "--no-such-flag=1");
    assert_eq!(error("--data-dir"), "--data-dir needs a value");
    assert!(error("--no-such-flag 1").starts_with("--no-such-flag "));
    assert!(error("gateway").starts_with("\"gateway\" "));
}

#[test]
fn last_value_of_boolean_flag_wins() {
    assert_eq!(arguments("--force-new-cluster=true", &[]), "--force-new-cluster");
    assert_eq!(arguments("--force-new-cluster --force-new-cluster=false", &[]), "");
    assert_eq!(
        arguments("--enable-grpc-gateway --enable-grpc-gateway=0", &[]),
        "--enable-grpc-gateway=true --enable-grpc-gateway=false"
    );
    assert!(error("--client-cert-auth=yes").contains("true or false"));
}

#[test]
fn flag_overrides_environment_variable() {
    let variables = [
        ("ETCD_NAME", "v"),
        ("ETCD_DATA_DIR", "W"),
        ("HOME", "/"),
        ("ETCD_VERSION", "3.5.24"),
    ];
    assert_eq!(arguments("--name=f", &variables), "--name=f --data-dir=W");
    let notes = translate("", &variables).expect("translated").notes;
    assert_eq!(notes, ["ETCD_VERSION is not a setting of this server and is ignored"]);
}

#[test]
fn ignored_flag_produces_one_notice() {
    for text in [
        "--max-wals 5",
        "--pre-vote",
        "--enable-v2=false",
        "--experimental-initial-corrupt-check=true",
        "--feature-gates=InitialCorruptCheck=true",
        "--discovery-password=secret",
    ] {
        let Translation { arguments, notes } = translate(text, &[]).expect(text);
        assert_eq!((arguments.len(), notes.len()), (0, 1), "{text}: {notes:?}");
        assert!(
            notes[0].contains("has no effect") && !notes[0].contains("secret"),
            "{notes:?}"
        );
    }
    assert_eq!(
        arguments("--log-level info", &[]),
        "--log-level=info",
        "it is implemented"
    );
}

#[test]
fn rejects_discovery_without_initial_cluster() {
    assert!(error("--discovery-srv example.test").contains("--initial-cluster"));
    assert_eq!(arguments("--discovery-srv=", &[]), "");
    assert_eq!(
        arguments("--discovery-srv=example.test --initial-cluster=a=b", &[]),
        "--initial-cluster=a=b"
    );
}

#[test]
fn config_file_overrides_all_flags() {
    let text = "# mine\nname: n1\ndata-dir:\nsnapshot-count: 10000\nmax-wals: 5\ncipher-suites: [A, B]\n\
                experimental-watch-progress-notify-interval: 5000000000\n\
                client-transport-security:\n  cert-file: C\n  client-cert-auth: true\n\
                peer-transport-security:\n  key-file: K\n  trusted-ca-file: ''\n  allowed-cn:\n    - a\n    - b\n";
    for text in [text.to_owned(), format!("\u{feff}{}", text.replace('\n', "\r\n"))] {
        let Translation { arguments, notes } = translate_file(&text).expect("translated");
        assert_eq!(
            arguments.join(" "),
            "--name=n1 --snapshot-count=10000 --cipher-suites=A,B --watch-progress-notify-interval=5000000000ns \
             --cert-file=C --client-cert-auth --peer-key-file=K --peer-cert-allowed-cn=a,b"
        );
        assert_eq!(notes.len(), 2, "{notes:?}");
    }
    assert_eq!(translate_file("# nothing\n").expect("translated").arguments, [""; 0]);
    for text in ["name: [\n", "name: {a: b}\n", &"#".repeat(2 << 20)] {
        let error = translate_file(text).expect_err("rejected").to_string();
        assert!(error.starts_with("--config-file /"), "{error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn flag_translation_is_idempotent(
        text in "((-|--|)(name|pre-vote|version|experimental-|x|é|)(=|=0|=true|) ){0,5}"
    ) {
        if let Ok(first) = translate(&text, &[]) {
            let first = first.arguments.join(" ");
            prop_assert_eq!(arguments(&first, &[]), first);
        }
    }
}
