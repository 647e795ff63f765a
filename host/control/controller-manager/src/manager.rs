//! The leader's loop, which runs all controllers while this process holds the Lease.
//!
//! A controller can be added, replaced or removed at any time. On replacement, plans in progress stop after their
//! current batch of writes. Once those are visible, the new revision starts on a new queue with every object as a key,
//! so there is no state to migrate. Other controllers are not delayed.

use crate::cache::Caches;
use crate::controller::Controller;
use crate::framework::{Clients, ControllerSpec};
use futures::future::BoxFuture;
use orlop_client::{ApiClient, Discovery, Fence, Leader, LeaderConfig, LeaderElector, Leadership};
use orlop_types::resources::{API_SERVICES, CUSTOM_RESOURCE_DEFINITIONS};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Returns milliseconds since the Unix epoch. This is the only clock that plugins see.
pub type Clock = Arc<dyn Fn() -> i64 + Send + Sync>;

/// How often the informers that no controller uses are stopped.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// The manager's settings.
#[derive(Clone)]
pub struct ManagerOptions {
    /// The Lease; upstream's is `kube-controller-manager` in `kube-system`. A restarted process should reuse its
    /// identity, so that it resumes immediately.
    pub lease: LeaderConfig,
    /// User for lists and watches; upstream's is `system:kube-controller-manager`.
    pub user: String,
    /// The clock for plugins.
    pub clock: Clock,
}

impl ManagerOptions {
    /// Creates options with upstream's Lease and user, and the system clock.
    #[must_use]
    pub fn new(identity: &str) -> Self {
        Self {
            lease: LeaderConfig::new("kube-system", "kube-controller-manager", identity),
            user: "system:kube-controller-manager".into(),
            clock: Arc::new(|| jiff::Timestamp::now().as_millisecond()),
        }
    }
}

/// What a controller has done, for the status of its `Plugin` and for metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ControllerStatus {
    /// Whether it runs in this process now.
    pub running: bool,
    /// Keys that were reconciled.
    pub reconciles: u64,
    /// Writes that succeeded.
    pub writes: u64,
    /// Calls that failed.
    pub failures: u64,
    /// The number of consecutive failed calls.
    pub failures_in_a_row: u32,
    /// The message of the last failed call, or empty if there was none.
    pub last_failure: String,
}

type Statuses = Arc<Mutex<BTreeMap<String, ControllerStatus>>>;

/// A handle through which a controller updates its status.
#[derive(Clone, Default)]
pub(crate) struct StatusHandle {
    name: String,
    all: Statuses,
}

impl StatusHandle {
    pub(crate) fn update(&self, f: impl FnOnce(&mut ControllerStatus)) {
        f(self.all.lock().entry(self.name.clone()).or_default());
    }
}

type Specs = BTreeMap<String, ControllerSpec>;

/// Runs controllers. Cheap to clone.
#[derive(Clone)]
pub struct ControllerManager {
    clients: Arc<dyn Clients>,
    options: ManagerOptions,
    specs: Arc<watch::Sender<Specs>>,
    statuses: Statuses,
}

struct Running {
    spec: ControllerSpec,
    cancel: CancellationToken,
    task: JoinHandle<()>,
}

/// What the controllers of one term of leadership share.
struct Term<'t> {
    caches: Arc<Caches>,
    leader: &'t Leader,
    fence: Fence,
    tasks: TaskTracker,
}

impl ControllerManager {
    /// A manager without controllers.
    #[must_use]
    pub fn new(clients: Arc<dyn Clients>, options: ManagerOptions) -> Self {
        let statuses = Statuses::default();
        Self { clients, options, specs: Arc::new(watch::channel(Specs::new()).0), statuses }
    }

    /// Adds a controller, or replaces the one of the same name; takes effect at once while leading.
    pub fn apply(&self, spec: ControllerSpec) {
        let name = spec.plugin.declaration().name.clone();
        self.specs.send_modify(|specs| {
            specs.insert(name, spec);
        });
    }

    /// Removes a controller.
    pub fn remove(&self, name: &str) {
        self.specs.send_modify(|specs| {
            specs.remove(name);
        });
    }

    /// What each controller has done, by name.
    #[must_use]
    pub fn status(&self) -> BTreeMap<String, ControllerStatus> {
        self.statuses.lock().clone()
    }

    /// Takes part in leader election and runs the controllers while leading. After `cancel`, it ends the plans in
    /// progress and then releases the Lease.
    pub fn run(self, cancel: CancellationToken) -> BoxFuture<'static, ()> {
        // Boxed, so that this crate compiles the future, and not the one that polls it.
        Box::pin(self.run_until(cancel))
    }

    async fn run_until(self, cancel: CancellationToken) {
        let client = self.clients.acting_as(&self.options.user);
        let tasks = TaskTracker::new();
        let electing = CancellationToken::new();
        let (leader, elect) =
            LeaderElector::start(client.clone(), self.options.lease.clone(), electing.clone());
        tasks.spawn(elect);
        let mut leadership = leader.watch();
        loop {
            let now = leadership.borrow_and_update().clone();
            if let Leadership::Leading(fence) = now {
                let mut watch = leadership.clone();
                let term = cancel.child_token();
                let lost = async {
                    let still = |l: &Leadership| *l == Leadership::Leading(fence);
                    let _ = watch.wait_for(|l| !still(l)).await;
                    term.cancel();
                };
                let lead = async {
                    self.lead(client.clone(), &leader, fence, &term).await;
                    term.cancel();
                };
                // `lost` ends only when the term does; `lead` ends soon after `term` is cancelled.
                let mut lead = std::pin::pin!(lead);
                tokio::select! {
                    () = &mut lead => {}
                    () = lost => lead.await,
                }
            }
            if cancel.is_cancelled() {
                break;
            }
            tokio::select! {
                () = cancel.cancelled() => break,
                changed = leadership.changed() => if changed.is_err() { break },
            }
        }
        electing.cancel();
        tasks.close();
        tasks.wait().await;
    }

    /// One term of leadership.
    async fn lead(
        &self,
        client: Arc<dyn ApiClient>,
        leader: &Leader,
        fence: Fence,
        term: &CancellationToken,
    ) {
        let discovery = Discovery::default();
        let Some(()) = term.run_until_cancelled(discovery.discover(client.as_ref())).await else { return };

        let tasks = TaskTracker::new();
        let watching = CancellationToken::new();
        let caches = Arc::new(Caches::with_discovery(client, discovery, tasks.clone(), watching.clone()));
        tasks.spawn(watching.clone().run_until_cancelled_owned(maintain(caches.clone())));

        // Controllers look definitions up, but do not start their informers.
        let definitions = [&CUSTOM_RESOURCE_DEFINITIONS, &API_SERVICES].into_iter();
        let _definitions: Vec<_> =
            definitions.filter(|gvr| caches.served().serves(gvr)).map(|gvr| caches.resource(gvr)).collect();

        let shared = Term { caches: caches.clone(), leader, fence, tasks: tasks.clone() };
        let mut specs = self.specs.subscribe();
        let mut running: BTreeMap<String, Running> = BTreeMap::new();
        let mut ending: BTreeMap<String, JoinHandle<()>> = BTreeMap::new();
        loop {
            let wanted = specs.borrow_and_update().clone();
            let stale = |name: &String, r: &mut Running| !wanted.get(name).is_some_and(|w| same(w, &r.spec));
            for (name, old) in running.extract_if(.., stale) {
                let end = self.stop(name.clone(), old, &shared);
                ending.insert(name, end);
            }
            ending.retain(|_, end| !end.is_finished());
            for (name, spec) in wanted {
                if let Entry::Vacant(place) = running.entry(name) {
                    let before = ending.remove(place.key());
                    let started = self.start(place.key(), spec, before, &shared);
                    place.insert(started);
                }
            }
            tokio::select! {
                () = term.cancelled() => break,
                changed = specs.changed() => if changed.is_err() { break },
            }
        }
        for (name, old) in running {
            let end = self.stop(name.clone(), old, &shared);
            ending.insert(name, end);
        }
        // Stopping controllers wait for their writes to become visible, so the caches must still run.
        for (name, end) in ending {
            finished(&name, end).await;
        }
        watching.cancel();
        tasks.close();
        tasks.wait().await;
    }

    /// Starts a controller once its predecessor `before` has stopped.
    fn start(
        &self,
        name: &str,
        spec: ControllerSpec,
        before: Option<JoinHandle<()>>,
        term: &Term<'_>,
    ) -> Running {
        let status = StatusHandle { name: name.to_owned(), all: self.statuses.clone() };
        let cancel = CancellationToken::new();
        let run = Controller::run(
            spec.clone(),
            self.clients.acting_as(&spec.user),
            term.caches.clone(),
            term.leader.clone(),
            term.fence,
            status.clone(),
            self.options.clock.clone(),
            cancel.clone(),
        );
        let stopped = cancel.clone();
        let task = term.tasks.spawn(async move {
            if let Some(before) = before {
                finished(&status.name, before).await;
            }
            if !stopped.is_cancelled() {
                status.update(|s| s.running = true);
                run.await;
            }
        });
        Running { spec, cancel, task }
    }

    /// Stops a controller. The returned task completes when it has stopped.
    fn stop(&self, name: String, controller: Running, term: &Term<'_>) -> JoinHandle<()> {
        controller.cancel.cancel();
        let status = StatusHandle { name, all: self.statuses.clone() };
        let caches = term.caches.clone();
        let is_replaced = self.specs.borrow().contains_key(&status.name);
        term.tasks.spawn(async move {
            finished(&status.name, controller.task).await;
            status.update(|s| s.running = false);
            if is_replaced {
                caches.sweep();
            } else {
                caches.stop_unused();
            }
        })
    }
}

/// Waits for a task of a controller.
async fn finished(name: &str, task: JoinHandle<()>) {
    if let Err(error) = task.await {
        tracing::error!(plugin = name, %error, "the controller's task failed");
    }
}

/// Follows the served resources, and stops the informers that are no longer used. Never returns.
async fn maintain(caches: Arc<Caches>) {
    tokio::join!(caches.follow_discovery(), async {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            caches.stop_unused();
        }
    });
}

fn same(a: &ControllerSpec, b: &ControllerSpec) -> bool {
    Arc::ptr_eq(&a.plugin, &b.plugin)
        && a.user == b.user
        && a.grants == b.grants
        && a.namespaces == b.namespaces
}
