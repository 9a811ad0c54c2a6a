//! The channel for Tribunal's own failures during a run, and the run's log.
//!
//! A switch that stops forwarding looks like a partition, and a disk that stops serving looks like a crash. Such a
//! failure must end the run as a harness error, or the checks would blame the system under test for it.
//!
//! Several runs may share a process, so each has its own [`Harness`]. Threads and tasks inherit it when they are
//! started through it, and their panics are then reported too.

use std::fmt::Display;
use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use futures_util::future::poll_fn;
use tokio::task::JoinHandle;
use tracing::{Dispatch, Level};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;

/// Name of Tribunal's own log in a run directory.
pub const LOG_FILE: &str = "tribunal.log";

/// Maximum number of errors that are kept. The first one is the cause, and later ones mostly follow from it.
const ERRORS_MAX: usize = 5;

tokio::task_local!(static CURRENT: Harness);

/// The errors, the log and the current start step of one run. Clones share them. The default has no log file.
#[derive(Clone, Debug, Default)]
pub struct Harness {
    errors: Arc<Mutex<Vec<String>>>,
    start_step: Arc<Mutex<Option<StartStep>>>,
    log: Option<Dispatch>,
}

/// The step that the start of a cluster is waiting for.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StartStep {
    /// The words that follow "waiting for".
    pub description: String,
    /// True if the step has returned an error and is being retried.
    pub has_failed: bool,
}

impl Harness {
    /// Creates a harness that logs to [`LOG_FILE`] in a run directory.
    ///
    /// # Errors
    /// Returns an error if the file cannot be created.
    pub fn logging_to(run_dir: &Path) -> io::Result<Self> {
        let file = Mutex::new(File::create(run_dir.join(LOG_FILE))?);
        // Other targets stay disabled, so that a simulation in the same process does not pay for the store's events.
        let targets = [
            "tribunal_batch",
            "tribunal_check",
            "tribunal_crash",
            "tribunal_harness",
            "tribunal_runner",
            "tribunal_world",
        ]
        .map(|target| (target, Level::INFO));
        let subscriber = tracing_subscriber::fmt().with_writer(file).finish();
        Ok(Self {
            log: Some(subscriber.with(Targets::from_iter(targets)).into()),
            ..Self::default()
        })
    }

    /// Returns the harness of the calling thread or task. Outside of a run, it returns a new one.
    pub fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    /// Makes this the current harness while `future` runs.
    pub fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), future)
    }

    /// Reports a failure of Tribunal, which ends the run. The message names the component and the cause.
    pub fn report(&self, error: impl Display) {
        let error = error.to_string();
        let mut errors = self.lock();
        if errors.len() < ERRORS_MAX && !errors.contains(&error) {
            errors.push(error.clone());
            drop(errors);
            self.log(|| tracing::error!("{error}"));
        }
    }

    /// Returns the failures so far, the earliest first.
    pub fn errors(&self) -> Vec<String> {
        self.lock().clone()
    }

    /// Returns true once a failure has been reported.
    pub fn has_failed(&self) -> bool {
        !self.lock().is_empty()
    }

    /// Returns the step that the start of the cluster has reached.
    pub fn start_step(&self) -> Option<StartStep> {
        self.start_step.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records that the start of the cluster is waiting for a step.
    pub(crate) fn record_start_step(&self, step: impl Display) {
        self.set_start_step(step.to_string(), false);
    }

    /// Records that the start of the cluster retries a step after an error.
    pub(crate) fn record_start_retry(&self, step: impl Display, error: impl Display) {
        self.set_start_step(format!("{step}, which failed: {error}"), true);
    }

    fn set_start_step(&self, description: String, has_failed: bool) {
        let step = StartStep {
            description,
            has_failed,
        };
        *self.start_step.lock().unwrap_or_else(PoisonError::into_inner) = Some(step);
    }

    /// Sends the `tracing` events of `emit` to the run's log, and to the subscriber of the program that embeds Tribunal.
    ///
    /// The log is the default subscriber only during this call, because users' clients and checks run on the same
    /// threads and tasks.
    pub fn log(&self, emit: impl Fn()) {
        if let Some(log) = &self.log {
            tracing::dispatcher::with_default(log, &emit);
        }
        emit();
    }

    /// Spawns a task. `name` is the subject of the message about its panic, such as "the proxy".
    pub fn spawn<F>(&self, name: &'static str, task: F) -> JoinHandle<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        tokio::spawn(self.supervised(name, task))
    }

    /// Like [`Harness::spawn`], for a function that blocks.
    pub fn spawn_blocking<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let harness = self.clone();
        tokio::task::spawn_blocking(move || harness.enter(name, work))
    }

    /// Like [`Harness::spawn`], for a thread.
    ///
    /// # Errors
    /// Returns an error, and reports it, if the thread cannot be created.
    pub fn spawn_thread<T: Send + 'static>(
        &self,
        name: &'static str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<thread::JoinHandle<T>> {
        let harness = self.clone();
        let thread = thread::Builder::new().name(name.to_owned());
        let thread = thread.spawn(move || harness.enter(name, work));
        thread.inspect_err(|error| self.report(format_args!("cannot start {name}: {error}")))
    }

    /// Returns the future that [`Harness::spawn`] spawns, for callers that keep their tasks in a `JoinSet`.
    pub fn supervised<F: Future>(&self, name: &'static str, task: F) -> impl Future<Output = F::Output> + use<F> {
        let harness = self.clone();
        let mut task = Box::pin(task);
        poll_fn(move |context| harness.enter(name, || task.as_mut().poll(context)))
    }

    /// Calls `work` with this as the current harness. A panic is reported, and then continues.
    pub fn enter<T>(&self, name: &str, work: impl FnOnce() -> T) -> T {
        let result = CURRENT.sync_scope(self.clone(), || catch_unwind(AssertUnwindSafe(work)));
        result.unwrap_or_else(|panic| {
            let message = panic.downcast_ref::<String>().map(String::as_str);
            let message = message.or(panic.downcast_ref::<&str>().copied());
            self.report(format_args!("{name} panicked: {}", message.unwrap_or("no message")));
            resume_unwind(panic)
        })
    }

    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.errors.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nested_panic_is_reported_only_to_its_own_run() {
        let failing = Harness::default();
        let healthy = Harness::default();
        let nested = || Harness::current().spawn_thread("the thread", || panic!("number {}", 1));
        let thread = failing.spawn("the parent", async move { nested() }).await;
        assert!(thread.expect("no panic").expect("a thread").join().is_err());
        assert!(failing.spawn("the task", async { panic!("two") }).await.is_err());
        healthy.spawn("the task", async {}).await.expect("no panic");
        let expected = ["the thread panicked: number 1", "the task panicked: two"];
        assert_eq!(failing.errors(), expected);
        assert!(!healthy.has_failed());
    }

    #[test]
    fn tracing_event_reaches_run_log_and_user_subscriber() {
        let directories = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
        let [first, second, user] = directories
            .each_ref()
            .map(|dir| Harness::logging_to(dir.path()).expect("a log"));
        tracing::dispatcher::with_default(&user.log.expect("a subscriber"), || {
            first.report("one");
            second.report("two");
        });
        let messages = directories.map(|dir| {
            let log = std::fs::read_to_string(dir.path().join(LOG_FILE)).expect("a log");
            log.lines()
                .filter_map(|line| line.rsplit(' ').next())
                .collect::<Vec<_>>()
                .join(" ")
        });
        assert_eq!(messages, ["one", "two", "one two"]);
    }
}
