//! The built-in SQL clients against real servers: verdicts, cleanup, secrets, and the outcomes of errors.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

mod logins;
mod replication;
mod server;
mod setup;

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tribunal_clients::{Api, Endpoint, Options, Service, Url};
use tribunal_maelstrom::Body;

use self::server::{PASSWORD, Product, Server, wait_until};
use crate::support;

/// These flags make a pass independent of the machine's speed.
const SHORT: &str = "--time-limit 2s --rate 200 --min-ok 1 --op-timeout 20s --liveness-bound 2m --no-sensitivity";

fn command(directory: &Path, words: &str) -> Command {
    let mut command = Command::new(support::program());
    command
        .args(words.split_whitespace())
        .current_dir(directory)
        .env("HOME", directory);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Checks the exit code, and that the password was not printed. Returns all output.
#[track_caller]
fn text_of(output: Output, code: i32) -> String {
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    assert!(
        output.status.code() == Some(code) && !text.contains("hunter"),
        "{}: {text}",
        output.status
    );
    text
}

#[track_caller]
fn tribunal(directory: &Path, words: &str, code: i32) -> String {
    text_of(command(directory, words).output().unwrap(), code)
}

fn assert_no_password(path: &Path) {
    if path.is_dir() {
        return fs::read_dir(path)
            .unwrap()
            .for_each(|entry| assert_no_password(&entry.unwrap().path()));
    }
    let bytes = match path.extension().is_some_and(|extension| extension == "gz") {
        true => Command::new("gzip").arg("-dc").arg(path).output().unwrap().stdout,
        false => fs::read(path).unwrap(),
    };
    assert!(
        !String::from_utf8_lossy(&bytes).contains("hunter"),
        "{}",
        path.display()
    );
}

fn rejects_bad_logins_before_the_run(server: &Server, directory: &Path) {
    for (login, expected) in [
        ("app:hunter3".to_owned(), "cannot log in"),
        (format!("app:{}", PASSWORD[0]), "not encoded correctly"),
        (format!("reader:{}", PASSWORD[1]), "cannot create and use tables"),
    ] {
        let text = tribunal(directory, &format!("run --url {}", server.url(&login)), 64);
        assert!(text.contains(expected), "{text}");
    }
    tribunal(directory, &format!("run {}", server.url("app:hunter3")), 64);
    assert!(!directory.join("runs").exists());
}

fn keeps_its_promises_and_leaves_nothing(server: &Server, promises: [&str; 4]) {
    let directory = TempDir::new().unwrap();
    let before = server.contents();
    let directory = directory.path();
    let url = server.app_url();
    rejects_bad_logins_before_the_run(server, directory);

    let text = tribunal(
        directory,
        &format!("run --url {url} --isolation all --seed 2 --json {SHORT}"),
        0,
    );
    let table: Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
    let checked = table["levels"]
        .as_array()
        .unwrap()
        .iter()
        .map(|level| &level["promise"]);
    assert!(checked.eq(&promises), "{table}");
    assert!(directory.join("runs/isolation/latest/isolation.html").exists());

    let alone =
        format!("run --url {url} --isolation read-committed --consistency serializable --concurrency 1 {SHORT}");
    assert!(tribunal(directory, &alone, 3).contains("no two transactions were open at the same time"));

    // Ten clients on two keys pause inside their transactions, which causes anomalies many times a second. The run
    // continues until it has one.
    let weak = "--isolation read-committed --consistency serializable --keys 2 --rate 300 --time-limit 5m --fail-fast";
    tribunal(directory, &format!("run --url={url} {weak}"), 1);
    let sql = fs::read_to_string(directory.join("runs/run/latest/findings/1/statements.sql")).unwrap();
    assert!(
        sql.contains("ISOLATION LEVEL READ COMMITTED") && sql.contains(" FROM tribunal_"),
        "{sql}"
    );
    let report = fs::read_to_string(directory.join("runs/run/latest/report.json")).unwrap();
    assert!(!report.contains("power-failure"), "no fault applies to a URL");
    assert!(tribunal(directory, "run --from runs/run/latest", 64).contains("if you trust it, add --url"));

    let mut endless = command(
        directory,
        &format!("run --url {} --name cut --time-limit 1h", server.url("app")),
    );
    let child = endless
        .env("PGPASSWORD", PASSWORD[0])
        .env("MYSQL_PWD", PASSWORD[0])
        .spawn()
        .unwrap();
    let history = directory.join("runs/cut/latest/history.jsonl");
    wait_until("an operation succeeds", || {
        fs::read_to_string(&history).is_ok_and(|text| text.contains("\"ok\""))
    });
    assert_ne!(server.contents(), before);
    kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGINT).unwrap();
    text_of(child.wait_with_output().unwrap(), 130);

    assert_eq!(server.contents(), before);
    assert_no_password(directory);
}

/// Sets up the client of a workload, whose first table is `NAME_0`. Its later connections are cut right after they have
/// delivered a statement that contains `cut_at`.
async fn set_up(server: &Server, workload: &str, name: &str, cut_at: &'static str) -> Arc<dyn Service> {
    let url: Url = server.app_url().parse().unwrap();
    let api = Api::of(&url).unwrap();
    let is_set_up = Arc::new(AtomicBool::new(false));
    let node = Arc::new({
        let address = server.address();
        let is_set_up = Arc::clone(&is_set_up);
        move || {
            let cut_at = if is_set_up.load(Ordering::SeqCst) {
                cut_at
            } else {
                "never"
            };
            Box::pin(through_proxy(address.clone(), cut_at)) as _
        }
    });
    let options = Options {
        name: name.to_owned(),
        workload: workload.to_owned(),
        ..Options::default()
    };

    let service = (api.open)(vec![Endpoint { url, node: Some(node) }], &options).unwrap();
    service.set_up().await.unwrap();
    is_set_up.store(true, Ordering::SeqCst);
    service
}

#[expect(clippy::disallowed_methods, reason = "the proxy is real")]
async fn through_proxy(address: String, cut_at: &'static str) -> std::io::Result<TcpStream> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let own = TcpStream::connect(listener.local_addr()?).await?;
    let mut client = listener.accept().await?.0;
    let mut server = TcpStream::connect(address).await?;
    tokio::spawn(async move {
        let mut request = [0; 4096];
        let mut response = [0; 4096];
        loop {
            tokio::select! {
                Ok(length @ 1..) = client.read(&mut request) => {
                    server.write_all(&request[..length]).await?;
                    if String::from_utf8_lossy(&request[..length]).contains(cut_at) {
                        // The server performs the statement, but the client does not get its response.
                        return server.read(&mut response).await.map(drop);
                    }
                }
                read = server.read(&mut response) => match read? {
                    0 => return Ok(()),
                    length => client.write_all(&response[..length]).await?,
                },
            }
        }
    });
    Ok(own)
}

/// Sends a request that fails. Returns whether the failure is definite, and its text.
async fn failure(service: &dyn Service, request: Body) -> (bool, String) {
    let mut connection = service.connect(0, Some(0)).await.unwrap();
    let response = connection.call(&request).await;
    let (code, text) = response.as_error().unwrap_or_else(|| panic!("{response:?}"));
    let failure = (code.is_definite(), text.to_owned());
    if connection.is_open() {
        // MySQL would commit what is left of the failed transaction when the next one starts.
        assert_eq!(connection.call(&Body::of_type("ready")).await.kind(), Some("ready_ok"));
    }
    failure
}

fn add(element: i64) -> Body {
    Body::of_type("add").with("element", element)
}

async fn a_cut_is_indeterminate_only_during_the_commit(server: &Server) {
    for (name, cut_at, is_definite, rows) in [("early", "VALUES ('1'", true, ""), ("late", "COMMIT", false, "1\n")] {
        let service = set_up(server, "set", name, cut_at).await;
        assert_eq!(failure(&*service, add(1)).await.0, is_definite, "{cut_at}");
        assert_eq!(server.sql(&format!("SELECT val FROM {name}_0")), rows);
    }
}

#[tokio::test]
#[ignore = "full tier: runs every isolation level"]
async fn postgresql_isolation_levels_hold_and_errors_are_classified() {
    let Some(server) = Server::start(Product::Postgres) else {
        return;
    };
    let promises = ["read-committed", "read-committed", "snapshot-isolation", "serializable"];
    keeps_its_promises_and_leaves_nothing(&server, promises);
    a_cut_is_indeterminate_only_during_the_commit(&server).await;

    let service = set_up(&server, "set", "errors", "never").await;
    let at_commit = |statement: &str| {
        server.sql(&format!(
            "CREATE OR REPLACE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN {statement}; END$$"
        ))
    };
    at_commit("RETURN NULL");
    server.sql(
        "CREATE CONSTRAINT TRIGGER fail AFTER INSERT ON errors_0 INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fail()",
    );
    for (codes, expected) in [("40001 40P01 23505 25006 25P02", true), ("40003 08006", false)] {
        for code in codes.split(' ') {
            at_commit(&format!("RAISE SQLSTATE '{code}'"));
            let (is_definite, text) = failure(&*service, add(1)).await;
            assert!(is_definite == expected && text.contains(code), "{code}: {text}");
        }
    }
    at_commit("PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(60)");
    let (is_definite, text) = failure(&*service, add(1)).await;
    assert!(!is_definite && text.contains("57P01"), "{text}");
    server.sql("ALTER USER app SET default_transaction_read_only = on");
    let (is_definite, text) = failure(&*service, add(1)).await;
    assert!(is_definite && text.contains("25006"), "{text}");
}

#[tokio::test]
#[ignore = "full tier: runs every isolation level"]
async fn mariadb_isolation_levels_hold_and_errors_are_classified() {
    let Some(server) = Server::start(Product::Mariadb) else {
        return;
    };
    let promises = [
        "read-uncommitted",
        "read-committed",
        "snapshot-isolation",
        "serializable",
    ];
    keeps_its_promises_and_leaves_nothing(&server, promises);
    a_cut_is_indeterminate_only_during_the_commit(&server).await;

    let service = set_up(&server, "append", "errors", "never").await;
    let both = || Body::of_type("txn").with("txn", json!([["append", "a", 1], ["append", "b", 2]]));
    // A lock wait timeout undoes only its statement, so the client must undo the first append.
    server.sql("SET GLOBAL innodb_lock_wait_timeout = 0; INSERT INTO errors_0 VALUES ('a', 'a', '0'), ('b', 'b', '0')");
    let mut holder = server
        .client("test")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lock = b"BEGIN; SELECT val FROM errors_0 WHERE id = 'b' FOR UPDATE;\n";
    holder.stdin.as_mut().unwrap().write_all(lock).unwrap();
    BufReader::new(holder.stdout.as_mut().unwrap())
        .read_line(&mut String::new())
        .unwrap();
    let (is_definite, text) = failure(&*service, both()).await;
    assert!(is_definite && text.contains("1205"), "{text}");
    holder.wait().unwrap();
    for code in ["1213", "1020", "1047"] {
        server.sql(&format!(
            "DELIMITER //\nCREATE OR REPLACE TRIGGER fail BEFORE UPDATE ON errors_0 FOR EACH ROW \
             IF NEW.id = 'b' THEN SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = {code}; END IF//"
        ));
        let (is_definite, text) = failure(&*service, both()).await;
        assert!(is_definite && text.contains(code), "{code}: {text}");
    }
    assert_eq!(server.sql("SELECT val FROM errors_0"), "0\n0\n");
}

#[test]
fn postgresql_password_is_neither_printed_nor_stored() {
    let Some(server) = Server::start(Product::Postgres) else {
        return;
    };
    let directory = TempDir::new().unwrap();
    let directory = directory.path();
    let url = server.app_url();
    let before = server.contents();

    let words = format!("search --url {url} --budget 1h --jobs 1 --time-limit 10m --rate 50");
    let mut search = command(directory, &words).spawn().unwrap();
    wait_until("the first test starts", || {
        assert_eq!(search.try_wait().unwrap(), None, "the search ended early");
        server.contents() != before
    });
    kill(Pid::from_raw(search.id().cast_signed()), Signal::SIGINT).unwrap();
    let text = text_of(search.wait_with_output().unwrap(), 130);
    let resume = text.lines().find(|line| line.starts_with("resume:"));
    assert!(resume.is_some_and(|line| line.contains(&server.url("app"))), "{text}");

    // A URL can also be the value of a system file's option.
    let system = format!(
        "name = 'db'\nendpoints = ['{}']\noptions.url = ''\nclient = {{ api = 'postgres', url = '{{option.url}}' }}",
        server.address()
    );
    fs::write(directory.join("db.toml"), system).unwrap();
    let option = url.replace(&server.address(), "{client}");
    tribunal(
        directory,
        &format!("run --system db.toml:url={option} --concurrency 2 {SHORT}"),
        0,
    );
    tribunal(directory, &format!("rerun runs/run/latest --dry-run -- --url {url}"), 0);

    assert_eq!(server.contents(), before);
    assert_no_password(directory);
}

#[test]
#[ignore = "full tier: runs every workload, and a cluster with a fault"]
fn every_workload_passes_on_postgresql_and_it_survives_kill() {
    let Some(server) = Server::start(Product::Postgres) else {
        return;
    };
    let directory = TempDir::new().unwrap();
    let url = server.app_url();
    for workload in ["register", "set", "bank", "rw-register", "listing"] {
        tribunal(directory.path(), &format!("run --url {url} -w {workload} {SHORT}"), 0);
    }
    drop(server);
    // The user `nobody` must reach the data directory.
    fs::set_permissions(&directory, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    fs::write(
        directory.path().join("kill.toml"),
        "steps = [{ fault = \"kill\", at = \"1s\", for = \"100ms\" }]\nrest = \"1h\"\n",
    )
    .unwrap();
    let flags = SHORT.replace("--time-limit 2s", "--time-limit 4s");
    let words = format!("run --system postgres:isolation=repeatable-read --disk real --nemesis kill.toml {flags}");
    let text = tribunal(directory.path(), &words, 0);
    assert!(text.contains("REPEATABLE READ promises snapshot-isolation"), "{text}");
}
