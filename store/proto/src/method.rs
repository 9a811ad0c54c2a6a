//! The names of the methods: gRPC paths without the leading slash.

include!("generated/rpc.rs");

/// Reads keys.
pub const RANGE: &str = "etcdserverpb.KV/Range";
/// Writes a key.
pub const PUT: &str = "etcdserverpb.KV/Put";
/// Deletes keys.
pub const DELETE_RANGE: &str = "etcdserverpb.KV/DeleteRange";
/// Compares, then executes one of two lists of operations.
pub const TXN: &str = "etcdserverpb.KV/Txn";
/// Compacts the history before a revision.
pub const COMPACT: &str = "etcdserverpb.KV/Compact";
/// Grants a lease.
pub const LEASE_GRANT: &str = "etcdserverpb.Lease/LeaseGrant";
/// Revokes a lease.
pub const LEASE_REVOKE: &str = "etcdserverpb.Lease/LeaseRevoke";
/// Renews a lease; one request of the stream.
pub const LEASE_KEEP_ALIVE: &str = "etcdserverpb.Lease/LeaseKeepAlive";
/// Returns the remaining time of a lease.
pub const LEASE_TIME_TO_LIVE: &str = "etcdserverpb.Lease/LeaseTimeToLive";
/// Lists the leases.
pub const LEASE_LEASES: &str = "etcdserverpb.Lease/LeaseLeases";
/// Waits until a lock is free, and takes it.
pub const LOCK: &str = "v3lockpb.Lock/Lock";
/// Releases a lock.
pub const UNLOCK: &str = "v3lockpb.Lock/Unlock";
/// Lists the members.
pub const MEMBER_LIST: &str = "etcdserverpb.Cluster/MemberList";
/// Adds a member.
pub const MEMBER_ADD: &str = "etcdserverpb.Cluster/MemberAdd";
/// Removes a member.
pub const MEMBER_REMOVE: &str = "etcdserverpb.Cluster/MemberRemove";
/// Changes the peer URLs of a member.
pub const MEMBER_UPDATE: &str = "etcdserverpb.Cluster/MemberUpdate";
/// Promotes a learner to a voter.
pub const MEMBER_PROMOTE: &str = "etcdserverpb.Cluster/MemberPromote";
/// Transfers leadership to another voter.
pub const MOVE_LEADER: &str = "etcdserverpb.Maintenance/MoveLeader";
/// Saves a snapshot and removes the part of the log that it covers.
pub const DEFRAGMENT: &str = "etcdserverpb.Maintenance/Defragment";
/// Returns the status of a member.
pub const STATUS: &str = "etcdserverpb.Maintenance/Status";
/// Returns the hash of a member's keys and their history.
pub const HASH_KV: &str = "etcdserverpb.Maintenance/HashKV";
/// Lists or ends alarms.
pub const ALARM: &str = "etcdserverpb.Maintenance/Alarm";
