//! Watches: streams of changes.
//!
//! A stream has many watches. Nothing is queued for them: the stream remembers the revision up to which its client has
//! received everything, and reads later changes from the state when the client is ready for more. So a slow client
//! delays no one, costs nothing, and misses nothing unless a compaction overtakes it, which cancels the watch with that
//! reason. A watch that begins in the past reads separately until it has caught up with the others. Changes of keys
//! that a stream does not watch do not wake it: see [`interests`].
//!
//! The changes of one revision are never split, except into fragments for a client that asks for them.
//!
//! The permission to read the keys is checked when a watch begins, and again before it receives events if users or
//! roles have changed since. etcd checks it only when a watch begins.
//!
//! Source: etcd, `server/etcdserver/api/v3rpc/watch.go`; its documentation, "Watch API guarantees".

mod interests;
mod intervals;
mod read;

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::{Pin, pin};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, FutureExt as _, select};
use futures_util::{Stream, StreamExt as _};
use prost::Message as _;
use tribunal_proto::etcdserverpb::watch_create_request::FilterType;
use tribunal_proto::etcdserverpb::watch_request::RequestUnion;
use tribunal_proto::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};
use tribunal_proto::mvccpb::Event;
use tribunal_proto::mvccpb::event::EventType;

use super::consensus::Consensus;
use super::error::{ApiError, Code};
use super::{header, planted};
use crate::auth::{Access, Caller};
use crate::defect::Defect;
use crate::kv::{KeyRange, Kv};
use interests::{Subscription, WatchedRanges};
use intervals::IntervalTree;
use read::{ReadOutcome, read_events};

/// The id that stands for all watches of a stream, or for none.
const NO_WATCH: i64 = -1;

/// Interval at which a stream checks that there is a leader, if its client requires one.
const LEADER_PERIOD: Duration = Duration::from_secs(1);

/// Settings of a stream.
#[derive(Clone, Copy, Debug)]
pub struct WatchSettings {
    /// Quiet time after which a watch receives a progress notification, if it wants them.
    pub progress_period: Duration,
    /// True if the stream ends when no leader is known.
    pub requires_leader: bool,
    /// The user who watches; `None` if the client sent an invalid token.
    pub caller: Option<Caller>,
}

impl Default for WatchSettings {
    fn default() -> Self {
        Self {
            progress_period: Duration::from_secs(600),
            requires_leader: false,
            caller: Some(Caller::Nobody),
        }
    }
}

/// A request, and the result of checking its credentials if that was done.
type CheckedRequest = (WatchRequest, Option<Result<Caller, ApiError>>);

struct Watch {
    key: Bytes,
    range_end: Bytes,
    /// The first revision that the watch has not received, unless the stream is further.
    next: i64,
    without: [bool; 2],
    with_previous: bool,
    in_fragments: bool,
    wants_progress: bool,
    /// True if nothing was sent since the last progress notification.
    is_quiet: bool,
}

impl Watch {
    fn passes_filters(&self, event: &Event) -> bool {
        !self.without[usize::from(event.r#type == EventType::Delete as i32)]
    }

    fn covers(&self, key: &[u8]) -> bool {
        KeyRange::new(&self.key, &self.range_end).contains(key)
    }
}

/// etcd's service `Watch`, of one member; clones share the index of watched keys.
#[derive(Clone)]
pub struct WatchService<C> {
    consensus: C,
    interests: WatchedRanges,
}

impl<C: Consensus> WatchService<C> {
    /// Creates the service of one member.
    pub fn new(consensus: C) -> Self {
        Self {
            consensus,
            interests: WatchedRanges::default(),
        }
    }

    /// Serves one stream of watches.
    pub fn watch<R, E>(
        &self,
        requests: R,
        settings: WatchSettings,
    ) -> impl Stream<Item = Result<WatchResponse, ApiError>> + Send + use<C, R, E>
    where
        R: Stream<Item = Result<WatchRequest, E>> + Send + Unpin,
        E: Send,
    {
        let requests = requests.map(|request| request.map(|request| (request, None)));
        self.watch_with_callers(requests, settings)
    }

    /// Like [`WatchService::watch`], for requests whose credentials are checked one by one.
    pub(crate) fn watch_with_callers<R, E>(
        &self,
        requests: R,
        settings: WatchSettings,
    ) -> impl Stream<Item = Result<WatchResponse, ApiError>> + Send + use<C, R, E>
    where
        R: Stream<Item = Result<CheckedRequest, E>> + Send + Unpin,
        E: Send,
    {
        let consensus = self.consensus.clone();
        let (delivered, users) = consensus.with_state(|kv| (kv.revision().0, AuthVersion::from_kv(kv)));
        let watches = StreamWatches {
            delivered,
            users,
            subscription: self.interests.subscribe(&consensus),
            has_unread: true,
            progress_due: sleep(&consensus, settings.progress_period),
            leader_check_due: if settings.requires_leader {
                sleep(&consensus, LEADER_PERIOD)
            } else {
                Box::pin(std::future::pending())
            },
            lacked_leader: false,
            has_unconfirmed_caller: false,
            consensus,
            settings,
            next_id: 0,
            watches: BTreeMap::new(),
            current: IntervalTree::default(),
            behind: Vec::new(),
            progress_wanted: false,
            period_ended: false,
            ready: VecDeque::new(),
        };
        futures_util::stream::unfold((watches, Some(requests)), |(mut watches, mut requests)| async move {
            let next = watches.next_response(&mut requests).await?;
            // The stream ends after an error.
            let requests = if next.is_err() { None } else { requests };
            Some((next, (watches, requests)))
        })
    }
}

/// Identifies the state of users and roles at one moment.
#[derive(Clone, Copy, PartialEq, Eq)]
struct AuthVersion {
    are_in_force: bool,
    revision: u64,
}

impl AuthVersion {
    fn from_kv(kv: &Kv) -> Self {
        Self {
            are_in_force: kv.auth().is_enabled(),
            revision: kv.auth().revision(),
        }
    }
}

/// The watches of a stream.
struct StreamWatches<C> {
    consensus: C,
    settings: WatchSettings,
    /// Every watch that is not behind has received everything up to here.
    delivered: i64,
    subscription: Subscription,
    /// True if there may be later changes that concern the stream.
    has_unread: bool,
    /// The users and roles against which all watches were checked.
    users: AuthVersion,
    next_id: i64,
    watches: BTreeMap<i64, Watch>,
    /// The watches that are not behind, by their keys.
    current: IntervalTree<i64>,
    /// Watches that began in the past and have not caught up.
    behind: Vec<i64>,
    progress_wanted: bool,
    /// True if quiet watches get a progress notification as soon as the stream is up to date.
    period_ended: bool,
    /// Completes when quiet watches should receive a progress notification.
    progress_due: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// Completes when the stream should check for a leader, however often it has woken up meanwhile.
    leader_check_due: Pin<Box<dyn Future<Output = ()> + Send>>,
    /// True if the last check found no leader.
    lacked_leader: bool,
    /// True if the credentials of a request could not be checked without a leader. The stream then ends.
    has_unconfirmed_caller: bool,
    ready: VecDeque<WatchResponse>,
}

/// The reason for rejecting or canceling a watch. The messages are etcd's.
#[derive(Debug, thiserror::Error)]
enum CancelReason {
    #[error("{}", ApiError::compacted().text)]
    NegativeRevision,
    #[error("rpc error: code = {:?} desc = {}", .0.code, .0.text)]
    Denied(ApiError),
    #[error("mvcc: watcher range is empty")]
    EmptyRange,
    #[error("mvcc: duplicate watch ID provided on the WatchStream")]
    DuplicateId,
}

fn sleep<C: Consensus>(consensus: &C, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    let consensus = consensus.clone();
    Box::pin(async move { consensus.sleep(duration).await })
}

/// The event that woke a stream.
enum WakeReason<T> {
    Request(T),
    Changed,
    Progress,
    Leader,
}

impl<C: Consensus> StreamWatches<C> {
    /// Returns the next message, or `None` once the client is gone.
    async fn next_response<R, E>(&mut self, requests: &mut Option<R>) -> Option<Result<WatchResponse, ApiError>>
    where
        R: Stream<Item = Result<CheckedRequest, E>> + Unpin,
    {
        let mut lags = self.consensus.has_defect(Defect::ProgressAhead);
        loop {
            // Requests are handled before the client has read all earlier responses.
            while let Some(Some(request)) = requests.as_mut().map(|requests| requests.next().now_or_never()) {
                match request {
                    Some(Ok(request)) => self.handle_request(request),
                    Some(Err(_)) => return None,
                    // The client sends no more requests, but still listens.
                    None => *requests = None,
                }
            }
            if let Some(response) = self.ready.pop_front() {
                return Some(Ok(response));
            }
            // etcd's client creates its watches again after this error. It gives up after a cancellation, or `no leader`.
            if self.has_unconfirmed_caller {
                return Some(Err(ApiError::timed_out()));
            }
            if self.progress_wanted && self.consensus.has_defect(Defect::ProgressAhead) {
                self.progress_wanted = false;
                self.send_progress(NO_WATCH);
                continue;
            }
            // The planted defect needs a watch that is behind for a while: etcd serves these every 100 ms.
            if !self.behind.is_empty() && std::mem::take(&mut lags) {
                self.consensus.sleep(Duration::from_millis(100)).await;
                continue;
            }
            if self.read_new_changes().await {
                continue;
            }
            if std::mem::take(&mut self.progress_wanted) {
                self.send_progress(NO_WATCH);
                continue;
            }
            if std::mem::take(&mut self.period_ended) {
                self.notify_idle_watches();
                continue;
            }
            match self.wait_for_wakeup(requests).await {
                WakeReason::Request(Some(Ok(request))) => self.handle_request(request),
                WakeReason::Request(Some(Err(_))) => return None,
                WakeReason::Request(None) => *requests = None,
                WakeReason::Changed => {}
                WakeReason::Progress => {
                    self.period_ended = true;
                    self.read_up_to_now();
                    self.progress_due = sleep(&self.consensus, self.settings.progress_period);
                }
                WakeReason::Leader => {
                    self.leader_check_due = sleep(&self.consensus, LEADER_PERIOD);

                    // One check may fall into an ordinary election, which should not end the stream.
                    let lacks_leader = self.consensus.status().leader.is_none();
                    if std::mem::replace(&mut self.lacked_leader, lacks_leader) && lacks_leader {
                        return Some(Err(ApiError::no_leader()));
                    }
                }
            }
        }
    }

    async fn wait_for_wakeup<R: Stream + Unpin>(&mut self, requests: &mut Option<R>) -> WakeReason<Option<R::Item>> {
        let request = async {
            match requests {
                Some(requests) => requests.next().await,
                None => std::future::pending().await,
            }
        };
        let request = pin!(request);
        let changed = pin!(self.subscription.wait_for_change());
        match select(
            request,
            select(changed, select(&mut self.progress_due, &mut self.leader_check_due)),
        )
        .await
        {
            Either::Left((request, _)) => WakeReason::Request(request),
            Either::Right((Either::Left(_), _)) => WakeReason::Changed,
            Either::Right((Either::Right((Either::Left(_), _)), _)) => WakeReason::Progress,
            Either::Right((Either::Right((Either::Right(_), _)), _)) => WakeReason::Leader,
        }
    }

    fn handle_request(&mut self, (request, caller): CheckedRequest) {
        // Clients match responses to requests by their order, so no later request may get one.
        self.has_unconfirmed_caller |= matches!(&caller, Some(Err(error)) if error.code == Code::Unavailable);
        if self.has_unconfirmed_caller {
            return;
        }

        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(request, caller),
            Some(RequestUnion::CancelRequest(request)) if self.remove(request.watch_id) => {
                let response = WatchResponse {
                    canceled: true,
                    ..self.empty_response(request.watch_id)
                };
                self.ready.push_back(response);
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.progress_wanted = true;
                self.read_up_to_now();
            }
            // An unknown watch needs no cancellation.
            Some(RequestUnion::CancelRequest(_)) | None => {}
        }
    }

    fn create(&mut self, request: WatchCreateRequest, caller: Option<Result<Caller, ApiError>>) {
        let id = match self.validate_create_request(&request, caller) {
            Ok(id) => id,
            Err(why) => {
                let response = WatchResponse {
                    created: true,
                    canceled: true,
                    cancel_reason: why.to_string(),
                    ..self.empty_response(NO_WATCH)
                };
                self.ready.push_back(response);
                return;
            }
        };
        let created = WatchResponse {
            created: true,
            ..self.empty_response(id)
        };
        let now = created.header.as_ref().map_or(0, |header| header.revision);
        self.ready.push_back(created);
        // An empty key stands for the smallest one.
        let key = if request.key.is_empty() {
            Bytes::from_static(&[0])
        } else {
            request.key
        };
        let without = |kind: FilterType| request.filters.contains(&(kind as i32));
        let watch = Watch {
            next: match request.start_revision {
                0 => now + 1,
                first if first > now && self.consensus.has_defect(Defect::FutureWatchBeginsNow) => now + 1,
                first => first,
            },
            without: [without(FilterType::Noput), without(FilterType::Nodelete)],
            with_previous: request.prev_kv,
            in_fragments: request.fragment,
            wants_progress: request.progress_notify,
            is_quiet: true,
            key,
            range_end: request.range_end,
        };
        self.skip_unrelated_changes();
        self.subscription.add(id, &watch.key, &watch.range_end);
        // There may be changes of keys that were not watched until now.
        self.has_unread = true;
        if watch.next <= self.delivered {
            self.behind.push(id);
        } else {
            self.current.insert(&watch.key, &watch.range_end, id);
        }
        self.watches.insert(id, watch);
    }

    /// Returns the id of a new watch, or the reason for its refusal.
    fn validate_create_request(
        &mut self,
        request: &WatchCreateRequest,
        caller: Option<Result<Caller, ApiError>>,
    ) -> Result<i64, CancelReason> {
        if request.start_revision < 0 {
            return Err(CancelReason::NegativeRevision);
        }
        if let Some(caller) = caller {
            self.settings.caller = Some(caller.map_err(CancelReason::Denied)?);
        }
        let key = if request.key.is_empty() {
            &[0_u8][..]
        } else {
            &request.key[..]
        };
        self.consensus
            .with_state(|kv| self.check_permission(kv, key, &request.range_end))?;
        let is_range = !matches!(request.range_end[..], [] | [0]);
        if is_range && request.key >= request.range_end {
            return Err(CancelReason::EmptyRange);
        }
        if request.watch_id != 0 {
            if self.watches.contains_key(&request.watch_id) {
                return Err(CancelReason::DuplicateId);
            }
            return Ok(request.watch_id);
        }
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        Ok(self.next_id - 1)
    }

    /// Refuses keys that the user may not read.
    fn check_permission(&self, kv: &Kv, key: &[u8], range_end: &[u8]) -> Result<(), CancelReason> {
        let permitted = match self.settings.caller {
            Some(caller) => kv
                .auth()
                .check(caller, Access::Read, key, range_end)
                .map_err(ApiError::from),
            None if kv.auth().is_enabled() => Err(ApiError::invalid_auth_token()),
            None => Ok(()),
        };
        permitted.map_err(CancelReason::Denied)
    }

    /// Cancels the watches of keys that the user may not read any more.
    fn recheck_permissions(&mut self) {
        let consensus = self.consensus.clone();
        let (users, refused) = consensus.with_state(|kv| {
            let refused = self.watches.iter().filter_map(|(id, watch)| {
                let permitted = self.check_permission(kv, &watch.key, &watch.range_end);
                permitted.err().map(|why| (*id, why))
            });
            (AuthVersion::from_kv(kv), refused.collect::<Vec<_>>())
        });
        self.users = users;
        for (id, why) in refused {
            self.remove(id);
            let response = WatchResponse {
                canceled: true,
                cancel_reason: why.to_string(),
                ..self.empty_response(id)
            };
            self.ready.push_back(response);
        }
    }

    fn remove(&mut self, id: i64) -> bool {
        let Some(watch) = self.watches.remove(&id) else {
            return false;
        };
        self.subscription.remove(id);
        self.behind.retain(|other| *other != id);
        self.current.remove(&watch.key, id);
        true
    }

    /// Skips changes that do not concern this stream.
    fn skip_unrelated_changes(&mut self) {
        let news = self.subscription.take_pending_changes();
        if !self.has_unread {
            self.has_unread = news.changed.is_some();
            self.delivered = self
                .delivered
                .max(news.changed.map_or(news.seen, |changed| changed - 1));
        }
    }

    /// Makes the stream read up to the newest revision, which a progress notification must carry.
    fn read_up_to_now(&mut self) {
        // Without this, the stream would read the changes that did not concern it, and those may be compacted.
        self.skip_unrelated_changes();
        self.has_unread = true;
    }

    /// Reads the changes since the last call. Returns whether there were any.
    async fn read_new_changes(&mut self) -> bool {
        if let Some(id) = self.behind.pop() {
            self.catch_up(id).await;
            return true;
        }
        self.skip_unrelated_changes();
        if !self.has_unread {
            return false;
        }
        let find = |key: &[u8], found: &mut dyn FnMut(i64)| self.current.for_each_containing(key, found);
        match read_events(
            &self.consensus,
            &self.watches,
            self.users,
            (self.delivered + 1, i64::MAX),
            find,
        )
        .await
        {
            ReadOutcome::Nothing => {
                self.has_unread = false;
                return false;
            }
            ReadOutcome::UsersChanged => self.recheck_permissions(),
            ReadOutcome::Events(to, events) => {
                self.delivered = to;
                for (id, events) in events {
                    self.send_events(id, to, events);
                }
            }
            // The state was replaced, or this client has not read for long. Some of its watches may begin later.
            ReadOutcome::Compacted(compacted) => {
                self.delivered = compacted - 1;
                for id in self.watches.keys().copied().collect::<Vec<_>>() {
                    self.cancel_compacted(id, compacted);
                }
            }
        }
        true
    }

    /// Reads events for one watch that is behind the others.
    async fn catch_up(&mut self, id: i64) {
        let Some(watch) = self.watches.get(&id) else { return };
        let find = |key: &[u8], found: &mut dyn FnMut(i64)| {
            if watch.covers(key) {
                found(id);
            }
            0
        };
        let revisions = (watch.next, self.delivered);
        let (to, mut events) = match read_events(&self.consensus, &self.watches, self.users, revisions, find).await {
            ReadOutcome::UsersChanged => {
                self.behind.push(id);
                return self.recheck_permissions();
            }
            ReadOutcome::Compacted(compacted) => return self.cancel_compacted(id, compacted),
            ReadOutcome::Nothing => (self.delivered, BTreeMap::new()),
            ReadOutcome::Events(to, events) => (to, events),
        };
        let watch = self.watches.get_mut(&id).expect("it was there");
        watch.next = to + 1;
        if to < self.delivered {
            self.behind.push(id);
        } else {
            self.current.insert(&watch.key, &watch.range_end, id);
        }
        self.send_events(id, to, events.remove(&id).unwrap_or_default());
    }

    /// Cancels a watch whose next revision is compacted.
    fn cancel_compacted(&mut self, id: i64, compacted: i64) {
        // A watch that begins in the future has missed nothing.
        if self.watches.get(&id).is_none_or(|watch| watch.next >= compacted) {
            return;
        }
        self.remove(id);
        let response = WatchResponse {
            canceled: true,
            compact_revision: compacted,
            ..self.empty_response(id)
        };
        self.ready.push_back(response);
    }

    fn send_events(&mut self, id: i64, revision: i64, events: Vec<Event>) {
        if events.is_empty() {
            return;
        }
        let header = self.header(revision);
        let Some(watch) = self.watches.get_mut(&id) else { return };
        watch.is_quiet = false;
        for events in planted::split_events_with_defects(&self.consensus, events) {
            let response = WatchResponse {
                header: Some(header),
                watch_id: id,
                events,
                ..WatchResponse::default()
            };
            if watch.in_fragments {
                let bytes_max = self.consensus.request_limits().request_bytes;
                self.ready.extend(split_into_fragments(response, bytes_max));
            } else {
                self.ready.push_back(response);
            }
        }
    }

    /// Sends a progress notification to watches that have had no event for a while.
    fn notify_idle_watches(&mut self) {
        let delivered = self.delivered;
        let wanting = self.watches.iter_mut().filter(|(_, watch)| watch.wants_progress);
        let quiet = wanting.filter_map(|(id, watch)| {
            let was_quiet = std::mem::replace(&mut watch.is_quiet, true);
            (was_quiet && watch.next <= delivered + 1).then_some(*id)
        });
        for id in quiet.collect::<Vec<_>>() {
            self.send_progress(id);
        }
    }

    /// Reports that there are no other events up to this revision. All of them have been sent before.
    fn send_progress(&mut self, id: i64) {
        // A watch that begins in the future would take the revision for one that it has seen.
        if id == NO_WATCH && self.watches.values().any(|watch| watch.next > self.delivered + 1) {
            return;
        }
        let response = WatchResponse {
            header: Some(self.header(self.delivered)),
            watch_id: id,
            ..WatchResponse::default()
        };
        self.ready.push_back(response);
    }

    /// Creates a message without events, with the newest revision.
    fn empty_response(&self, id: i64) -> WatchResponse {
        WatchResponse {
            header: Some(header::with_current_revision(&self.consensus)),
            watch_id: id,
            ..WatchResponse::default()
        }
    }

    fn header(&self, revision: i64) -> ResponseHeader {
        ResponseHeader {
            revision,
            ..header::without_revision(&self.consensus)
        }
    }
}

/// Splits a message that is larger than `bytes_max` into parts with at least one event each.
fn split_into_fragments(response: WatchResponse, bytes_max: usize) -> Vec<WatchResponse> {
    if response.encoded_len() < bytes_max {
        return vec![response];
    }
    let mut parts: Vec<WatchResponse> = Vec::new();
    let mut bytes = 0;
    for event in response.events {
        let size = event.encoded_len();
        match parts.last_mut() {
            Some(part) if bytes + size < bytes_max => part.events.push(event),
            _ => {
                bytes = 0;
                parts.push(WatchResponse {
                    header: response.header,
                    watch_id: response.watch_id,
                    fragment: true,
                    events: vec![event],
                    ..WatchResponse::default()
                });
            }
        }
        bytes += size;
    }
    if let Some(last) = parts.last_mut() {
        last.fragment = false;
    }
    parts
}
