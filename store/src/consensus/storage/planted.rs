//! Planted defects that act where a committed command is applied.

use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_proto::etcdserverpb::{RequestOp, TxnRequest};
use tribunal_proto::peer::{Command, CommandReply, command};

use crate::defect::{Defect, Defects};
use crate::kv::Kv;

/// Applies a command. `has_waiter` is true if a client's request waits for the reply on this member.
pub(super) fn apply_with_defects(kv: &mut Kv, command: &Command, has_waiter: bool, defects: &Defects) -> CommandReply {
    match &command.request {
        Some(command::Request::Txn(txn)) if !has_waiter && defects.contains(&Defect::RefusedByOneMember) => {
            kv.apply(&Command {
                operation: command.operation,
                request: Some(command::Request::Txn(without_reads(txn))),
                caller: command.caller,
            })
        }
        Some(command::Request::Compact(_)) if defects.contains(&Defect::CompactedReadAnswered) => {
            kv.apply_and_forget_compaction(command)
        }
        _ => kv.apply(command),
    }
}

/// Removes the reads from a transaction, and with them the errors that they would cause.
fn without_reads(txn: &TxnRequest) -> TxnRequest {
    let branch = |operations: &[RequestOp]| {
        let writes = operations.iter().filter_map(|operation| match &operation.request {
            Some(Request::RequestRange(_)) => None,
            Some(Request::RequestTxn(nested)) => Some(Request::RequestTxn(without_reads(nested))),
            other => other.clone(),
        });
        writes.map(|request| RequestOp { request: Some(request) }).collect()
    };
    TxnRequest {
        compare: txn.compare.clone(),
        success: branch(&txn.success),
        failure: branch(&txn.failure),
    }
}
