//! Errors in the content of a report.

use std::io;

use crate::text::plural;

/// The reason why a report cannot be converted to events. The caller adds the file and the line.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReportError {
    #[error("expected an object with ClientId, Input, Call, Output and Return, or with Request and Responses")]
    MissingFields,
    #[error("the operation ends at {end}, before it starts at {start}")]
    EndsBeforeStart { start: i64, end: i64 },
    #[error("expected a request of type range, txn, leaseGrant, leaseRevoke, compact or defragment, found {0:?}")]
    UnknownRequestType(String),
    #[error("expected range-operation, put-operation or delete-operation, found {0:?}")]
    UnknownOperationType(String),
    #[error("expected put-operation or delete-operation, found {0:?}")]
    UnknownEventType(String),
    #[error("a request of type {0:?} has no content")]
    EmptyRequest(String),
    #[error("a {0} request has no response")]
    MissingResponse(&'static str),
    #[error("a txn has {}, but {}", plural(*operations, "operation"), plural(*results, "result"))]
    ResultCountMismatch { operations: usize, results: usize },
    #[error("too many clients")]
    TooManyClients,
    /// The receiver of the events returned an error.
    #[error(transparent)]
    EventRejected(io::Error),
}
