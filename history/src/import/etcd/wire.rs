//! Fields of the files. Unknown fields are ignored: earlier versions of the tests had others.

use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ReportLine {
    pub client_id: Option<i64>,
    pub input: Option<Request>,
    #[serde(default)]
    pub call: i64,
    pub output: Option<Response>,
    #[serde(default)]
    pub r#return: i64,
    pub request: Option<WatchRequest>,
    pub responses: Option<Vec<WatchResponse>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Request {
    pub r#type: String,
    pub lease_grant: Option<Lease>,
    pub lease_revoke: Option<Lease>,
    pub range: Option<Range>,
    pub txn: Option<Txn>,
    pub compact: Option<CompactRequest>,
}

#[derive(Deserialize)]
pub(crate) struct Lease {
    #[serde(rename = "LeaseID", default)]
    pub id: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CompactRequest {
    pub revision: i64,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Range {
    pub start: String,
    pub end: String,
    pub limit: i64,
    pub keys_only: bool,
    pub revision: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Txn {
    pub conditions: Option<Vec<Condition>>,
    pub operations_on_success: Option<Vec<Operation>>,
    pub operations_on_failure: Option<Vec<Operation>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Condition {
    pub key: String,
    #[serde(default)]
    pub expected_revision: i64,
    #[serde(default)]
    pub expected_version: i64,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Operation {
    pub r#type: String,
    pub range: Range,
    pub put: Put,
    pub delete: Delete,
    /// Until 2023, the fields of all types were side by side.
    pub key: String,
    pub with_prefix: bool,
    pub limit: i64,
    pub value: ValueOrHash,
    #[serde(rename = "LeaseID")]
    pub lease: i64,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Put {
    pub key: String,
    pub value: ValueOrHash,
    #[serde(rename = "LeaseID")]
    pub lease: i64,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Delete {
    pub key: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct ValueOrHash {
    pub value: String,
    pub hash: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Response {
    pub txn: Option<TxnResponse>,
    pub range: Option<RangeResponse>,
    #[serde(default)]
    pub revision: i64,
    #[serde(default)]
    pub error: String,
    #[serde(default)]
    pub client_error: String,
    #[serde(default)]
    pub partial_response: bool,
    #[serde(default)]
    pub persisted: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TxnResponse {
    #[serde(default)]
    pub failure: bool,
    pub results: Option<Vec<TxnOperationResult>>,
}

#[derive(Deserialize)]
pub(crate) struct TxnOperationResult {
    #[serde(rename = "KVs")]
    pub kvs: Option<Vec<Kv>>,
    #[serde(rename = "Count", default)]
    pub count: i64,
    #[serde(rename = "Deleted", default)]
    pub deleted: i64,
}

#[derive(Deserialize)]
pub(crate) struct RangeResponse {
    #[serde(rename = "KVs")]
    pub kvs: Option<Vec<Kv>>,
    #[serde(rename = "Count", default)]
    pub count: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Kv {
    pub key: String,
    #[serde(default)]
    pub value: ValueOrHash,
    #[serde(default)]
    pub mod_revision: i64,
    #[serde(default)]
    pub version: i64,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct WatchRequest {
    pub key: String,
    pub revision: i64,
    pub with_prefix: bool,
    #[serde(rename = "WithPrevKV")]
    pub with_prev_kv: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct WatchResponse {
    pub events: Option<Vec<WatchEvent>>,
    #[serde(default)]
    pub is_progress_notify: bool,
    #[serde(default)]
    pub revision: i64,
    #[serde(default)]
    pub time: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct WatchEvent {
    #[serde(default)]
    pub r#type: String,
    #[serde(default)]
    pub key: String,
    #[serde(default)]
    pub value: ValueOrHash,
    /// Until 2023, the operation that caused the event.
    pub op: Option<Operation>,
    pub revision: i64,
    /// Absent in old reports, which have no previous values either.
    pub is_create: Option<bool>,
    pub prev_value: Option<ValueRevision>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ValueRevision {
    pub value: ValueOrHash,
    #[serde(default)]
    pub mod_revision: i64,
    #[serde(default)]
    pub version: i64,
}
