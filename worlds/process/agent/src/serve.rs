//! The agent's main loop: carries out orders until its input closes, and then kills everything that it started.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, PipeWriter, Read, Write};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::{self, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::prctl::{set_child_subreaper, set_pdeathsig};
use nix::sys::signal::Signal;
use nix::sys::wait::{Id as WaitId, WaitPidFlag, waitid, waitpid};
use tribunal_disk::Control;

use crate::assertions::AssertionInbox;
use crate::job::Job;
use crate::keeper::KeeperTask;
use crate::process::Process;
use crate::remote::RemoteState;
use crate::sandbox::Sandbox;
use crate::stacks::Activity;
use crate::tree::{Shape, Tree};
use crate::user::UidGid;
use crate::wire::{self, GREETING, Id, Order, Reply};
use crate::with_context;

/// Interval between checks whether a command has printed something or exited.
const POLL_INTERVAL: Duration = Duration::from_millis(4);

/// Time for killed processes to exit when the agent ends. One that is in an fsync exits after it.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for the last output of a job to arrive. A process that it left behind may keep the pipe open for longer.
const OUTPUT_TIMEOUT: Duration = Duration::from_millis(500);

/// Number of replies that may wait for the connection. More output blocks its program, and more packets are lost.
const QUEUE_MAX: usize = 512;

/// Maximum size of the assertions of one incarnation on another machine. They must fit into a message.
const ASSERTION_BYTES_MAX: usize = 64 << 20;

/// Runs the agent on standard input and output. `prepared` is the result of `sandbox::prepare`.
pub(crate) fn serve(prepared: io::Result<Option<UidGid>>) -> io::Result<u8> {
    // The agent must survive Tribunal for long enough to clean up. The end of its input tells it when to do so.
    set_pdeathsig(None)?;
    set_child_subreaper(true)?;
    let method = SpawnMethod::Keepers(prepared);
    let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    serve_on(method, io::stdin(), output)?;
    kill_descendants();
    Ok(0)
}

/// Runs the agent on the calling thread, for a program that embeds Tribunal and has no `tribunal` executable. Jobs start
/// through `setpriv`, as process groups without namespaces.
///
/// # Errors
/// Returns an error if `output` is closed or no thread can be created.
pub fn serve_embedded(setpriv: PathBuf, input: impl Read, output: impl Write + Send + 'static) -> io::Result<()> {
    serve_on(SpawnMethod::Setpriv(setpriv), input, output)
}

fn serve_on(method: SpawnMethod, input: impl Read, mut output: impl Write + Send + 'static) -> io::Result<()> {
    output.write_all(GREETING.as_bytes())?;
    let mut input = BufReader::new(input);
    Agent::new(method, output)?.serve_orders(std::iter::from_fn(|| wire::read(&mut input).ok()));
    Ok(())
}

/// Kills all descendants of this process, and waits until they have exited.
pub(crate) fn kill_descendants() {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while Instant::now() < deadline
        && let Ok(own) = Process::with_pid(process::id())
    {
        let mut left = own.descendants();
        left.retain(|process| process.is_alive() && process.signal(Signal::SIGKILL).is_ok());
        if left.is_empty() {
            return;
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// The way in which jobs are started.
pub(crate) enum SpawnMethod {
    /// Through keepers. The value is the result of `sandbox::prepare`.
    Keepers(io::Result<Option<UidGid>>),
    Setpriv(PathBuf),
}

type Jobs = Arc<Mutex<BTreeMap<Id, Tree>>>;

pub(crate) struct Agent {
    method: SpawnMethod,
    /// Created for the first job, whose paths it must keep reachable.
    sandbox: Option<Sandbox>,
    jobs: Jobs,
    pub(crate) replies: mpsc::SyncSender<(Id, Reply)>,
    pub(crate) remote: Option<RemoteState>,
    /// Once this is set, no further reply is sent.
    pub(crate) is_muted: Arc<AtomicBool>,
}

impl Agent {
    pub(crate) fn new(method: SpawnMethod, mut output: impl Write + Send + 'static) -> io::Result<Self> {
        let (replies, outbox) = mpsc::sync_channel(QUEUE_MAX);
        let is_muted = Arc::new(AtomicBool::new(false));
        let muted = Arc::clone(&is_muted);
        let mut unmuted = outbox.into_iter().filter(move |_| !muted.load(Ordering::SeqCst));
        thread::Builder::new().spawn(move || unmuted.try_for_each(|reply| wire::write(&mut output, &reply)))?;
        Ok(Self {
            method,
            sandbox: None,
            jobs: Jobs::default(),
            replies,
            remote: None,
            is_muted,
        })
    }

    /// Carries out all orders, and then kills the jobs that are left.
    pub(crate) fn serve_orders(mut self, orders: impl IntoIterator<Item = (Id, Order)>) {
        for (id, order) in orders {
            let reply = self.execute(id, order);
            if let Some(reply) = reply.unwrap_or_else(|error| Some(Reply::Failed(error.to_string()))) {
                send_reply(&self.replies, id, reply);
            }
            self.reap_orphans();
        }
        self.kill_jobs();
    }

    fn execute(&mut self, id: Id, order: Order) -> io::Result<Option<Reply>> {
        let clocks = |job, change: &dyn Fn(&mut Tree) -> io::Result<()>| {
            let mut jobs = lock(&self.jobs);
            let skewed = jobs
                .get_mut(&job)
                .map(|tree| change(tree).and_then(|()| tree.skewed_pids()));
            Ok(Some(Reply::Skewed(skewed.transpose()?.unwrap_or_default())))
        };
        match order {
            Order::Start(job) => self.start_program(id, job).map(|()| None),
            Order::Run {
                job,
                within,
                output_max,
            } => self.run_command(id, job, within, output_max).map(|()| None),
            Order::Signal(job, signal) => {
                if let (Some(tree), Ok(signal)) = (lock(&self.jobs).get_mut(&job), Signal::try_from(signal)) {
                    signal_tree(tree, signal);
                }
                Ok(None)
            }
            Order::Inspect(job) => {
                let mut jobs = lock(&self.jobs);
                let states = jobs.get_mut(&job).map(|tree| {
                    // Catches a child whose fork was under way when its parent was stopped.
                    if tree.is_paused() {
                        signal_tree(tree, Signal::SIGSTOP);
                    }
                    tree.states()
                });
                Ok(Some(Reply::Processes(states.unwrap_or_default())))
            }
            Order::Observe(job, interval) => {
                let processes = lock(&self.jobs).get(&job).map(Tree::program_processes);
                let replies = self.replies.clone();
                let observe = move || Activity::observe(&processes.unwrap_or_default(), interval);
                // A fault must not wait for this.
                thread::Builder::new().spawn(move || send_reply(&replies, id, Reply::Activity(observe())))?;
                Ok(None)
            }
            Order::SkewClocks(job, skew) => clocks(job, &|tree| tree.skew_clocks(skew)),
            Order::RestoreClocks(job) => clocks(job, &Tree::restore_clocks),
            Order::InspectClocks(job) => clocks(job, &|_| Ok(())),
            Order::WriteFile(path, contents, replaces) => {
                write_file(Path::new(&path), &contents, replaces).map(|()| Some(Reply::Done))
            }
            Order::Upload(name, mode, bytes) => {
                self.remote()?.upload(Path::new(&name), mode, &bytes)?;
                Ok(Some(Reply::Done))
            }
            Order::Mirror(changes) => {
                let mirror = &mut self.remote()?.mirror;
                mirror.write_changes(changes)?;
                Ok(Some(Reply::Mirror(mirror.read_changes()?)))
            }
            Order::Open(_) | Order::Ping | Order::Frame(_) | Order::FindListeners(_) => {
                Err(io::Error::other("unexpected order"))
            }
        }
    }

    fn remote(&mut self) -> io::Result<&mut RemoteState> {
        self.remote
            .as_mut()
            .ok_or_else(|| io::Error::other("the agent is local"))
    }

    fn start_program(&mut self, id: Id, mut job: Job) -> io::Result<()> {
        let inbox = job
            .assertions
            .as_ref()
            .map(|(inbox, _)| AssertionInbox::create(inbox.into()));
        let inbox = inbox
            .transpose()
            .map_err(with_context("create the directory for assertions"))?;
        if let Some((name, path)) = inbox.as_ref().map(|inbox| AssertionInbox::variable(inbox.path())) {
            job = job.env(name, path);
        }
        let file = job
            .assertions_file()
            .filter(|_| self.remote.is_none())
            .map(Path::to_owned);
        let (log, logged) = self.open_log(id, &job)?;
        let (mut receipts, writer) = io::pipe()?;
        fcntl(&receipts, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        let mut tree = self.spawn(job, log, Some(writer))?;
        let root = tree.root();
        let pid = tree.wait_for_first_process().pid;
        lock(&self.jobs).insert(id, tree);
        send_reply(&self.replies, id, Reply::Started { root: root.pid, pid });
        let replies = self.replies.clone();
        self.spawn_exit_reporter(id, logged, move |jobs| {
            loop {
                // This only avoids polling: `poll` reaps the process and gets its status.
                let _ = waitid(WaitId::Pid(root.nix_pid()), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT);
                if let Some(status) = poll_exit_status(jobs, id) {
                    let mut written = Vec::new();
                    drain_pipe(&mut receipts, &mut written, usize::MAX);
                    let helper = lock(jobs).get(&id).and_then(|tree| tree.dead_helper(&written));
                    if let Some(helper) = helper {
                        let reason = format!("the node's {helper} failed ({})", ExitStatus::from_raw(status));
                        send_reply(&replies, 0, Reply::Failed(reason));
                    }
                    let assertions = inbox.map_or(Ok(Vec::new()), |inbox| collect_assertions(inbox, file.as_deref()));
                    let assertions = assertions.unwrap_or_else(|error| {
                        send_reply(
                            &replies,
                            0,
                            Reply::Failed(format!("cannot collect the assertions: {error}")),
                        );
                        Vec::new()
                    });
                    return (Some(status), assertions);
                }
                thread::sleep(POLL_INTERVAL);
            }
        })
    }

    fn run_command(&mut self, id: Id, job: Job, within: Duration, output_max: usize) -> io::Result<()> {
        let (log, logged) = self.open_log(id, &job)?;
        let mut tree = self.spawn(job, log, None)?;
        let (_, pipe) = tree.take_pipes();
        lock(&self.jobs).insert(id, tree);
        let mut pipe = pipe.ok_or_else(|| io::Error::other("the command has no pipe"))?;
        fcntl(&pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        let began = Instant::now();
        self.spawn_exit_reporter(id, logged, move |jobs| {
            let mut output = Vec::new();
            let mut is_late = false;
            loop {
                // Processes that the command leaves behind may keep the pipe open, so its end is not waited for.
                let status = poll_exit_status(jobs, id);
                let is_idle = !drain_pipe(&mut pipe, &mut output, output_max);
                if status.is_some() {
                    return (status.filter(|_| !is_late), output);
                }
                if !is_late && began.elapsed() > within {
                    is_late = true;
                    if let Some(tree) = lock(jobs).get_mut(&id) {
                        signal_tree(tree, Signal::SIGKILL);
                    }
                }
                if is_idle {
                    thread::sleep(POLL_INTERVAL);
                }
            }
        })
    }

    /// Reports the end of a job once `wait` has returned its status and output, on another thread.
    fn spawn_exit_reporter(
        &self,
        id: Id,
        logged: mpsc::Receiver<()>,
        wait: impl FnOnce(&Jobs) -> (Option<i32>, Vec<u8>) + Send + 'static,
    ) -> io::Result<()> {
        let jobs = Arc::clone(&self.jobs);
        let replies = self.replies.clone();
        let watch = move || {
            let (status, output) = wait(&jobs);
            lock(&jobs).remove(&id);
            // The channel only ever closes or times out.
            let _ = logged.recv_timeout(OUTPUT_TIMEOUT);
            send_reply(&replies, id, Reply::Ended { status, output });
        };
        thread::Builder::new().spawn(watch).map(drop)
    }

    /// Returns the descriptor for a job's output, and a channel that closes when all output has been passed on. On
    /// another machine, the output is sent to Tribunal.
    fn open_log(&self, id: Id, job: &Job) -> io::Result<(OwnedFd, mpsc::Receiver<()>)> {
        let (logging, logged) = mpsc::channel();
        if self.remote.is_none() {
            let log = File::options().create(true).append(true).open(&job.log);
            return Ok((
                log.map_err(with_context(format_args!("open {:?}", job.log)))?.into(),
                logged,
            ));
        }
        let (mut output, log) = io::pipe()?;
        let replies = self.replies.clone();
        thread::Builder::new().spawn(move || {
            let _logging = logging;
            let mut bytes = [0; 8_192];
            while let Ok(length @ 1..) = output.read(&mut bytes) {
                send_reply(&replies, id, Reply::Log(bytes[..length].to_vec()));
            }
        })?;
        Ok((log.into(), logged))
    }

    /// Starts a job. A node's program comes with the pipe for the receipts of its helpers, and a command without one.
    fn spawn(&mut self, job: Job, log: OwnedFd, receipts: Option<PipeWriter>) -> io::Result<Tree> {
        let is_node = receipts.is_some();
        let disk = job.disk_control.as_ref().map(Control::new);
        let needs_disk = !is_node && disk.is_none();
        let disk_server = lock(&self.jobs)
            .values()
            .filter(|_| needs_disk)
            .find_map(Tree::disk_server);
        let sandbox = match &mut self.sandbox {
            Some(sandbox) => sandbox,
            empty => empty.insert(match self.method {
                SpawnMethod::Keepers(Ok(_)) => {
                    Sandbox::with_namespaces(job.needed_paths()).or_else(|_| Sandbox::without_namespaces())?
                }
                _ => Sandbox::without_namespaces()?,
            }),
        };
        let (mut command, shape) = match &self.method {
            SpawnMethod::Setpriv(setpriv) => setpriv_command(setpriv, job)?,
            SpawnMethod::Keepers(prepared) => {
                let shape = match job.disk_control {
                    Some(_) => Shape::KeptOnDisk,
                    None => Shape::Kept,
                };
                let task = KeeperTask {
                    job,
                    is_node,
                    real_ids: prepared.as_ref().ok().copied().flatten(),
                    parent: 0,
                    disk_server: disk_server.and_then(|server| server.innermost_pid()),
                };
                (task.into_command("keep")?, shape)
            }
        };
        // etcd also reads every setting from the environment; the user's own settings must not affect the nodes.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"ETCD_")) {
            if command.get_envs().all(|(set, _)| set != name) {
                command.env_remove(name);
            }
        }
        let output = match is_node {
            true => log.try_clone()?.into(),
            false => Stdio::piped(),
        };
        let receipts = receipts.filter(|_| matches!(self.method, SpawnMethod::Keepers(_)));
        command.stdin(receipts.map_or_else(Stdio::null, Stdio::from));
        command.stdout(output).stderr(log).process_group(0);
        Ok(Tree::new(sandbox.spawn(command)?, shape)?.with_disk(disk))
    }

    /// Returns whether orphans become children of this process: it is a subreaper, and there is no process 1 below it.
    fn adopts_orphans(&self) -> bool {
        let is_open = |sandbox: &Sandbox| !sandbox.has_namespaces();
        matches!(self.method, SpawnMethod::Keepers(_)) && self.sandbox.as_ref().is_some_and(is_open)
    }

    /// Reaps processes that commands have left behind and that have exited since.
    fn reap_orphans(&self) {
        let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
        let jobs = lock(&self.jobs);
        while self.adopts_orphans()
            && let Some(pid) = waitid(WaitId::All, flags).ok().and_then(|status| status.pid())
            && jobs.values().all(|tree| tree.root().nix_pid() != pid)
            && waitpid(pid, None).is_ok()
        {}
    }

    fn kill_jobs(&self) {
        for tree in lock(&self.jobs).values_mut() {
            signal_tree(tree, Signal::SIGKILL);
        }
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while !lock(&self.jobs).is_empty() && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
        }
    }
}

pub(crate) fn send_reply(replies: &mpsc::SyncSender<(Id, Reply)>, id: Id, reply: Reply) {
    // This fails only once Tribunal has gone. The end of the input then stops the agent.
    let _ = replies.send((id, reply));
}

/// Moves a node's assertions to `file`. Without one, they are returned.
fn collect_assertions(inbox: AssertionInbox, file: Option<&Path>) -> io::Result<Vec<u8>> {
    let mut all = Vec::new();
    match file {
        Some(file) => inbox.append_to(file)?,
        None => inbox.collect(|bytes| match all.len() < ASSERTION_BYTES_MAX {
            true => all.write_all(bytes),
            false => Err(io::Error::other(format!(
                "they exceed {} MiB",
                ASSERTION_BYTES_MAX >> 20
            ))),
        })?,
    }
    Ok(all)
}

/// Sends a signal to a job. A process that has exited, or that has changed its user, cannot be signaled. The second case
/// shows when Tribunal looks for the effect.
fn signal_tree(tree: &mut Tree, signal: Signal) {
    let _ = tree.signal(signal);
}

fn setpriv_command(setpriv: &Path, job: Job) -> io::Result<(Command, Shape)> {
    if job.user.is_some() || job.disk_control.is_some() || job.data_at.is_some() {
        return Err(io::Error::other(
            "another user or a volatile disk needs the `tribunal` program: put it in your PATH, or set the environment \
             variable TRIBUNAL to its path",
        ));
    }
    let mut command = Command::new(setpriv);
    command
        .args(["--pdeathsig", "KILL", "--"])
        .args(job.words)
        .envs(job.variables);
    if let Some(directory) = job.image_options.working_directory.or(job.directory) {
        command.current_dir(directory);
    }
    Ok((
        command,
        if job.leaves_others {
            Shape::OpenGroup
        } else {
            Shape::Group
        },
    ))
}

/// Appends what a pipe holds to `output`, up to a total of `output_max` bytes. Returns whether it held anything.
fn drain_pipe(pipe: &mut impl Read, output: &mut Vec<u8>, output_max: usize) -> bool {
    // A pipe holds at most a mebibyte, and the limit keeps a command that never stops printing from blocking us.
    let mut read = Vec::new();
    // A nonblocking pipe ends every read with an error once it is empty.
    let _ = pipe.take(1 << 20).read_to_end(&mut read);
    output.extend(read.iter().take(output_max.saturating_sub(output.len())));
    !read.is_empty()
}

/// Creates a file that belongs to the owner of its directory. One that exists stays as it is, unless this `replaces` it.
fn write_file(path: &Path, contents: &[u8], replaces: bool) -> io::Result<()> {
    let created = if replaces {
        File::create(path)
    } else {
        File::create_new(path)
    };
    let mut file = match created {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        created => created?,
    };
    if let Some(Ok(directory)) = path.parent().map(fs::metadata) {
        // Only root can give a file away, and only root runs nodes as other users.
        let _ = fchown(&file, Some(directory.uid()), Some(directory.gid()));
    }
    file.write_all(contents)?;

    // The disk may be volatile by now, and the next power failure must not bring the old contents back.
    if let Some(directory) = path.parent().filter(|_| replaces) {
        file.sync_all()?;
        File::open(directory)?.sync_all()?;
    }
    Ok(())
}

/// Returns the status of a job from wait(2), if it has ended.
fn poll_exit_status(jobs: &Jobs, id: Id) -> Option<i32> {
    lock(jobs).get_mut(&id)?.poll().map(|status| status.into_raw())
}

fn lock(jobs: &Jobs) -> MutexGuard<'_, BTreeMap<Id, Tree>> {
    jobs.lock().unwrap_or_else(PoisonError::into_inner)
}
