//! Tests of the parser as a whole.

use super::*;
use crate::system::template;

const TOY: &str = r#"
[node]
command = "python3 server.py --name {name} 'a b'"
[client]
command = ["python3", "client.py", "{client}"]
functions.register = ["read", "write"]
"#;

fn parse(text: &str) -> Result<SystemFile, String> {
    let path = Path::new("toy/store.toml");
    SystemFile::parse(path, Path::new("/w/toy/store.toml"), text).map_err(|error| error.to_string())
}

#[test]
fn a_short_file_is_enough() {
    let file = parse(TOY).expect("a system");
    assert_eq!(
        (file.name.as_str(), file.folder.as_path()),
        ("toy", Path::new("/w/toy"))
    );
    assert_eq!(file.default_workload(), Workload::Register);
    let Nodes::Started(node) = &file.nodes else {
        panic!("nodes that are started")
    };
    let words = node
        .command
        .render(&template::Values::of_endpoint(NodeId(2), &file.folder, "h:1"));
    assert_eq!(words, ["python3", "server.py", "--name", "n2", "a b"]);
}

#[test]
fn the_workloads_of_etcd_need_its_api_and_a_new_store() {
    let client = "[client]\napi = \"etcd\"\nfunctions.register = [\"read\", \"write\"]\n";
    let started = parse(&format!("[node]\ncommand = \"etcd\"\n{client}")).expect("a system");
    let names: Vec<&str> = started.functions().keys().map(|workload| workload.name()).collect();
    assert_eq!(names, ["register", "requests", "lease", "watch", "lock", "kubernetes"]);
    let running = format!("endpoints = [\"127.0.0.1:2379\"]\n{client}");
    assert_eq!(parse(&running).expect("a system").functions().len(), 1);
    let error = parse(&format!("{running}functions.watch = []")).expect_err("it has keys of its own");
    assert!(error.contains("watch needs an empty store"), "{error}");
    assert_eq!(parse(TOY).expect("a system").functions().len(), 1);
}

#[test]
fn each_mistake_is_told_with_its_place_and_what_would_be_right() {
    let changed = |from: &str, to: &str| {
        assert!(TOY.contains(from), "{from}");
        parse(&TOY.replacen(from, to, 1)).expect_err(to)
    };
    for (from, to, expected) in [
        ("[node]", "[node", "toy/store.toml:2:"),
        ("[node]", "[nodes]", "toy/store.toml:2:2: unknown field `nodes`"),
        (
            "{name}",
            "{nmae}",
            "toy/store.toml:3:11: there is no placeholder {nmae}",
        ),
        ("'a b'", "'a b", "toy/store.toml:3:11: a quote is not closed"),
        (
            "\"python3 server.py --name {name} 'a b'\"",
            "3",
            "toy/store.toml:3:11: expected a command",
        ),
        (
            "\"write\"",
            "\"wirte\"",
            "toy/store.toml:6:31: register has no function \"wirte\"; it has: read, write, cas",
        ),
        (
            ", \"write\"",
            "",
            "toy/store.toml:6:11: register needs the function \"write\" too",
        ),
        (
            "functions.register",
            "functions.registre",
            "toy/store.toml:6:11: no workload is called \"registre\"",
        ),
        (
            "[client]",
            "[fault.kil]\nstart=\"a\"\nstop=\"b\"\n[client]",
            "toy/store.toml:4:8: unknown fault \"kil\"; did you mean \"kill\"?",
        ),
        (
            "[client]",
            "disk = \"ram\"\n[client]",
            "toy/store.toml:4:8: unknown variant `ram`, expected `volatile` or `real`",
        ),
        (
            "[client]",
            "count = 0\n[client]",
            "toy/store.toml:4:9: expected a number from 1 to 9",
        ),
        (
            "[node]",
            "endpoints = [\"a:1\"]\n[node]",
            "nodes are started by a [node] or run already",
        ),
    ] {
        let error = changed(from, to);
        assert!(error.contains(expected), "{to}: {error}");
    }
    assert!(parse("").expect_err("nothing").contains("expected a table [node]"));
}
