//! Conditions, and transactions with several changes.

use std::assert_matches;

use tribunal_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use tribunal_proto::etcdserverpb::{Compare, response_op};

use super::*;

#[test]
fn evaluates_every_kind_of_compare() {
    let kv = filled();
    let versions = TargetUnion::Version;
    let value = |text| TargetUnion::Value(bytes(text));
    let create = TargetUnion::CreateRevision;
    let changed = TargetUnion::ModRevision;
    let lease = TargetUnion::Lease;
    // b: version 3, created at 3, changed at 6, value "3". The results are for =, >, <, !=.
    let cases = [
        (
            "b",
            "",
            CompareTarget::Version,
            Some(versions(3)),
            [true, false, false, false],
        ),
        (
            "b",
            "",
            CompareTarget::Version,
            Some(versions(2)),
            [false, true, false, true],
        ),
        (
            "b",
            "",
            CompareTarget::Version,
            Some(versions(4)),
            [false, false, true, true],
        ),
        (
            "b",
            "",
            CompareTarget::Create,
            Some(create(3)),
            [true, false, false, false],
        ),
        (
            "b",
            "",
            CompareTarget::Create,
            Some(create(2)),
            [false, true, false, true],
        ),
        (
            "b",
            "",
            CompareTarget::Mod,
            Some(changed(6)),
            [true, false, false, false],
        ),
        (
            "b",
            "",
            CompareTarget::Mod,
            Some(changed(7)),
            [false, false, true, true],
        ),
        (
            "b",
            "",
            CompareTarget::Value,
            Some(value("3")),
            [true, false, false, false],
        ),
        (
            "b",
            "",
            CompareTarget::Value,
            Some(value("2")),
            [false, true, false, true],
        ),
        (
            "b",
            "",
            CompareTarget::Value,
            Some(value("30")),
            [false, false, true, true],
        ),
        (
            "b",
            "",
            CompareTarget::Lease,
            Some(lease(0)),
            [true, false, false, false],
        ),
        (
            "b",
            "",
            CompareTarget::Lease,
            Some(lease(1)),
            [false, false, true, true],
        ),
        // Without an operand, or with one of another kind: 0, or the empty value.
        ("b", "", CompareTarget::Mod, None, [false, true, false, true]),
        (
            "b",
            "",
            CompareTarget::Value,
            Some(versions(3)),
            [false, true, false, true],
        ),
        // A missing key counts as 0 everywhere; no comparison with its value holds.
        (
            "c",
            "",
            CompareTarget::Version,
            Some(versions(0)),
            [true, false, false, false],
        ),
        (
            "c",
            "",
            CompareTarget::Create,
            Some(create(0)),
            [true, false, false, false],
        ),
        (
            "c",
            "",
            CompareTarget::Mod,
            Some(changed(5)),
            [false, false, true, true],
        ),
        (
            "c",
            "",
            CompareTarget::Value,
            Some(value("")),
            [false, false, false, false],
        ),
        // The condition must hold for all keys of a range: a is at version 1, b at 3, d at 1.
        (
            "a",
            "\0",
            CompareTarget::Version,
            Some(versions(1)),
            [false, false, false, false],
        ),
        (
            "a",
            "\0",
            CompareTarget::Version,
            Some(versions(0)),
            [false, true, false, true],
        ),
        (
            "a",
            "b",
            CompareTarget::Version,
            Some(versions(1)),
            [true, false, false, false],
        ),
        (
            "x",
            "z",
            CompareTarget::Version,
            Some(versions(0)),
            [true, false, false, false],
        ),
    ];
    let results = [
        CompareResult::Equal,
        CompareResult::Greater,
        CompareResult::Less,
        CompareResult::NotEqual,
    ];
    for (key, end, target, union, expected) in cases {
        let found = results.map(|result| {
            let condition = Compare {
                result: result.into(),
                target: target.into(),
                key: bytes(key),
                range_end: bytes(end),
                target_union: union.clone(),
            };
            let request = TxnRequest {
                compare: vec![condition],
                ..TxnRequest::default()
            };
            kv.read_txn(&request).expect("reads").succeeded
        });
        assert_eq!(found, expected, "{key:?} {end:?} {target:?} {union:?}");
    }
}

#[test]
fn transaction_writes_share_one_revision() {
    let mut kv = filled();
    let request = success(vec![
        op_get("a"),
        op_put("a", "new"),
        op_get("a"),
        op_put("x", ""),
        op_delete("b", "c"),
        op_get("b"),
    ]);
    let response = do_txn(&mut kv, request);
    assert_eq!((revision(&response.header), kv.revision()), (9, Revision(9)));
    assert!(response.succeeded);
    let parts: Vec<_> = response
        .responses
        .into_iter()
        .map(|part| part.response.expect("a response"))
        .collect();
    let [
        response_op::Response::ResponseRange(before),
        response_op::Response::ResponsePut(put),
        response_op::Response::ResponseRange(after),
        response_op::Response::ResponsePut(_),
        response_op::Response::ResponseDeleteRange(deleted),
        response_op::Response::ResponseRange(gone),
    ] = &parts[..]
    else {
        panic!("{parts:?}")
    };
    assert_eq!((revision(&before.header), before.kvs[0].value.clone()), (8, bytes("9")));
    assert_eq!(revision(&put.header), 9);
    assert_eq!(
        (revision(&after.header), after.kvs[0].value.clone()),
        (9, bytes("new")),
        "it sees its own writes"
    );
    assert_eq!((revision(&deleted.header), deleted.deleted), (9, 1));
    assert_eq!(gone.count, 0);
    let all = kv.range(&get("\0", "\0")).expect("reads");
    assert_eq!(keys(&all), "a d x");
    assert_eq!(all.kvs[0].mod_revision, all.kvs[2].mod_revision);
}

#[test]
fn no_op_transaction_does_not_increment_revision() {
    let mut kv = filled();
    for request in [
        TxnRequest::default(),
        success(vec![op_get("a")]),
        success(vec![op_delete("x", "z")]),
        TxnRequest {
            compare: vec![Compare {
                key: bytes("a"),
                ..Compare::default()
            }],
            success: vec![op_put("a", "never")],
            failure: vec![op_get("a")],
        },
    ] {
        let response = do_txn(&mut kv, request);
        assert_eq!(
            (revision(&response.header), kv.revision()),
            (8, Revision(8)),
            "{response:?}"
        );
    }
}

#[test]
fn nested_conditions_are_evaluated_before_any_write() {
    let mut kv = filled();
    let absent = |key: &str| Compare {
        key: bytes(key),
        target: CompareTarget::Version.into(),
        target_union: Some(TargetUnion::Version(0)),
        ..Compare::default()
    };
    let inner = TxnRequest {
        compare: vec![absent("x")],
        success: vec![op_put("y", "x was absent")],
        failure: vec![op_put("y", "x was there")],
    };
    let response = do_txn(
        &mut kv,
        success(vec![op_put("x", ""), op(request_op::Request::RequestTxn(inner))]),
    );
    let Some(response_op::Response::ResponseTxn(nested)) = &response.responses[1].response else {
        panic!("{response:?}")
    };
    assert!(nested.succeeded);
    let y = kv.range(&get("y", "")).expect("reads").kvs.remove(0);
    assert_eq!(
        (y.value, y.mod_revision),
        (bytes("x was absent"), 9),
        "the outer put is of the same revision"
    );
}

#[test]
fn identifies_read_only_transactions() {
    assert!(is_read_only(&TxnRequest::default()));
    assert!(is_read_only(&TxnRequest {
        failure: vec![op_get("a")],
        ..success(vec![op_get("b")])
    }));
    assert!(!is_read_only(&TxnRequest {
        failure: vec![op_put("a", "")],
        ..success(vec![op_get("b")])
    }));
    assert!(!is_read_only(&success(vec![op(request_op::Request::RequestTxn(
        TxnRequest::default()
    ))])));
    assert!(!is_read_only(&success(vec![RequestOp::default()])));
}

#[test]
fn rejects_command_without_request() {
    let mut kv = filled();
    let reply = kv.apply(&Command::default());
    assert_matches!(reply.response, Some(command_reply::Response::Error(_)), "{reply:?}");
    assert_eq!(kv, filled());
}

/// All members apply the transaction alike, even if its response does not fit, or no client waits for it.
#[test]
fn transaction_with_oversized_response_takes_effect() {
    let mut kv = Kv::new();
    let value = "x".repeat(1 << 20);
    do_put(&mut kv, put("long", &value));
    let read = RequestOp {
        request: Some(request_op::Request::RequestRange(get("long", ""))),
    };
    let write = RequestOp {
        request: Some(request_op::Request::RequestPut(put("k", "v"))),
    };
    let txn = |reads: usize| TxnRequest {
        success: [vec![read.clone(); reads], vec![write.clone()]].concat(),
        ..TxnRequest::default()
    };
    let fits = txn(200);
    let exceeds = txn(ANSWER_BYTES_MAX >> 20);
    assert_eq!(kv.measure(&fits), Ok(()));
    assert_eq!(kv.measure(&exceeds), Err(KvError::AnswerTooLarge));
    assert_matches!(
        apply(&mut kv, command::Request::Txn(fits)),
        command_reply::Response::Txn(_)
    );
    let answer = apply(&mut kv, command::Request::Txn(exceeds));
    assert_eq!(answer, command_reply::Response::Error(KvError::AnswerTooLarge.into()));
    let read = kv.range(&get("k", "")).expect("reads");
    assert_eq!(read.kvs[0].version, 2);
}
