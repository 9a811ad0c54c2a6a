//! A connection through a link: two directions, each forwarded or held.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::delayed::DelayedStream;
use super::dialler::LookupHandle;
use super::table::{LinkRules, LinkTable, Route};
use super::{LinkEnd, PROXY, ProxyState};
use crate::support::harness::Harness;

/// Size of one read, and so the maximum that is held in one direction of a connection: a few batches of a busy leader,
/// but small enough for hundreds of connections.
pub(super) const BUFFER_BYTES: usize = 64 << 10;

/// Accepts connections until it is aborted.
pub(super) async fn serve(state: Arc<ProxyState>, lookups: LookupHandle, end: LinkEnd, listener: TcpListener) {
    while let Some((stream, source)) = accept(&listener, PROXY).await {
        Harness::current().spawn(
            PROXY,
            proxy_connection(Arc::clone(&state), lookups.clone(), end, stream, source),
        );
    }
}

/// The connection has ended, and both sides are to see a reset.
pub(super) struct ConnectionReset;

/// The rules for links, with notification of changes.
pub(super) type RulesReceiver = watch::Receiver<LinkRules>;

async fn proxy_connection(
    state: Arc<ProxyState>,
    lookups: LookupHandle,
    end: LinkEnd,
    mut dialler: TcpStream,
    source: SocketAddr,
) {
    let (out, back) = match lookups.identify((source, end.listen)).await {
        Some(from) => (Route::Link((from, end.node)), Route::Link((end.node, from))),
        None => (Route::Unknown(end.node), Route::Unknown(end.node)),
    };
    let table = &state.table;
    let mut rules = table.watch();
    if is_partitioned(&mut rules, out) || is_partitioned(&mut rules, back) {
        hang_until_healed(table, rules, out, back, dialler).await;
        return;
    }
    if [out, back].iter().any(|route| route.config(&rules.borrow()).refuses) {
        table.count_degraded(out, |refused| refused.dials += 1);
        reset(dialler);
        return;
    }
    // The node is down or was isolated a moment ago; a connection that was accepted can no longer be refused.
    let Ok(mut owner) = connect(end.forward).await else {
        reset(dialler);
        return;
    };
    let carried = {
        // Nagle's algorithm would delay small messages that the dialler wants sent at once.
        let _ = dialler.set_nodelay(true);
        let (from_dialler, to_dialler) = dialler.split();
        let (from_owner, to_owner) = owner.split();
        let there = forward_one_direction(table, rules.clone(), out, back, from_dialler, to_owner);
        let here = forward_one_direction(table, rules, back, out, from_owner, to_dialler);
        tokio::try_join!(there, here)
    };
    if let Err(ConnectionReset) = carried {
        reset(dialler);
        reset(owner);
    }
}

async fn connect(forward: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(forward).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Leaves a new connection hanging, neither forwarded nor refused, until both directions are healed.
async fn hang_until_healed(
    table: &LinkTable,
    mut rules: RulesReceiver,
    out: Route,
    back: Route,
    mut dialler: TcpStream,
) {
    let routes: BTreeSet<Route> = [out, back].into();
    for route in routes {
        if is_partitioned(&mut rules, route) {
            table.count_blocked(route, |blocked| blocked.dials += 1);
        }
    }
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut taken = 0;
    let mut for_reads = rules.clone();
    loop {
        tokio::select! {
            biased;
            () = wait_until_healed(&mut rules, [out, back]) => break,
            read = dialler.read(&mut buffer), if taken < BUFFER_BYTES => match read {
                // The dialler has given up.
                Ok(0) | Err(_) => return,
                Ok(length) => {
                    taken += length;
                    if is_partitioned(&mut for_reads, out) {
                        table.count_blocked(out, |blocked| blocked.bytes += length as u64);
                    }
                }
            },
        }
    }
    reset(dialler);
}

/// Forwards one direction until its end. Bytes follow `route`; the receiver's reset follows `reverse`.
async fn forward_one_direction(
    table: &LinkTable,
    mut rules: RulesReceiver,
    route: Route,
    reverse: Route,
    mut reader: ReadHalf<'_>,
    mut writer: WriteHalf<'_>,
) -> Result<(), ConnectionReset> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let read = reader.read(&mut buffer).await;
        if is_partitioned(&mut rules, route) {
            // The end of the stream, or a reset, is held like bytes.
            let length = read.as_ref().map_or(1, |length| (*length).max(1));
            return hold_until_healed(table, rules, route, length).await;
        }
        let config = route.config(&rules.borrow());
        if !config.is_healthy()
            && let Ok(length) = read
        {
            let delayed = DelayedStream::new(table, &mut rules, route);
            if delayed
                .forward_delayed(&buffer[..length], &mut reader, &mut writer)
                .await?
            {
                return Ok(());
            }
            continue;
        }
        let mut rest = match read {
            Ok(0) => {
                // An error means that the receiver is gone, which needs no handling.
                let _ = writer.shutdown().await;
                return Ok(());
            }
            Ok(length) => &buffer[..length],
            Err(_) => return Err(ConnectionReset),
        };
        if let Route::Link((_, to)) = route {
            *table.received_byte_counts().entry(to).or_default() += rest.len() as u64;
        }
        while !rest.is_empty() {
            let written = tokio::select! {
                biased;
                () = wait_until_partitioned(&mut rules, route) => return hold_until_healed(table, rules, route, rest.len()).await,
                written = writer.write(rest) => written,
            };
            match written {
                Ok(length) if length > 0 => rest = &rest[length..],
                // The receiver is gone; the sender may only learn that once the reverse link is healed.
                _ => {
                    wait_until_healed(&mut rules, [reverse, reverse]).await;
                    return Err(ConnectionReset);
                }
            }
        }
    }
}

/// Holds received data until the link is healed, which then breaks the connection.
pub(super) async fn hold_until_healed(
    table: &LinkTable,
    mut rules: RulesReceiver,
    route: Route,
    length: usize,
) -> Result<(), ConnectionReset> {
    table.count_blocked(route, |blocked| blocked.bytes += length as u64);
    wait_until_healed(&mut rules, [route, route]).await;
    Err(ConnectionReset)
}

pub(super) fn is_partitioned(rules: &mut RulesReceiver, route: Route) -> bool {
    route.is_partitioned(&rules.borrow_and_update())
}

/// Waits until `route` is cut. Never returns if the rules can no longer change; the runtime then ends soon.
async fn wait_until_partitioned(rules: &mut RulesReceiver, route: Route) {
    if rules.wait_for(|rules| route.is_partitioned(rules)).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Waits until neither route is cut, or the rules can no longer change.
async fn wait_until_healed(rules: &mut RulesReceiver, routes: [Route; 2]) {
    // If the rules can no longer change, the proxy is stopping, and the caller resets the connection.
    let _ = rules
        .wait_for(|rules| !routes.iter().any(|route| route.is_partitioned(rules)))
        .await;
}

/// Ends a connection with a reset instead of an orderly close.
fn reset(stream: TcpStream) {
    // If this fails, the other side sees an orderly close, and dials again as well.
    let _ = stream.set_zero_linger();
}

/// Accepts the next connection. If the listener cannot, it reports a harness error of the component `name`, because
/// the node behind it would appear unreachable.
pub(crate) async fn accept(listener: &TcpListener, name: &str) -> Option<(TcpStream, SocketAddr)> {
    loop {
        match listener.accept().await {
            Ok(accepted) => return Some(accepted),
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                Harness::current().report(format_args!("{name} cannot accept a connection: {error}"));
                return None;
            }
        }
    }
}
