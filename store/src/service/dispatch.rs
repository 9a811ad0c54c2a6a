//! The services as one function, from a method's name and an encoded request to an encoded response.
//!
//! It is used where there is no gRPC. Names are gRPC paths without the leading slash; messages have the same encoding
//! as in gRPC. The services are the same.

use bytes::Bytes;
use prost::Message;
pub use tribunal_proto::method;

use super::consensus::{Consensus, Context};
use super::error::{ApiError, Code};
use super::{ClaimService, ClusterService, KvService, LeaseService, MaintenanceService, admit};

/// Answers one request.
///
/// # Errors
/// The method fails or does not exist, or the message is malformed.
pub async fn dispatch<C: Consensus>(
    consensus: &C,
    context: Context,
    method: &str,
    message: Bytes,
) -> Result<Bytes, ApiError> {
    let rpc = method::Rpc::from_path(method).ok_or_else(|| ApiError::unimplemented(method))?;
    admit(consensus, context, rpc).await?;

    let kv = || KvService::new(consensus.clone());
    let lease = || LeaseService::new(consensus.clone());
    let claim = || ClaimService::new(consensus.clone());
    let cluster = || ClusterService::new(consensus.clone());
    let maintenance = || MaintenanceService::new(consensus.clone());
    let answer = match method {
        method::RANGE => encode(&kv().range(context, decode(message)?).await?),
        method::PUT => encode(&kv().put(context, decode(message)?).await?),
        method::DELETE_RANGE => encode(&kv().delete_range(context, decode(message)?).await?),
        method::TXN => encode(&kv().txn(context, decode(message)?).await?),
        method::COMPACT => encode(&kv().compact(context, decode(message)?).await?),
        method::LEASE_GRANT => encode(&lease().grant(context, decode(message)?).await?),
        method::LEASE_REVOKE => encode(&lease().revoke(context, decode(message)?).await?),
        method::LEASE_KEEP_ALIVE => encode(&lease().keep_alive(context, decode(message)?).await?),
        method::LEASE_TIME_TO_LIVE => encode(&lease().time_to_live(context, decode(message)?).await?),
        method::LEASE_LEASES => encode(&lease().leases(context, decode(message)?).await?),
        method::LOCK => encode(&claim().lock(context, decode(message)?).await?),
        method::UNLOCK => encode(&claim().unlock(context, decode(message)?).await?),
        method::MEMBER_LIST => encode(&cluster().member_list(context, decode(message)?).await?),
        method::MEMBER_ADD => encode(&cluster().member_add(context, decode(message)?).await?),
        method::MEMBER_REMOVE => encode(&cluster().member_remove(context, decode(message)?).await?),
        method::MEMBER_UPDATE => encode(&cluster().member_update(context, decode(message)?).await?),
        method::MEMBER_PROMOTE => encode(&cluster().member_promote(context, decode(message)?).await?),
        method::MOVE_LEADER => encode(&maintenance().move_leader(context, decode(message)?).await?),
        method::DEFRAGMENT => encode(&maintenance().defragment(context, decode(message)?).await?),
        method::STATUS => encode(&maintenance().status(context, decode(message)?).await?),
        method::HASH_KV => encode(&maintenance().hash_kv(context, decode(message)?).await?),
        method::ALARM => encode(&maintenance().alarm(context, decode(message)?).await?),
        _ => return Err(ApiError::unimplemented(method)),
    };
    Ok(answer)
}

fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// Decodes a message; the errors are those of gRPC.
fn decode<M: Message + Default>(message: Bytes) -> Result<M, ApiError> {
    M::decode(message).map_err(|error| match error.to_string() {
        why if ApiError::is_too_deep(&why) => ApiError::too_many_operations(),
        why => ApiError::new(Code::Internal, format!("failed to decode Protobuf message: {why}")),
    })
}
