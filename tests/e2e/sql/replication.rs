//! A run on servers that are already running leaves their replication intact.

use std::fs;
use std::sync::Arc;

use tempfile::TempDir;
use tribunal_clients::{Api, Endpoint, Options, Service};

use super::server::{PASSWORD, PORT, Product, Server, wait_until};
use super::{SHORT, tribunal};

/// Runs a short test on these URLs, checks its exit code, and returns its output.
#[track_caller]
fn run(urls: &[&str], code: i32) -> String {
    let words = format!("run -v --url {} --concurrency 2 {SHORT}", urls.join(" --url "));
    tribunal(TempDir::new().unwrap().path(), &words, code)
}

fn open(urls: &[&str]) -> Arc<dyn Service> {
    let endpoints = Vec::from_iter(urls.iter().map(|url| Endpoint {
        url: url.parse().unwrap(),
        node: None,
    }));
    let options = Options {
        name: "direct".to_owned(),
        workload: "set".to_owned(),
        ..Options::default()
    };
    (Api::of(&endpoints[0].url).unwrap().open)(endpoints, &options).unwrap()
}

#[tokio::test]
async fn mariadb_replica_gets_no_writes() {
    let Some(primary) = Server::start(Product::Mariadb) else {
        return;
    };
    let replica = Server::start(Product::Mariadb).unwrap();
    let primary_url = &primary.app_url();
    let replica_url = &replica.app_url();

    // So far, nothing shows which one is the primary.
    assert!(run(&[replica_url, primary_url], 64).contains("primary=on to each primary"));
    open(&[primary_url, primary_url]).check().await.unwrap();

    primary.sql("GRANT REPLICATION SLAVE ON *.* TO reader; RESET MASTER");
    replica.sql(&format!(
        "RESET MASTER;
         CHANGE MASTER TO MASTER_HOST = '{}', MASTER_PORT = {PORT}, MASTER_USER = 'reader', MASTER_PASSWORD = '{}'",
        primary.host, PASSWORD[0]
    ));
    // The replica's binary log has only the changes that did not come from the primary.
    let own_changes = || replica.sql("SELECT @@gtid_binlog_pos").trim().to_owned();

    // The replica is recognized whether it is stopped or running, and with or without the privilege to see that.
    for change in [
        "DO 0",
        "GRANT SLAVE MONITOR ON *.* TO app",
        "START SLAVE",
        "REVOKE SLAVE MONITOR ON *.* FROM app",
    ] {
        replica.sql(&format!("SET sql_log_bin = 0; {change}"));
        assert!(run(&[replica_url], 64).contains("replicates from another server"));
    }
    assert_eq!(own_changes(), "");
    open(&[&format!("{replica_url}?primary=on")]).check().await.unwrap();
    // Depending on its format, the log has the temporary table of that check.
    replica.sql("RESET MASTER");

    assert!(run(&[replica_url, primary_url], 0).contains("Serializable, on the primary"));
    primary.sql("INSERT INTO own VALUES (8)");
    assert_eq!(own_changes(), "");
    wait_until("the replica catches up", || replica.contents() == primary.contents());

    // Neither a client nor the cleanup moves to the replica when the primary is gone.
    let service = open(&[primary_url, replica_url]);
    service.set_up().await.unwrap();
    drop(primary);
    assert!(service.connect(1, Some(0)).await.is_err());
    service.tear_down().await.unwrap_err();
    assert_eq!(own_changes(), "");

    // The cleanup does follow a promotion.
    replica.sql("STOP SLAVE; RESET SLAVE ALL; GRANT SLAVE MONITOR ON *.* TO app");
    service.tear_down().await.unwrap();
    assert_eq!(replica.sql("SHOW TABLES"), "own\n");
}

#[tokio::test]
async fn postgresql_publications_and_subscribers_are_rejected() {
    let Some(server) = Server::start(Product::Postgres) else {
        return;
    };
    let url = &server.app_url();
    let directory = TempDir::new().unwrap();
    let client_url = url.replace(&server.address(), "{client}");
    let system = format!(
        "name = 'db'\nendpoints = ['{}']\nclient = {{ api = 'postgres', url = '{client_url}' }}",
        server.address()
    );
    fs::write(directory.path().join("db.toml"), system).unwrap();

    // A sequence also counts the attempts that fail.
    server.sql(
        "CREATE SEQUENCE attempts;
         CREATE FUNCTION count_attempt() RETURNS event_trigger SECURITY DEFINER LANGUAGE plpgsql
             AS $$BEGIN PERFORM nextval('attempts'); END$$;
         CREATE EVENT TRIGGER ddl ON ddl_command_start WHEN TAG IN ('CREATE TABLE', 'DROP TABLE')
             EXECUTE FUNCTION count_attempt()",
    );
    let has_written = || server.sql("SELECT is_called FROM attempts") == "t\n";

    for scope in ["ALL TABLES", "TABLES IN SCHEMA public"] {
        server.sql(&format!(
            "DROP PUBLICATION IF EXISTS feed; CREATE PUBLICATION feed FOR {scope}"
        ));
        let of_file = tribunal(directory.path(), &format!("run --system db.toml {SHORT}"), 4);
        for text in [run(&[url], 64), of_file] {
            assert!(
                text.contains("publication \"feed\"") && text.contains("publish=on"),
                "{text}"
            );
        }
    }
    assert!(!has_written());
    run(&[&format!("{url}?publish=on")], 0);
    assert!(has_written());

    server.sql("CREATE SCHEMA other; ALTER PUBLICATION feed SET TABLE own, TABLES IN SCHEMA other");
    open(&[url, url]).check().await.unwrap();

    server.sql("CREATE SUBSCRIPTION copy CONNECTION '' PUBLICATION feed WITH (connect = false)");
    assert!(run(&[url], 64).contains("replicates from another server"));
    assert!(run(&[url, &url.replace("/test", "/postgres")], 64).contains("logical subscriber"));
    open(&[&format!("{url}?primary=on")]).check().await.unwrap();

    server.sql("REVOKE SELECT ON pg_publication FROM PUBLIC");
    assert!(run(&[url], 64).contains("cannot check for publications"));
}
