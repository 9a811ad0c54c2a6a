//! Tests of a whole member through its listeners. Each test has a loopback address of its own.

mod gateway;
mod members;
mod routes;
mod tokens;

use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};

use super::{NodeConfig, run};

const CLIENT: u16 = 2379;
const PEER: u16 = 2380;
const METRICS: u16 = 2381;

/// Time limit of a test, far more than it takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The address of a member, by its last byte.
#[derive(Clone, Copy)]
struct Member(u8);

impl Member {
    fn address(self, port: u16) -> String {
        format!("127.83.50.{}:{port}", self.0)
    }

    fn urls(self, port: u16) -> Vec<String> {
        vec![format!("http://{}", self.address(port))]
    }

    /// Returns the configuration of a cluster of this member alone. [`Member::run`] sets its directory.
    fn config(self) -> NodeConfig {
        NodeConfig {
            heartbeat_ms: 50,
            election_ms: 500,
            metrics_urls: self.urls(METRICS),
            bcrypt_cost: 4,
            ..NodeConfig::alone("n1", "".into(), self.urls(CLIENT), self.urls(PEER))
        }
    }

    /// Runs a cluster of this member alone, and the test once it is healthy.
    async fn run(self, mut config: NodeConfig, test: impl Future<Output = ()>) {
        let directory = tempfile::tempdir().expect("a directory");
        config.data_dir = directory.path().join("data");
        let test = async {
            while self.http(METRICS, "GET /health", "", "").await.0 != 200 {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Box::pin(test).await;
        };
        let ended = tokio::time::timeout(TIMEOUT, run(config, test)).await;
        ended.expect("the test ends in time").expect("the member runs");
    }

    /// Sends an HTTP request. Returns the status and the whole body, or the status 0 if there is no HTTP response.
    async fn http(self, port: u16, line: &str, headers: &str, body: &str) -> (u16, String) {
        let Ok(mut stream) = TcpStream::connect(self.address(port)).await else {
            return (0, String::new());
        };
        let request = format!(
            "{line} HTTP/1.0\r\n{headers}Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut response = Vec::new();
        // A listener that does not speak HTTP/1 may reset the connection.
        let _ = stream.read_to_end(&mut response).await;
        let response = String::from_utf8_lossy(&response);
        let status = response
            .strip_prefix("HTTP/1.")
            .and_then(|rest| rest.get(2..5)?.parse().ok());
        let (_, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        (status.unwrap_or(0), body.to_owned())
    }

    /// Calls the gateway, with a token unless that is empty.
    async fn call(self, token: &str, path: &str, body: Value) -> (u16, Value) {
        let headers = match token {
            "" => String::new(),
            token => format!("Authorization: {token}\r\n"),
        };
        let (status, body) = self
            .http(CLIENT, &format!("POST /v3/{path}"), &headers, &body.to_string())
            .await;
        (status, serde_json::from_str(&body).expect(&body))
    }

    async fn succeed(self, token: &str, path: &str, body: Value) -> Value {
        let (status, response) = self.call(token, path, body).await;
        assert_eq!(status, 200, "{path}: {response}");
        response
    }

    /// Enables authentication, and returns a token of `root`.
    async fn enable_auth(self) -> String {
        self.succeed("", "auth/user/add", json!({"name": "root", "password": "old"}))
            .await;
        self.succeed("", "auth/user/grant", json!({"user": "root", "role": "root"}))
            .await;
        self.succeed("", "auth/enable", json!({})).await;
        self.log_in("old").await
    }

    async fn log_in(self, password: &str) -> String {
        let response = self
            .succeed("", "auth/authenticate", json!({"name": "root", "password": password}))
            .await;
        response["token"].as_str().expect("a token").to_owned()
    }

    async fn channel(self, port: u16) -> Channel {
        let endpoint = Endpoint::from_shared(self.urls(port).remove(0)).expect("a URL");
        endpoint.connect().await.expect("connected")
    }
}
