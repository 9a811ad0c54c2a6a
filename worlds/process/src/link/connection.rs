//! A connection through a link: two directions, each forwarded or held.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::dialler::Desk;
use super::gate::{Gates, Route, Rules};
use super::late::Late;
use super::{LinkEnd, PROXY, Shared};
use crate::harness::Harness;
use crate::network::accept;

/// Size of one read, and so the maximum that is held in one direction of a connection: a few batches of a busy leader,
/// but small enough for hundreds of connections.
pub(super) const BUFFER_BYTES: usize = 64 << 10;

/// Accepts connections until it is aborted.
pub(super) async fn serve(shared: Arc<Shared>, desk: Desk, end: LinkEnd, listener: TcpListener) {
    while let Some((stream, source)) = accept(&listener, PROXY).await {
        Harness::current().spawn(PROXY, carry(Arc::clone(&shared), desk.clone(), end, stream, source));
    }
}

/// The connection has ended, and both sides are to see a reset.
pub(super) struct Broken;

/// The rules for links, with notification of changes.
pub(super) type Cuts = watch::Receiver<Rules>;

async fn carry(shared: Arc<Shared>, desk: Desk, end: LinkEnd, mut dialler: TcpStream, source: SocketAddr) {
    let (out, back) = match desk.identify((source, end.listen)).await {
        Some(from) => (Route::Link((from, end.node)), Route::Link((end.node, from))),
        None => (Route::Unknown(end.node), Route::Unknown(end.node)),
    };
    let gates = &shared.gates;
    let mut cuts = gates.watch();
    if is_cut(&mut cuts, out) || is_cut(&mut cuts, back) {
        hang(gates, cuts, out, back, dialler).await;
        return;
    }
    if [out, back].iter().any(|route| route.terms(&cuts.borrow()).refuses) {
        gates.touch(out, |refused| refused.dials += 1);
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
        let there = pump(gates, cuts.clone(), out, back, from_dialler, to_owner);
        let here = pump(gates, cuts, back, out, from_owner, to_dialler);
        tokio::try_join!(there, here)
    };
    if let Err(Broken) = carried {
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
async fn hang(gates: &Gates, mut cuts: Cuts, out: Route, back: Route, mut dialler: TcpStream) {
    let routes: BTreeSet<Route> = [out, back].into();
    for route in routes {
        if is_cut(&mut cuts, route) {
            gates.count(route, |blocked| blocked.dials += 1);
        }
    }
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut taken = 0;
    let mut of_reads = cuts.clone();
    loop {
        tokio::select! {
            biased;
            () = healed(&mut cuts, [out, back]) => break,
            read = dialler.read(&mut buffer), if taken < BUFFER_BYTES => match read {
                // The dialler has given up.
                Ok(0) | Err(_) => return,
                Ok(length) => {
                    taken += length;
                    if is_cut(&mut of_reads, out) {
                        gates.count(out, |blocked| blocked.bytes += length as u64);
                    }
                }
            },
        }
    }
    reset(dialler);
}

/// Forwards one direction until its end. Bytes follow `route`; the receiver's reset follows `reverse`.
async fn pump(
    gates: &Gates,
    mut cuts: Cuts,
    route: Route,
    reverse: Route,
    mut reader: ReadHalf<'_>,
    mut writer: WriteHalf<'_>,
) -> Result<(), Broken> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let read = reader.read(&mut buffer).await;
        if is_cut(&mut cuts, route) {
            // The end of the stream, or a reset, is held like bytes.
            let length = read.as_ref().map_or(1, |length| (*length).max(1));
            return hold(gates, cuts, route, length).await;
        }
        let terms = route.terms(&cuts.borrow());
        if !terms.is_usual()
            && let Ok(length) = read
        {
            let late = Late::new(gates, &mut cuts, route);
            if late.carry(&buffer[..length], &mut reader, &mut writer).await? {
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
            Err(_) => return Err(Broken),
        };
        if let Route::Link((_, to)) = route {
            *gates.received().entry(to).or_default() += rest.len() as u64;
        }
        while !rest.is_empty() {
            let written = tokio::select! {
                biased;
                () = cut(&mut cuts, route) => return hold(gates, cuts, route, rest.len()).await,
                written = writer.write(rest) => written,
            };
            match written {
                Ok(length) if length > 0 => rest = &rest[length..],
                // The receiver is gone; the sender may only learn that once the reverse link is healed.
                _ => {
                    healed(&mut cuts, [reverse, reverse]).await;
                    return Err(Broken);
                }
            }
        }
    }
}

/// Holds received data until the link is healed, which then breaks the connection.
pub(super) async fn hold(gates: &Gates, mut cuts: Cuts, route: Route, length: usize) -> Result<(), Broken> {
    gates.count(route, |blocked| blocked.bytes += length as u64);
    healed(&mut cuts, [route, route]).await;
    Err(Broken)
}

pub(super) fn is_cut(cuts: &mut Cuts, route: Route) -> bool {
    route.is_cut(&cuts.borrow_and_update())
}

/// Waits until `route` is cut. Never returns if the rules can no longer change; the runtime then ends soon.
async fn cut(cuts: &mut Cuts, route: Route) {
    if cuts.wait_for(|rules| route.is_cut(rules)).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Waits until neither route is cut, or the rules can no longer change.
async fn healed(cuts: &mut Cuts, routes: [Route; 2]) {
    let _ = cuts
        .wait_for(|rules| !routes.iter().any(|route| route.is_cut(rules)))
        .await;
}

/// Ends a connection with a reset instead of an orderly close.
fn reset(stream: TcpStream) {
    // If this fails, the other side sees an orderly close, and dials again as well.
    let _ = stream.set_zero_linger();
}
