//! The loop of one controller: take keys, gather their inputs, call the plugin, and apply its plans.

use crate::apply::{self, Applier, Outcome, WriteGuard};
use crate::cache::Caches;
use crate::declaration::Declaration;
use crate::framework::{ControllerSpec, Memo, PluginFailure};
use crate::inputs::{self, GatherError, Item, PendingKey};
use crate::key_state::KeyStates;
use crate::keys::Key;
use crate::manager::{Clock, StatusHandle};
use crate::plan::{Failure, Op, Plan, Response};
use crate::progress::Progress;
use crate::thread::PluginThread;
use crate::watches::Watches;
use crate::{handlers, resync};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use orlop_apimachinery::Gvr;
use orlop_client::{ApiClient, Confinement, EventRecorder, EventSource, Fence, Leader, WorkQueue};
use orlop_polling::{TokenBucket, backoff};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::{BTreeSet, HashSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The maximum number of keys whose plans are applied concurrently.
const MAX_CONCURRENT_KEYS: usize = 64;
/// Keys that may wait for remote inputs at the same time.
const MAX_WAITING: usize = 256;
/// The maximum size of a request in bytes, unless a single key needs more.
const REQUEST: usize = 4 << 20;
/// The number of consecutive failures after which calls to the plugin are throttled.
const THROTTLE_AFTER_FAILURES: u32 = 3;
/// The number of consecutive failures of a key after which a conflict is reported like any other failure.
pub(crate) const MAX_SILENT_CONFLICTS: u32 = 5;
/// The first and the maximum pause between two calls of a failing plugin.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// A key whose inputs exceed this many bytes gets a cooldown, so that its next reconcile and its writes cover several
/// changes.
const LARGE_INPUT_BYTES: usize = 32 << 10;
/// For the cooldown, each listed or counted object has at least this size. The number of objects decides how often a
/// key changes, however few of their fields are passed.
const MIN_OBJECT_BYTES: usize = 1536;
/// The cooldown per byte of input. The next constant is its maximum.
const COOLDOWN_PER_BYTE: Duration = Duration::from_micros(4);
const MAX_COOLDOWN: Duration = Duration::from_millis(500);

/// The time between two batches that are not full. A call costs two thread switches and runs on cold caches, whatever the
/// number of its keys, and the Leases of 5,000 nodes alone would cause 500 calls a second.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// The number of batches that are not delayed after a quiet period.
const BATCH_BURST: u32 = 100;

/// How long events are still written after the controller stops.
const EVENT_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a stopped handler can still record the results of requests that it has sent.
const COMMIT_GRACE: Duration = Duration::from_secs(2);

/// A key with its inputs; `None` if they were not read because the request is full.
type Gathered = (PendingKey, Option<Result<Item, GatherError>>);

/// One running controller.
pub(crate) struct Controller {
    pub(crate) name: String,
    pub(crate) spec: ControllerSpec,
    pub(crate) confinement: Confinement,
    pub(crate) caches: Arc<Caches>,
    /// Not confined, so nothing from them may be sent to the plugin.
    pub(crate) cluster_caches: Arc<Caches>,
    pub(crate) input_resources: BTreeSet<Gvr>,
    /// The keys whose inputs were behind the API server. See [`crate::consistency`].
    pub(crate) stale_keys: Mutex<HashSet<Key>>,
    pub(crate) queue: WorkQueue<Key>,
    pub(crate) notes: Mutex<KeyStates>,
    pub(crate) progress: Mutex<Progress>,
    pub(crate) applier: Applier,
    pub(crate) status: StatusHandle,
    pub(crate) clock: Clock,
}

impl Controller {
    pub(crate) fn new(
        spec: ControllerSpec,
        applier: Applier,
        caches: Arc<Caches>,
        cluster_caches: Arc<Caches>,
        status: StatusHandle,
        clock: Clock,
    ) -> Arc<Self> {
        let declaration = spec.plugin.declaration();
        Arc::new(Self {
            name: declaration.name.clone(),
            input_resources: declaration.input_resources(),
            queue: WorkQueue::named(declaration.name.trim_end_matches("-controller")),
            confinement: Confinement::new(spec.namespaces.as_ref()),
            spec,
            caches,
            cluster_caches,
            stale_keys: Mutex::default(),
            notes: Mutex::default(),
            progress: Mutex::default(),
            applier,
            status,
            clock,
        })
    }

    /// Runs until `cancel` fires, then waits for the plans in progress, which end quickly.
    #[expect(
        clippy::too_many_arguments,
        reason = "the arguments have distinct types and there is only one caller"
    )]
    pub(crate) async fn run(
        spec: ControllerSpec,
        mut client: Arc<dyn ApiClient>,
        cluster_caches: Arc<Caches>,
        leader: Leader,
        fence: Fence,
        status: StatusHandle,
        clock: Clock,
        cancel: CancellationToken,
    ) {
        let mut caches = cluster_caches.clone();
        let watching = CancellationToken::new();
        // All reads and writes of a confined controller pass through a confined client, including those of its caches.
        if spec.namespaces.is_some() {
            let confinement = Confinement::new(spec.namespaces.as_ref());
            let confine = |client| confinement.client(client, &cluster_caches.discovery);
            client = confine(client);
            caches = Arc::new(caches.with_client(confine(caches.client.clone()), watching.clone()));
        }
        let _watching = watching.drop_guard();

        let declaration = spec.plugin.declaration();
        let is_handler = declaration.is_handler;
        let name = declaration.name.clone();
        let source =
            if declaration.event_source.is_empty() { name.clone() } else { declaration.event_source.clone() };
        let tasks = TaskTracker::new();
        let source = EventSource { component: source, host: String::new() };
        let (events, write_events) = EventRecorder::new(client.clone(), source);
        tasks.spawn({
            let stopped = cancel.clone();
            async move {
                let mut write_events = std::pin::pin!(write_events);
                tokio::select! {
                    () = &mut write_events => {}
                    // Shutdown must not wait for thousands of events.
                    () = async { stopped.cancelled().await; tokio::time::sleep(EVENT_FLUSH_TIMEOUT).await } => {}
                }
            }
        });
        let writing = if is_handler { CancellationToken::new() } else { cancel.clone() };
        let tenure = WriteGuard { leader, fence, stopped: writing.clone() };
        let applier = Applier::new(client, &spec, events, caches.clone(), tenure, name);
        let controller = Self::new(spec, applier, caches, cluster_caches, status, clock);
        let plugin = controller.spec.plugin.clone();
        let _definitions = controller.follow_definitions();
        tokio::select! {
            () = cancel.cancelled() => {}
            () = resync::serve(&plugin, &controller.caches, &controller.queue) => {}
            () = controller.work(&tasks), if !is_handler => {}
            () = handlers::run(&controller, &tasks, &cancel), if is_handler => {}
        }
        controller.queue.shut_down();
        drop(controller);
        tasks.close();
        if tokio::time::timeout(COMMIT_GRACE, tasks.wait()).await.is_err() {
            writing.cancel();
            tasks.wait().await;
        }
        plugin.set_degraded(false);
    }

    pub(crate) fn update_progress(&self, update: impl FnOnce(&mut Progress)) {
        let mut progress = self.progress.lock();
        let was_degraded = progress.is_degraded();
        update(&mut progress);
        if progress.is_degraded() != was_degraded {
            self.spec.plugin.set_degraded(!was_degraded);
        }
    }

    fn plan_failed(&self, key: &Key, message: &str) {
        self.spec.plugin.plan_failed(&key.path(), message);
        self.update_progress(|progress| progress.failed(key));
    }

    pub(crate) fn declaration(&self) -> &Declaration {
        self.spec.plugin.declaration()
    }

    async fn work(self: &Arc<Self>, tasks: &TaskTracker) {
        let thread = PluginThread::new(self.spec.plugin.clone());
        let watches =
            Watches::start(&self.name, self.spec.plugin.clone(), self.caches.clone(), self.queue.clone());
        let Some(mut watches) = watches.await else { return };
        tracing::info!(plugin = %self.name, "started controller");
        let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_KEYS));
        let mut failures = 0;
        let batch = self.declaration().batch;
        // Each key waits for its own remote inputs, so that a server that hangs delays only the keys that need it.
        let is_remote = self.declaration().inputs.iter().any(|input| input.by.is_remote());
        let mut waiting = FuturesUnordered::new();
        let mut batching = TokenBucket::new(BATCH_INTERVAL * BATCH_BURST);
        loop {
            let gathered = tokio::select! {
                keys = self.queue.get_batch(batch), if waiting.len() < MAX_WAITING => {
                    let Some(keys) = keys else { return };
                    if is_remote {
                        for key in keys {
                            waiting.push(self.gather(vec![key]));
                        }
                        continue;
                    }
                    self.gather(keys).await
                }
                Some(first) = waiting.next() => {
                    let mut gathered: Vec<Gathered> = first;
                    while gathered.len() < batch
                        && let Some(Some(more)) = waiting.next().now_or_never()
                    {
                        gathered.extend(more);
                    }
                    gathered
                }
                () = watches.changed() => {
                    if !watches.follow().await {
                        return;
                    }
                    continue;
                }
            };
            let has_room = gathered.len() < batch && self.queue.is_empty() && !is_remote;
            let next = has_room.then(|| batching.take(BATCH_INTERVAL, Instant::now())).flatten();
            let (asked, items) = self.ready(tasks, gathered, &mut failures).await;
            if items.is_empty() {
                // Skipped keys never await anything, and there may be one per pod, so yield explicitly.
                tokio::task::yield_now().await;
            }
            let mut rest = asked.into_iter().zip(items).peekable();
            while rest.peek().is_some() {
                let mut size = 0;
                let fits = |(_, item): &(PendingKey, Item)| {
                    let first = size == 0;
                    size += item.json.len();
                    first || size <= REQUEST
                };
                let (asked, items) = std::iter::from_fn({
                    let (rest, mut fits) = (&mut rest, fits);
                    move || rest.next_if(&mut fits)
                })
                .unzip();
                self.batch(tasks, &thread, &permits, asked, items, &mut failures).await;
            }
            if let Some(next) = next {
                tokio::time::sleep_until(next).await;
            }
        }
    }

    /// Calls the plugin once and handles the result.
    async fn batch(
        self: &Arc<Self>,
        tasks: &TaskTracker,
        thread: &PluginThread,
        permits: &Arc<Semaphore>,
        asked: Vec<PendingKey>,
        items: Vec<Item>,
        failures: &mut u32,
    ) {
        match self.ask(thread, &items).await {
            Ok(plans) => {
                *failures = 0;
                for ((asked, item), plan) in asked.into_iter().zip(items).zip(plans) {
                    self.apply_plans(tasks, permits, asked, item, plan).await;
                }
            }
            Err(failure) if items.len() == 1 => self.failed(&asked, &failure, failures).await,
            // Find the key that causes the failure, so that the others can proceed.
            Err(_) => {
                for (asked, item) in asked.into_iter().zip(items) {
                    let item = [item];
                    match self.ask(thread, &item).await {
                        Ok(plans) => {
                            *failures = 0;
                            if let Some((plan, item)) = plans.into_iter().zip(item).next() {
                                self.apply_plans(tasks, permits, asked, item, plan).await;
                            }
                        }
                        Err(failure) => self.failed(&[asked], &failure, failures).await,
                    }
                }
            }
        }
    }

    /// Gathers the inputs of keys. Keys that do not fit in one request wait for the next, which bounds memory use.
    async fn gather(&self, keys: Vec<Key>) -> Vec<Gathered> {
        let asked: Vec<PendingKey> = {
            let notes = self.notes.lock();
            keys.into_iter()
                .map(|key| {
                    let (memo, failure) = notes.of(&key);
                    PendingKey { attempt: self.queue.num_requeues(&key), memo, failure, key }
                })
                .collect()
        };
        let held = AtomicUsize::new(0);
        let (held, turn) = (&held, &tokio::sync::Mutex::new(0));
        let gathering = asked.iter().map(|asked| async move {
            {
                // Yield regularly to API requests, because a workload of a hundred pods takes a millisecond.
                let (mut at_last_pause, bytes) = (turn.lock().await, held.load(Ordering::Relaxed));
                if bytes - *at_last_pause > LARGE_INPUT_BYTES {
                    *at_last_pause = bytes;
                    tokio::task::yield_now().await;
                }
            }
            if held.load(Ordering::Relaxed) > REQUEST {
                return None;
            }
            let item = self.gather_item(asked).await;
            if let Ok(item) = &item {
                held.fetch_add(item.json.len(), Ordering::Relaxed);
            }
            Some(item)
        });
        let gathered = futures::future::join_all(gathering).await;
        asked.into_iter().zip(gathered).collect()
    }

    /// Returns the keys to call the plugin with, and hands the others back to the queue.
    async fn ready(
        &self,
        tasks: &TaskTracker,
        gathered: Vec<Gathered>,
        failures: &mut u32,
    ) -> (Vec<PendingKey>, Vec<Item>) {
        let mut ready = (Vec::new(), Vec::new());
        for (asked, item) in gathered {
            let Some(item) = item else {
                self.queue.add(asked.key.clone());
                self.queue.done(&asked.key);
                continue;
            };
            match item {
                Ok(item) if item.is_idle => {
                    self.update_progress(|progress| progress.succeeded(&asked.key, false));
                    self.queue.forget(&asked.key);
                    // The inputs were read although the plugin is not called, and they may be all Nodes.
                    let Some(cooldown) = cooldown(&item) else {
                        self.queue.done(&asked.key);
                        continue;
                    };
                    let queue = self.queue.clone();
                    tasks.spawn(async move {
                        tokio::time::sleep(cooldown).await;
                        queue.done(&asked.key);
                    });
                }
                Ok(item) => {
                    ready.0.push(asked);
                    ready.1.push(item);
                }
                Err(error @ GatherError::TooLarge { .. }) => {
                    let failure = PluginFailure::InputTooLarge(error.to_string());
                    self.spec.plugin.failed(&failure);
                    self.failed(&[asked], &failure, failures).await;
                }
                Err(error) => {
                    tracing::warn!(plugin = %self.name, key = %asked.key, %error, "inputs could not be read");
                    self.plan_failed(&asked.key, &format!("cannot read the inputs: {error}"));
                    self.queue.add_rate_limited(asked.key.clone());
                    self.queue.done(&asked.key);
                }
            }
        }
        ready
    }

    async fn ask(&self, thread: &PluginThread, items: &[Item]) -> Result<Vec<Plan>, PluginFailure> {
        let now = (self.clock)();
        let size: usize = items.iter().map(|i| i.json.len() + 1).sum();
        let mut request = Vec::with_capacity(size + 64);
        request.extend_from_slice(format!("{{\"now\":{now},\"items\":[").as_bytes());
        for (i, item) in items.iter().enumerate() {
            if i > 0 {
                request.push(b',');
            }
            request.extend_from_slice(&item.json);
        }
        request.extend_from_slice(b"]}");
        let began = std::time::Instant::now();
        let answer = thread.ask(request, items.len()).await?;
        let response = Response::parse(&answer, items.len())?;
        tracing::debug!(plugin = %self.name, keys = items.len(), micros = began.elapsed().as_micros(), "reconciled");
        self.status.update(|s| {
            s.reconciles += items.len() as u64;
            s.failures_in_a_row = 0;
        });
        Ok(response.plans)
    }

    /// Handles a failed call. Its keys back off exponentially, and so does the plugin if it fails on every key.
    async fn failed(&self, asked: &[PendingKey], failure: &PluginFailure, failures: &mut u32) {
        *failures += 1;
        for asked in asked {
            tracing::warn!(plugin = %self.name, key = %asked.key, %failure, "the controller plugin failed");
            self.update_progress(|progress| progress.failed(&asked.key));
            self.queue.add_rate_limited(asked.key.clone());
            self.queue.done(&asked.key);
        }
        let in_a_row = *failures;
        self.status.update(|s| {
            s.failures += 1;
            s.failures_in_a_row = in_a_row;
            s.last_failure = failure.to_string();
        });
        if in_a_row > THROTTLE_AFTER_FAILURES && self.spec.plugin.is_broken() {
            tokio::time::sleep(backoff::delay(FIRST_PAUSE, MAX_PAUSE, in_a_row - THROTTLE_AFTER_FAILURES))
                .await;
        }
    }

    async fn apply_plans(
        self: &Arc<Self>,
        tasks: &TaskTracker,
        permits: &Arc<Semaphore>,
        asked: PendingKey,
        item: Item,
        plan: Plan,
    ) {
        let this = self.clone();
        let gone = item.object.is_none() && self.names_an_object(&asked.key);
        // A plan that only requests more inputs is the first half of a reconcile.
        let requests_inputs = plan.writes.is_empty()
            && inputs::wanted(&plan.memo).any(|name| !inputs::wanted(&asked.memo).any(|had| had == name));
        let rested = cooldown(&item).filter(|_| !requests_inputs).map(|cooldown| Instant::now() + cooldown);
        if plan.writes.is_empty() {
            this.stale_keys.lock().remove(&asked.key);
        }
        if plan.writes.is_empty() && rested.is_none() {
            this.settle(&asked, gone, plan.memo, plan.after_milliseconds, &plan.error, None);
            this.queue.done(&asked.key);
            return;
        }
        let mut permit = None;
        if !plan.writes.is_empty() {
            let Ok(taken) = permits.clone().acquire_owned().await else { return };
            permit = Some(taken);
        }
        tasks.spawn(async move {
            let outcome = match permit {
                Some(_permit) => Some(this.write(&asked, &item, &plan).await),
                None => None,
            };
            drop(item);
            this.settle(&asked, gone, plan.memo, plan.after_milliseconds, &plan.error, outcome);
            if let Some(rested) = rested {
                tokio::time::sleep_until(rested).await;
            }
            this.queue.done(&asked.key);
        });
    }

    async fn write(&self, asked: &PendingKey, item: &Item, plan: &Plan) -> Outcome {
        if let Err(error) = Box::pin(self.confirm_inputs(asked, &item.json, &plan.writes)).await {
            let failure = Some(apply::failure(Op::Delete, "objects", &error));
            return Outcome { failure, conflict: true, ..Outcome::default() };
        }

        // On a master, the API's code runs in this task. Its panic must fail the write, and not lose the key.
        let applying = self.applier.apply(item.object.as_deref(), &plan.writes);
        AssertUnwindSafe(applying).catch_unwind().await.unwrap_or_else(|_| Outcome::panicked())
    }

    /// Whether the key's lifetime is tied to an object. Fixed keys from the declaration are few and are never dropped.
    pub(crate) fn names_an_object(&self, key: &Key) -> bool {
        let declaration = self.declaration();
        key.resource.is_some() || declaration.primary.is_some() && !declaration.is_fixed_key(&key.name)
    }

    pub(crate) fn keep_memo(&self, key: &Key, memo: Memo, failure: Option<Failure>) {
        if !self.notes.lock().keep(key, memo, failure) {
            tracing::warn!(plugin = %self.name, %key, "the controller's memos exceed their total size limit; dropping one");
            self.plan_failed(key, "the memo was dropped, because all memos together exceed their size limit");
        }
    }

    /// Finishes a key, whose object may be deleted: stores its memo and schedules its next reconcile.
    fn settle(
        &self,
        asked: &PendingKey,
        gone: bool,
        memo: Memo,
        after: Option<u64>,
        error: &str,
        outcome: Option<Outcome>,
    ) {
        let key = &asked.key;
        let failure = outcome.as_ref().and_then(|o| o.failure.clone());
        let writes = outcome.as_ref().map_or(0, |o| o.writes);
        self.status.update(|s| s.writes += writes as u64);
        if let Some(failure) = &failure {
            let conflict = outcome.as_ref().is_some_and(|o| o.conflict);
            if conflict && asked.attempt < MAX_SILENT_CONFLICTS {
                tracing::debug!(plugin = %self.name, %key, error = %failure.message, "the plan was based on stale state, retrying");
            } else {
                tracing::warn!(plugin = %self.name, %key, error = %failure, "a write failed, retrying");
                self.plan_failed(key, &failure.to_string());
            }
        } else if !error.is_empty() {
            tracing::warn!(plugin = %self.name, %key, error, "the plugin returned an error for the key, retrying");
            self.plan_failed(key, error);
        } else {
            self.update_progress(|progress| progress.succeeded(key, writes > 0));
        }
        let refused = failure.is_some();
        let again = refused || !error.is_empty();
        // Conflicts are not passed to the plugin, which could not act on them.
        let failure = failure.filter(|_| !outcome.as_ref().is_some_and(|o| o.conflict));
        // The key will never be reconciled again, so drop its memo.
        let memo = if gone && after.is_none() && !again { Value::Null } else { memo };
        self.keep_memo(key, memo, failure);
        if again {
            self.queue.add_rate_limited(key.clone());
        } else {
            self.queue.forget(key);
        }
        // After a rejected write, use the failure backoff. Otherwise the write would repeat at the plugin's pace
        // forever.
        if let Some(after) = after.filter(|_| !refused) {
            self.queue.add_after(key.clone(), Duration::from_millis(after));
        }
    }
}

/// Returns the cooldown of a key with these inputs.
fn cooldown(item: &Item) -> Option<Duration> {
    cooldown_after(item.json.len().max(item.input_objects.saturating_mul(MIN_OBJECT_BYTES)))
}

/// Returns the cooldown of a key with inputs of this size.
pub(crate) fn cooldown_after(bytes: usize) -> Option<Duration> {
    (bytes > LARGE_INPUT_BYTES)
        .then(|| (COOLDOWN_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX)).min(MAX_COOLDOWN))
}
