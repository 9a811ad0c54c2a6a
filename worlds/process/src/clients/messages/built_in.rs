//! The connection of a built-in client, with its timeouts.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::timeout;
use tribunal_clients::{BuiltInClient, ClientError, Connection};
use tribunal_maelstrom::{Body, ErrorCode};
use tribunal_workload::Failure;

use crate::support::harness::Harness;

/// The connection of one client to one endpoint, which is opened again when necessary.
pub(crate) struct BuiltInConnection {
    client: Arc<BuiltInClient>,
    endpoint: usize,
    /// The number of the workload's client; `None` for probes.
    number: Option<u32>,
    /// The mutex is never contended. It keeps `MessageClient` `Sync`.
    state: Mutex<State>,
}

#[derive(Default)]
enum State {
    #[default]
    Closed,
    /// A login to a distant server can take longer than one attempt, so the next attempt continues it.
    Opening(BoxFuture<'static, Result<Box<dyn Connection>, ClientError>>),
    Open(Box<dyn Connection>),
}

impl BuiltInConnection {
    pub(crate) fn new(client: Arc<BuiltInClient>, endpoint: usize, number: Option<u32>) -> Self {
        Self {
            client,
            endpoint,
            number,
            state: Mutex::default(),
        }
    }

    fn take_state(&mut self) -> State {
        std::mem::take(self.state.get_mut().unwrap_or_else(PoisonError::into_inner))
    }

    pub(super) async fn ensure_connected(&mut self, within: Duration) -> Result<(), Failure> {
        if let Some(error) = self.client.fatal_error() {
            Harness::current().report(error);
        }

        let mut opening = match self.take_state() {
            State::Open(connection) if connection.is_open() => {
                self.state = State::Open(connection).into();
                return Ok(());
            }
            State::Opening(opening) => opening,
            State::Open(_) | State::Closed => {
                let client = Arc::clone(&self.client);
                let endpoint = self.endpoint;
                let number = self.number;
                Box::pin(async move { client.connect(endpoint, number).await })
            }
        };
        match timeout(within, &mut opening).await {
            Ok(Ok(connection)) => {
                self.state = State::Open(connection).into();
                Ok(())
            }
            Ok(Err(error)) => Err(Failure::NotSent(error.to_string())),
            Err(_) => {
                self.state = State::Opening(opening).into();
                Err(Failure::NotSent(
                    "the server has not accepted the connection yet".to_owned(),
                ))
            }
        }
    }

    pub(super) async fn send_request(&mut self, body: &Body, within: Duration) -> Result<Body, Failure> {
        // Taken out, so that an abandoned call leaves no connection with an open request.
        let State::Open(mut connection) = self.take_state() else {
            return Err(Failure::NotSent("the client is not connected".to_owned()));
        };
        let response = timeout(within, connection.call(body)).await;
        let statements = connection.take_statements();
        if let Some(number) = self.number {
            self.client.record(number, statements);
        }
        let response = match response {
            Ok(response) => response,
            Err(_) if connection.is_harmless_to_abandon() => {
                return Ok(Body::error(
                    ErrorCode::TEMPORARILY_UNAVAILABLE,
                    "the transaction timed out before its commit",
                ));
            }
            Err(_) => return Err(Failure::Deadline),
        };
        self.state = State::Open(connection).into();
        Ok(response)
    }
}

impl fmt::Debug for BuiltInConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at endpoint {}", self.client, self.endpoint)
    }
}
