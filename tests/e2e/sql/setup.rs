//! What a run finds out and creates before its workload starts, and its ranges.

use std::fs;

use tempfile::TempDir;

use super::server::{Product, Server};
use super::{SHORT, tribunal};

#[test]
fn postgresql_phantom_is_violation_only_where_forbidden() {
    let Some(server) = Server::start(Product::Postgres) else {
        return;
    };
    server.sql(
        "CREATE SCHEMA \"My app\" AUTHORIZATION app; CREATE TABLE \"My app\".tribunal_0123456789ab_0 (id INT);
         GRANT SELECT ON \"My app\".tribunal_0123456789ab_0 TO app; REVOKE CREATE ON SCHEMA public FROM app",
    );
    let before = server.contents();
    let directory = TempDir::new().unwrap();
    let directory = directory.path();
    let url = format!("{}?schema=My%20app&connection_limit=1", server.app_url());

    // With many keys, few transactions conflict outside the ranges. The run continues until it has an anomaly.
    let weak = "--isolation repeatable-read --keys 100000 --rate 300 --time-limit 5m --op-timeout 20s --fail-fast";
    let words = format!("run --url {url} {weak} --consistency serializable");

    // Sometimes, a write skew on single rows ends the run first.
    let text = (0..10)
        .map(|_| tribunal(directory, &words, 1))
        .find(|text| text.contains("not serializable · write skew on a range (G2)"))
        .expect("a phantom within ten runs");
    for expected in [
        "tables: \"My app\".tribunal_",
        "found tables of other runs: tribunal_0123456789ab*",
        "or a pool: connection_limit",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    let sql = fs::read_to_string(directory.join("runs/run/latest/findings/1/statements.sql")).unwrap();
    assert!(sql.contains("WHERE sk BETWEEN"), "{sql}");

    tribunal(directory, "check runs/run/latest --consistency snapshot-isolation", 0);
    assert_eq!(server.contents(), before);
}

#[test]
fn mariadb_that_rejects_plain_write_exits_64() {
    let Some(server) = Server::start(Product::Mariadb) else {
        return;
    };
    server.sql("SET GLOBAL binlog_format = STATEMENT");
    let before = server.contents();
    let directory = TempDir::new().unwrap();

    let words = format!("run --url {} --isolation read-committed {SHORT}", server.app_url());
    let text = tribunal(directory.path(), &words, 64);
    assert!(
        text.contains("cannot write a row at READ COMMITTED") && text.contains("1665"),
        "{text}"
    );
    assert_eq!(server.contents(), before);
}

#[test]
fn mariadb_quotas_and_engines_without_transactions_exit_4() {
    let Some(server) = Server::start(Product::Mariadb) else {
        return;
    };
    let before = server.contents();
    let directory = TempDir::new().unwrap();
    let expect = |setting: &str, cause: &str| {
        server.sql(setting);
        let words = format!("run --url {} -w set --concurrency 20 --time-limit 5m", server.app_url());
        let text = tribunal(directory.path(), &words, 4);
        assert!(text.contains(cause), "{text}");
    };

    expect("SET GLOBAL default_storage_engine = MyISAM", "the engine MyISAM");
    server.sql("SET GLOBAL default_storage_engine = InnoDB");
    expect(
        "ALTER USER app WITH MAX_QUERIES_PER_HOUR 600",
        "MAX_QUERIES_PER_HOUR 600",
    );
    assert_eq!(server.contents(), before);

    // This one runs out during the workload.
    expect(
        "ALTER USER app WITH MAX_QUERIES_PER_HOUR 0 MAX_CONNECTIONS_PER_HOUR 15",
        "used up a quota",
    );
}
