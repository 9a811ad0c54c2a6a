//! Ctrl-C, and the runtime of commands that wait for it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use anyhow::Context as _;
use tokio::signal::unix::{Signal, SignalKind, signal};
pub(crate) use tribunal_harness::support::threads::block_on;

/// Stays set, so that a command with several tests also stops if one of them has ended with another outcome.
static FLAG: OnceLock<Arc<AtomicBool>> = OnceLock::new();

/// Returns true if there was an interruption since the first call of [`install_flag`].
pub(crate) fn was_requested() -> bool {
    FLAG.get().is_some_and(|flag| flag.load(Ordering::SeqCst))
}

/// Completes on Ctrl-C or a request to terminate.
pub(crate) async fn wait_for_interrupt() {
    let next = listen_for_interrupt();
    if !was_requested() {
        next.await;
    }
}

/// Like [`wait_for_interrupt`], but catches the signals from the call on, not from the first poll. Needs a runtime.
fn listen_for_interrupt() -> impl Future<Output = ()> + Send + 'static {
    listen_for([SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()])
}

/// Like [`listen_for_interrupt`], for a server. It ignores SIGHUP, which tools send after they have rotated a log.
pub(crate) fn listen_for_shutdown() -> impl Future<Output = ()> + Send + 'static {
    // The handler stays installed after its stream is dropped.
    drop(signal(SignalKind::hangup()));
    listen_for([SignalKind::interrupt(), SignalKind::terminate()])
}

fn listen_for<const N: usize>(kinds: [SignalKind; N]) -> impl Future<Output = ()> + Send + 'static {
    let received = async |signal: std::io::Result<Signal>| match signal {
        Ok(mut signal) => signal.recv().await,
        Err(_) => std::future::pending().await,
    };
    let signals = kinds.map(signal);
    async move {
        futures_util::future::select_all(signals.map(|signal| Box::pin(received(signal)))).await;
    }
}

/// Returns a flag that is set by Ctrl-C or a request to terminate. The command has to check it regularly.
pub(crate) fn install_flag() -> anyhow::Result<Arc<AtomicBool>> {
    if let Some(flag) = FLAG.get() {
        return Ok(Arc::clone(flag));
    }

    let flag = Arc::clone(FLAG.get_or_init(Arc::default));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot install the signal handlers")?;
    // Before this returns: the thread may begin late, and until then a signal would end the process.
    let interrupted = {
        let _entered = runtime.enter();
        listen_for_interrupt()
    };
    std::thread::spawn({
        let flag = Arc::clone(&flag);
        move || {
            runtime.block_on(interrupted);
            flag.store(true, Ordering::SeqCst);
        }
    });
    Ok(flag)
}
