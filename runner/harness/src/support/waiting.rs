//! Waits that end early, at a stop flag or after a real time.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tribunal_env::AsyncRuntime as _;
use tribunal_nemesis::Watch;
use tribunal_world_process::{ToolEnv, ToolRuntime};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns a watch in real time, which looks at this interval until `is_over` returns true.
pub fn watch<'a>(interval: Duration, is_over: impl Fn() -> bool + 'a) -> Watch<'a, ToolEnv> {
    static ENV: LazyLock<ToolEnv> = LazyLock::new(|| ToolEnv::new(0));
    Watch::new(&*ENV, interval, is_over)
}

/// Awaits `future`, or drops it when `stop` is set.
pub async fn unless_stopped<T>(stop: &AtomicBool, future: impl Future<Output = T>) -> Option<T> {
    let mut future = std::pin::pin!(future);

    loop {
        if let Some(output) = with_timeout(POLL_INTERVAL, future.as_mut()).await {
            return Some(output);
        }
        if stop.load(Ordering::SeqCst) {
            return None;
        }
    }
}

/// Polls `future` for at most `time`. Unlike the runtime's timeout, it takes a future that is not `Send`.
pub(crate) async fn with_timeout<T>(time: Duration, future: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        output = future => Some(output),
        () = ToolRuntime::sleep(time) => None,
    }
}
