//! The admission chain with a single plugin, a fixed clock and fixed seeds, for the tests of plugin authors.
//!
//! Only the instance lasts from one request to the next. Cached verdicts, claims and the plugin's health do not, and a
//! failure is reported instead of diagnosed.

use super::PluginAdmission;
use super::chain::Chain;
use super::context::ContextSource;
use super::instances::Instances;
use super::queue::Workers;
use super::trial::Shadow;
use super::waiting::Waits;
use super::worker::{Purpose, Worker};
use orlop_client::ApiClient;
use orlop_client::admission::{AdmissionRequest, CustomConversion, PolicyVersion, Verdict};
use orlop_plugin::admission::{self, AdmissionWorld, Request};
use orlop_plugin::manifest::admission::Phase;
use orlop_plugin::manifest::policy::Workloads;
use orlop_plugin::{Compiled, PluginError, PluginOptions, Runtime, Sample, Slot};
use orlop_plugin_set::health::Health;
use orlop_plugin_set::object::PluginSpec;
use orlop_plugin_set::policy::{self, PluginPolicy};
use orlop_plugin_set::{ActivePlugin, Facts, FailurePolicy, PluginSet};
use orlop_queries::Outbound;
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The name of the plugin's object, which is the prefix of its audit annotations.
pub const OBJECT: &str = "tested";
const REVISION: u64 = 1;

/// What a plugin would otherwise get from the clock and from random numbers.
#[derive(Clone, Default)]
pub struct Fixed {
    /// Milliseconds since the Unix epoch. Without it, a plugin without `queries` gets the runtime's own time.
    pub now: Option<u64>,
    /// The request's `seed`.
    pub seed: u64,
    /// The `seed` in the attributes of a plugin with `queries`.
    pub secret_seed: String,
}

/// One call of the plugin.
pub struct Round {
    pub request: Request,
    /// `None` if the call failed.
    pub verdict: Option<admission::Verdict>,
}

/// What the plugin did in one phase.
#[derive(Default)]
pub struct Trace {
    pub rounds: Vec<Round>,
    pub samples: Vec<Sample>,
    pub failure: Option<PluginError>,
}

/// Connects the worker to the test.
pub(super) struct Tracer {
    pub(super) instances: Arc<Instances>,
    pub(super) fixed: Mutex<Fixed>,
    pub(super) trace: Mutex<Trace>,
}

/// The API server that a [`Standalone`] chain reads from.
pub struct Cluster {
    pub client: Arc<dyn ApiClient>,
    pub conversion: Arc<dyn CustomConversion>,
    pub tasks: TaskTracker,
    pub cancel: CancellationToken,
}

/// A chain of one plugin.
pub struct Standalone {
    admission: PluginAdmission,
    tracer: Arc<Tracer>,
    compiled: Compiled,
    options: PluginOptions,
}

/// A request on its way through a [`Standalone`] chain.
pub struct Admitting<'a> {
    standalone: &'a Standalone,
    chain: Arc<Chain>,
}

impl Standalone {
    /// Starts a worker that calls the instance in `slot`.
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub fn start(
        runtime: Arc<Runtime>,
        compiled: Compiled,
        slot: Slot<AdmissionWorld>,
        Cluster { client, conversion, tasks, cancel }: Cluster,
    ) -> std::io::Result<Self> {
        let context = Arc::new(ContextSource::new(client.clone(), tasks, cancel.clone()));
        context.converter.custom.get_or_init(|| conversion);

        let options = slot.plugin().options().clone();
        let instances = Arc::new(Instances::of_slot(slot));
        let tracer = Arc::new(Tracer { instances, fixed: Mutex::default(), trace: Mutex::default() });
        let worker = Worker::new(context.clone(), Shadow::start(&context)?).traced(tracer.clone());

        let policy = PluginPolicy::parse(policy::DEFAULT).map_err(std::io::Error::other)?;
        let admission = PluginAdmission {
            runtime,
            sets: watch::channel(Arc::default()).1,
            policy: watch::channel(Arc::new(policy)).1,
            versions: watch::channel(PolicyVersion::default()).1,
            builtins_loaded: watch::channel(true).1,
            users_loaded: watch::channel(true).1,
            chain: RwLock::default(),
            workers: Workers::single(worker)?,
            waits: Waits::default(),
            client,
            context,
            cancel,
        };
        Ok(Self { admission, tracer, compiled, options })
    }

    /// Begins a request. `outbound` answers its queries that leave the cluster.
    pub fn begin(&self, fixed: Fixed, outbound: Arc<dyn Outbound>) -> Admitting<'_> {
        *self.tracer.fixed.lock() = fixed;

        let plugins = [(OBJECT.to_owned(), Arc::new(self.plugin(outbound)))].into();
        let set = Arc::new(PluginSet { plugins, ..PluginSet::default() });

        // No informer follows this chain, so its contexts come from the store and cannot lag.
        let PluginAdmission { runtime, context, policy, .. } = &self.admission;
        let chain = Chain::link(runtime, context, set, policy.borrow().clone(), &Chain::default());

        // A test shows every call, with the whole request.
        for link in chain.links() {
            link.reuse.stop();
        }
        Admitting { standalone: self, chain: Arc::new(chain) }
    }

    fn plugin(&self, outbound: Arc<dyn Outbound>) -> ActivePlugin {
        let manifest = self.compiled.manifest();
        let facts = Facts {
            spec: PluginSpec::default(),
            digest: self.compiled.digest(),
            kind: manifest.kind,
            world: manifest.world.clone(),
            names: Default::default(),
            signature: None,
            signed_by: None,
            unknown: Vec::new(),
            needs: Vec::new(),
            packed: None,
        };
        ActivePlugin {
            object: OBJECT.to_owned(),
            uid: String::new(),
            revision: REVISION,
            compiled: self.compiled.clone(),
            options: self.options.clone(),
            failure_policy: FailurePolicy::Fail,
            health: Arc::new(Health::new(Arc::default())),
            builtin: false,
            facts: Arc::new(facts),
            grants: Vec::new(),
            namespaces: None,
            number: REVISION.into(),
            outbound: Some(outbound),
            metrics: Arc::default(),
        }
    }
}

impl Admitting<'_> {
    /// Runs one phase. A mutation changes the request's object.
    pub async fn run(&self, phase: Phase, request: &mut AdmissionRequest) -> (Verdict, Trace) {
        let Standalone { admission, tracer, .. } = self.standalone;

        // Boxed, so that this crate compiles the future, and not the one that polls it.
        let running: futures::future::BoxFuture<'_, _> = Box::pin(async {
            let chain = &self.chain;
            let rulings =
                admission.rule(phase, Purpose::Decision, chain.clone(), std::slice::from_mut(request));
            let mut ruling = rulings.await.pop().unwrap_or_else(super::undecided);

            // A test has only the plugin's own results, unless the plugin asks for more.
            let denies_workloads =
                chain.links().iter().any(|link| link.settings.workloads == Workloads::Deny);
            if phase == Phase::Validate && denies_workloads && ruling.verdict.denied.is_none() {
                admission.check_template(chain, chain.links(), request, &mut ruling).await;
            }
            ruling.into_own_verdict(request)
        });

        (running.await, std::mem::take(&mut tracer.trace.lock()))
    }
}
