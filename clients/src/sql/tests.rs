//! The outcomes of transactions on a scripted connection, and the protocols on arbitrary bytes. `tests/e2e/sql/mod.rs`
//! uses real servers.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tribunal_maelstrom::Body;

use super::dialect::{Dialect, PromisedConsistency};
use super::overlap::OverlapCounter;
use super::session::{Session, SessionPlan};
use super::topology::WriteRule;
use super::wire::{Rows, SqlConnection, SqlError, broken_connection_error};
use super::{mysql, postgres};
use crate::net::Stream;
use crate::{Connection as _, Isolation};

/// Fails the statements that start with a word: with a code, or else by losing the connection.
struct FailingWire(&'static str, Option<&'static str>);

impl SqlConnection for FailingWire {
    fn query<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Rows, SqlError>> {
        let result = match self.1 {
            _ if !sql.starts_with(self.0) => Ok(Rows::default()),
            Some(code) => Err(SqlError::from_server(code, b"scripted")),
            None => Err(broken_connection_error("cut")),
        };
        Box::pin(async { result })
    }
}

/// Never responds to the statements that start with a word.
struct HangingWire(&'static str);

impl SqlConnection for HangingWire {
    fn query<'a>(&'a mut self, sql: &'a str) -> BoxFuture<'a, Result<Rows, SqlError>> {
        match sql.starts_with(self.0) {
            true => Box::pin(std::future::pending()),
            false => Box::pin(async { Ok(Rows::default()) }),
        }
    }
}

fn session(dialect: &'static Dialect, wire: impl SqlConnection + 'static) -> Session {
    let plan = SessionPlan {
        workload: "set".to_owned(),
        level: Isolation::Serializable,
        promise: PromisedConsistency::Serializable,
        tables: vec!["t".to_owned()],
        range_tables: Vec::new(),
        features: Vec::new(),
        reads_replicas: false,
        overlaps: OverlapCounter::default(),
    };
    Session::new(
        dialect,
        Arc::new(plan),
        Box::new(wire),
        WriteRule::UnlessReadOnly,
        None,
        (1, 1),
    )
}

#[test]
fn timeout_is_indeterminate_only_during_commit() {
    for (statement, is_harmless) in [("BEGIN", true), ("INSERT", true), ("COMMIT", false)] {
        let mut session = session(&postgres::DIALECT, HangingWire(statement));
        let request = Body::of_type("add").with("element", 1);
        assert!(session.call(&request).now_or_never().is_none());
        assert_eq!(session.is_harmless_to_abandon(), is_harmless, "{statement}");
    }
}

/// Returns whether the failure of an insert is definite, and the first word of the last statement.
async fn outcome(dialect: &'static Dialect, wire: FailingWire) -> (bool, String) {
    let mut session = session(dialect, wire);
    let response = session.call(&Body::of_type("add").with("element", 1)).await;
    let is_definite = response.as_error().expect("it fails").0.is_definite();
    assert!(
        is_definite || !session.is_open(),
        "the state of the transaction is unknown"
    );
    let last = session.take_statements().pop().unwrap();
    (is_definite, last.split(' ').next().unwrap().to_owned())
}

#[tokio::test]
async fn only_known_commit_errors_are_definite() {
    for (dialect, definite, indeterminate) in [
        (
            &postgres::DIALECT,
            "40001 40P01 23505 25006 25P02",
            "40003 57P01 08006 XX000",
        ),
        (&mysql::DIALECT, "1213 1020 1047 3101 8002 9007", "1180 1205 1317 1053"),
    ] {
        for code in definite
            .split(' ')
            .chain(indeterminate.split(' '))
            .map(Some)
            .chain([None])
        {
            let expected = code.is_some_and(|code| definite.contains(code));
            assert_eq!(
                outcome(dialect, FailingWire("COMMIT", code)).await.0,
                expected,
                "{code:?}"
            );
            let last = if code.is_some() { "ROLLBACK" } else { "INSERT" };
            assert_eq!(
                outcome(dialect, FailingWire("INSERT", code)).await,
                (true, last.to_owned())
            );
        }
    }
}

/// Returns a connection on which the server sends these bytes and then closes it.
fn stream_with_response(bytes: &[u8]) -> Stream {
    Box::new(tokio::io::join(std::io::Cursor::new(bytes.to_vec()), tokio::io::sink()))
}

#[tokio::test]
async fn a_commit_that_postgresql_rolled_back_is_an_error() {
    let mut wire = postgres::wire::PostgresConnection::new(stream_with_response(b"C\0\0\0\x0dROLLBACK\0Z\0\0\0\x05I"));
    assert!(wire.query("COMMIT").await.unwrap_err().is_one_of(&["25P02"]));
}

#[tokio::test]
async fn corrupt_response_never_panics_and_truncated_response_fails() {
    type Open = fn(Stream) -> Box<dyn SqlConnection>;
    let cases: [(&[u8], Open); 2] = [
        (
            b"D\0\0\0\x11\0\x02\0\0\0\x031,2\xff\xff\xff\xffC\0\0\0\x0dSELECT 1\0Z\0\0\0\x05I",
            |stream| Box::new(postgres::wire::PostgresConnection::new(stream)),
        ),
        (
            b"\x01\0\0\x01\x02\x01\0\0\x02a\x01\0\0\x03b\x01\0\0\x04\xfe\x05\0\0\x05\x031,2\xfb\x01\0\0\x06\xfe",
            |stream| Box::new(mysql::wire::MysqlConnection::new(stream)),
        ),
    ];
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    for (response, open) in cases {
        assert_eq!(
            open(stream_with_response(response)).query("").await.unwrap().rows,
            [["1,2", "NULL"]]
        );
        for length in 0..response.len() {
            assert!(
                open(stream_with_response(&response[..length])).query("").await.is_err(),
                "{length}"
            );
        }
        for _ in 0..2_000 {
            let mut damaged = response.to_vec();
            for _ in 0..3 {
                damaged[rng.random_range(0..response.len())] = rng.random();
            }
            drop(open(stream_with_response(&damaged)).query("").await);
        }
    }
}
