//! The program of a simulated node: it runs the store until the store cannot continue.

use std::sync::Arc;

use bytes::Bytes;
use tribunal_env::{CallError, Clock as _, Env as _};
use tribunal_history::{Incarnation, NodeId};
use tribunal_simulation::{Host, SimEnv};
use tribunal_store::consensus::{HandlerError, Node, NodeSettings, PeerHandler, StartError, restore};
use tribunal_store::kv::Kv;
use tribunal_store::service::method::Rpc;
use tribunal_store::service::{ApiError, Code, Consensus as _, Context, WatchService, admit, dispatch};

use super::client::watch;
use super::lifecycle::Lifecycles;
use super::wire::{self, Request};

/// Runs one incarnation of a node. Its end is reported to `lifecycles`, unless it crashes.
pub(super) async fn run_incarnation(env: SimEnv, node: NodeId, settings: NodeSettings, lifecycles: Arc<Lifecycles>) {
    let incarnation = Incarnation(env.incarnation());
    if let Some(snapshot) = lifecycles.take_restore_request(node) {
        let index = usize::from(node.0 - 1);
        if let Err(error) = Box::pin(restore(&env, &settings.peers, index, &settings.token, snapshot)).await {
            return lifecycles.record_exit(node, incarnation, &format!("its restore failed: {error}"));
        }
        // The operator sees that the restore is complete, and ends this incarnation.
        lifecycles.mark_ready(node, incarnation);
        return std::future::pending().await;
    }

    let member = match Node::start(env.clone(), settings).await {
        Ok(member) => member,
        Err(error @ StartError::Folder { .. }) => {
            lifecycles.on_start_refused(node, incarnation, &format!("it failed to start: {error}"));
            return;
        }
        Err(error) => {
            lifecycles.record_exit(node, incarnation, &format!("it failed to start: {error}"));
            return;
        }
    };
    let peers = PeerHandler::new(member.clone());
    env.serve({
        let member = member.clone();
        let env = env.clone();
        let lifecycles = Arc::clone(&lifecycles);
        move |from, method, body| {
            if method == wire::SAVE_SNAPSHOT {
                lifecycles.save_snapshot(member.with_state(Kv::clone));
            }
            let peers = peers.clone();
            let member = member.clone();
            let env = env.clone();
            async move {
                match from {
                    Host::Node(_) => peers.call(method, body).await.map_err(|error| match error {
                        HandlerError::Refused(why) => CallError::Refused(why),
                        HandlerError::Failed(why) => CallError::TimedOut(why),
                    }),
                    Host::Client(_) | Host::Harness => Ok(Box::pin(serve_client(&env, &member, method, body)).await),
                }
            }
        }
    });
    env.serve_streams({
        let watches = WatchService::new(member.clone());
        let member = member.clone();
        move |_, _, stream| {
            let watches = watches.clone();
            let member = member.clone();
            async move {
                // Otherwise the stream closes, and the client opens another one.
                if admit(&member, Context::default(), Rpc::Watch).await.is_ok() {
                    watch::serve(watches, stream).await;
                }
            }
        }
    });
    lifecycles.mark_ready(node, incarnation);
    let why = member.failed().await;
    if member.has_refused() {
        lifecycles.on_start_refused(node, incarnation, &why);
    } else {
        lifecycles.record_exit(node, incarnation, &why);
    }
}

/// Returns the encoded response to a client.
async fn serve_client(env: &SimEnv, member: &Node<SimEnv>, method: &str, body: Bytes) -> Bytes {
    if [wire::CONNECT, wire::SAVE_SNAPSHOT].contains(&method) {
        return Bytes::new();
    }
    let answer = match Request::decode(body) {
        Some(request) => {
            let context = Context {
                operation: request.operation,
                deadline: Some(env.clock().monotonic().saturating_add(request.within)),
                ..Context::default()
            };
            dispatch(member, context, method, request.message).await
        }
        None => Err(ApiError::new(Code::Internal, "the request is truncated")),
    };
    wire::encode_answer(answer)
}
