//! `reproduce.md`: how to reproduce a finding with only etcd and etcdctl, in the form that etcd's issue tracker takes.
//!
//! Nothing is sent anywhere.

use std::path::Path;

use bytes::Bytes;
use tribunal_history::NodeId;
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_reports::{fenced, markdown, shell_word};
use tribunal_workload::Call;

use crate::backend::process::bisect_divergence::{NodeRequest, PAST, PAST_KEY, PAST_REVISION};

/// Name of the file in a run directory.
pub const FILE: &str = "reproduce.md";

/// The etcd that the finding is about.
#[derive(Clone, Copy, Debug)]
pub struct EtcdBinary<'a> {
    /// Name and version.
    pub name: &'a str,
    /// Path of the binary.
    pub program: &'a Path,
}

impl<'a> From<&'a str> for EtcdBinary<'a> {
    fn from(name: &'a str) -> Self {
        Self {
            name,
            program: Path::new("etcd"),
        }
    }
}

/// Returns the client port of a member in the commands below, as in etcd's own examples.
fn client_port(node: NodeId) -> u32 {
    2379 + 10_000 * (u32::from(node.0).max(1) - 1)
}

/// Returns the commands that start a cluster of three on one machine. `$pids` holds the processes, by member.
fn cluster_start_commands(program: &Path) -> String {
    format!("```bash\netcd={}\n{START}", shell_word(&program.display().to_string()))
}

const START: &str = r#"export ETCDCTL_API=3
cluster=n1=http://127.0.0.1:2380,n2=http://127.0.0.1:12380,n3=http://127.0.0.1:22380
for i in 1 2 3; do
  client=http://127.0.0.1:$((2379 + 10000 * (i - 1))) peer=http://127.0.0.1:$((2380 + 10000 * (i - 1)))
  "$etcd" --name n$i --data-dir "$(mktemp -d)" --initial-cluster $cluster --initial-cluster-token reproduce \
    --listen-client-urls $client --advertise-client-urls $client \
    --listen-peer-urls $peer --initial-advertise-peer-urls $peer >n$i.log 2>&1 &
  pids[$i]=$!
done
sleep 3
```
"#;

/// Describes how to reproduce members that differ after one request.
pub fn members_differ<'a>(
    system: impl Into<EtcdBinary<'a>>,
    sentence: &str,
    request: &NodeRequest,
    key: &str,
) -> String {
    let (node, call) = request;
    let EtcdBinary { name, program } = system.into();
    let endpoint = |node: NodeId| format!("--endpoints 127.0.0.1:{}", client_port(node));
    let mut see = String::new();
    for member in (1..=3).map(NodeId) {
        see += &format!("etcdctl {} get {}\n", endpoint(member), shell_word(key));
    }
    see.push_str("etcdctl --endpoints 127.0.0.1:2379,127.0.0.1:12379,127.0.0.1:22379 endpoint hashkv\n");
    see.push_str("kill ${pids[@]}; wait\n");
    format!(
        "# Replicas diverge after one request\n\n{}, three members on one machine, no faults.\n\n{}\n\n## \
         Start\n\n{}\n## Compact\n\nCreate revisions that can no longer be read:\n\n{}\n## Send the \
         request\n\nSend it to {node}:\n\n{}\n## Compare\n\nA linearizable read returns different results on \
         different members:\n\n{}",
        markdown(name),
        markdown(sentence),
        cluster_start_commands(program),
        fenced("bash", &setup_commands()),
        fenced("bash", &etcdctl_command(call, &endpoint(*node))),
        fenced("bash", &see),
    )
}

/// Returns the commands for the writes and the compaction that precede the request.
fn setup_commands() -> String {
    let puts = PAST.map(|value| format!("etcdctl put {PAST_KEY} {value}\n"));
    format!("{}etcdctl compact {PAST_REVISION}\n", puts.concat())
}

/// Describes how to reproduce a lease that ends although it is renewed, after a pause of the leader.
pub(crate) fn lease_ended<'a>(system: impl Into<EtcdBinary<'a>>, sentence: &str) -> String {
    let EtcdBinary { name, program } = system.into();
    format!(
        "# A renewed lease expires after the leader was paused\n\n{}, three members on one machine.\n\n{}\n\n## \
         Start\n\n{}\n{PAUSE}",
        markdown(name),
        markdown(sentence),
        cluster_start_commands(program)
    )
}

/// The times are longer than in the run, since each renewal with etcdctl takes a while.
const PAUSE: &str = r#"## Pause the leader for longer than the leases' time, and renew them with its successor

It depends on what the leader does first when it goes on, so it is tried up to ten times, each with twenty leases.

```bash
for try in $(seq 10); do
  for i in 1 2 3; do
    etcdctl --endpoints 127.0.0.1:$((2379 + 10000 * (i - 1))) endpoint status -w fields |
      awk '/"MemberID"/ {id = $3} /"Leader"/ {exit id != $3}' && leader=$i
  done
  other=127.0.0.1:$((2379 + 10000 * (leader % 3)))
  leases=$(for n in $(seq 20); do etcdctl --endpoints $other lease grant 10 | awk '{print $2}'; done)
  kill -STOP ${pids[$leader]}
  sleep 8
  for lease in $leases; do etcdctl --endpoints $other lease keep-alive --once $lease; done
  sleep 3
  kill -CONT ${pids[$leader]}
  sleep 1
  # Each was renewed a few seconds ago for ten, so none may have expired.
  for lease in $leases; do etcdctl --endpoints $other lease timetolive $lease; done | grep 'already expired' && break
done
kill ${pids[@]}; wait
```
"#;

/// Returns a request as a command of etcdctl.
fn etcdctl_command(call: &Call, endpoint: &str) -> String {
    let words = |request| {
        let word = |bytes: &[u8]| shell_word(&String::from_utf8_lossy(bytes));
        format!(
            "etcdctl {endpoint} {}",
            etcdctl_arguments(&request, &word).unwrap_or_default()
        )
    };
    match call {
        Call::Txn(txn) => {
            let mut text = format!("etcdctl {endpoint} txn <<'EOF'\n");
            for condition in &txn.compare {
                text += &format!("{}\n", format_txn_condition(condition));
            }
            for branch in [&txn.success, &txn.failure] {
                text.push('\n');
                for operation in branch {
                    if let Some(line) = operation
                        .request
                        .as_ref()
                        .and_then(|request| etcdctl_arguments(request, &txn_argument))
                    {
                        text += &format!("{line}\n");
                    }
                }
            }
            text + "\nEOF"
        }
        Call::Put(request) => words(Request::RequestPut(request.clone())),
        Call::DeleteRange(request) => words(Request::RequestDeleteRange(request.clone())),
        Call::Range(request) => words(Request::RequestRange(request.clone())),
        // etcd has no messages.
        _ => String::new(),
    }
}

/// Quotes a string for `etcdctl txn`, which reads Go's syntax. In double quotes, any string stays on one line.
fn go_string(bytes: &[u8]) -> String {
    let mut text = "\"".to_owned();
    for byte in bytes {
        match byte {
            b'"' | b'\\' => text.extend(['\\', char::from(*byte)]),
            b' '..=b'~' => text.push(char::from(*byte)),
            byte => {
                text += &format!("\\x{byte:02x}");
            }
        }
    }
    text + "\""
}

/// Returns a word of a line that `etcdctl txn` reads, quoted if necessary.
fn txn_argument(bytes: &[u8]) -> String {
    if !bytes.is_empty() && bytes.iter().all(u8::is_ascii_alphanumeric) {
        String::from_utf8_lossy(bytes).into_owned()
    } else {
        go_string(bytes)
    }
}

/// Returns an operation, alone or in a transaction, as arguments of etcdctl, with keys and values written by `word`;
/// none for nested transactions, which etcdctl does not support.
fn etcdctl_arguments(request: &Request, word: &dyn Fn(&[u8]) -> String) -> Option<String> {
    let end = |bytes: &[u8]| match bytes {
        [] => String::new(),
        [0] => " --from-key".to_owned(),
        end => format!(" {}", word(end)),
    };
    Some(match request {
        Request::RequestRange(range) => {
            let revision = match range.revision {
                0 => String::new(),
                revision => format!(" --rev={revision}"),
            };
            format!("get {}{}{revision}", word(&range.key), end(&range.range_end))
        }
        Request::RequestPut(put) => {
            let mut text = format!("put {}", word(&put.key));
            if put.ignore_value {
                text.push_str(" --ignore-value");
            } else {
                text += &format!(" {}", word(&put.value));
            }
            if put.lease != 0 {
                text += &format!(" --lease={:x}", put.lease);
            }
            if put.ignore_lease {
                text.push_str(" --ignore-lease");
            }
            text
        }
        Request::RequestDeleteRange(delete) => format!("del {}{}", word(&delete.key), end(&delete.range_end)),
        Request::RequestTxn(_) => return None,
    })
}

fn format_txn_condition(condition: &pb::Compare) -> String {
    use pb::compare::TargetUnion;
    let sign = ["=", ">", "<", "!="]
        .get(usize::try_from(condition.result).unwrap_or(0))
        .unwrap_or(&"=");
    let (target, operand) = match &condition.target_union {
        Some(TargetUnion::Version(number)) => ("ver", number.to_string().into()),
        Some(TargetUnion::CreateRevision(number)) => ("c", number.to_string().into()),
        Some(TargetUnion::ModRevision(number)) => ("m", number.to_string().into()),
        Some(TargetUnion::Lease(number)) => ("lease", number.to_string().into()),
        Some(TargetUnion::Value(value)) => ("val", value.clone()),
        None => ("val", Bytes::new()),
    };
    format!("{target}({}) {sign} {}", go_string(&condition.key), go_string(&operand))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_transaction_for_etcdctl() {
        let op = |request| pb::RequestOp { request: Some(request) };
        let txn = Call::Txn(pb::TxnRequest {
            success: vec![
                op(Request::RequestRange(pb::RangeRequest {
                    key: "k1".into(),
                    revision: 99,
                    ..pb::RangeRequest::default()
                })),
                op(Request::RequestPut(pb::PutRequest {
                    key: "k1".into(),
                    value: "it's new".into(),
                    ..pb::PutRequest::default()
                })),
            ],
            ..pb::TxnRequest::default()
        });
        let tested = EtcdBinary {
            name: "etcd 3.6.17",
            program: Path::new("/opt/my etcd/etcd"),
        };
        let text = members_differ(tested, "n2 refused it.", &(NodeId(2), txn), "k1");
        assert!(text.contains("\netcd='/opt/my etcd/etcd'\n"), "{text}");
        let expected =
            "etcdctl --endpoints 127.0.0.1:12379 txn <<'EOF'\n\nget k1 --rev=99\nput k1 \"it's new\"\n\n\nEOF\n";
        assert!(text.contains(expected), "{text}");
        let past = "etcdctl put past 1\netcdctl put past 2\netcdctl compact 3\n";
        assert!(text.contains(past), "{text}");
        assert!(text.contains("etcdctl --endpoints 127.0.0.1:22379 get k1\n"), "{text}");
    }
}
