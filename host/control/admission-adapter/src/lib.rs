//! Runs admission plugins for the API server.
//!
//! A request is matched against the rules of the active plugins, their context objects are looked up, and the request
//! is queued for a worker thread. The worker takes waiting requests through the chain in batches. Async threads
//! never run plugin code, and workers never wait for the answers to queries; see [`waiting`].
//!
//! What a plugin reads comes from the client's informers: its declared [`context`] from shared ones, and the answers to
//! its queries from a [`table`], which is refreshed first. [`audit`] runs the same plugins over stored objects.
//!
//! A plugin returns only a verdict about one object. The host provides the rest for every language: [`violations`] names
//! the policies in a denial, [`workloads`] checks pod templates, [`baseline`] and [`immutable`] keep older objects
//! manageable, and [`reuse`] avoids the calls whose result is known.
//!
//! Invariant: if a plugin fails and its policy is `Fail`, the request is denied; [`failure`] has the exceptions that
//! keep a cluster repairable. The same holds while this master does not run the cluster's active revision of a plugin.
#![forbid(unsafe_code)]

pub mod audit;
mod awaited;
mod baseline;
mod chain;
mod context;
mod decision;
mod failure;
mod finalizers;
mod grounds;
pub mod hooks;
mod immutable;
mod instances;
mod learned_lists;
mod matching;
mod memo;
mod mutations;
mod namespaces;
mod probe;
mod queue;
mod resolver;
mod reuse;
mod shares;
pub mod standalone;
mod table;
mod trial;
mod verdicts;
mod versions;
mod violations;
mod waiting;
mod wire;
mod worker;
mod workloads;

use async_trait::async_trait;
use awaited::Rejections;
use chain::Chain;
use context::{ContextSource, Lists};
use failure::Role;
use orlop_apimachinery::{Gvr, Reason, Status};
use orlop_client::admission::{
    Admission, AdmissionRequest, CustomConversion, Grounds, Operation, PolicyVersion, Verdict,
};
use orlop_client::{ApiClient, RefreshError};
use orlop_plugin::Runtime;
use orlop_plugin::manifest::admission::Phase;
use orlop_plugin_set::policy::PluginPolicy;
use orlop_plugin_set::{PluginProvider, PluginSets};
use parking_lot::RwLock;
use queue::{Job, Workers};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use violations::Ruling;
use waiting::Waits;
use worker::{Case, Purpose};

/// How long a request waits for user plugins after startup.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The admission chain and its worker threads.
pub struct PluginAdmission {
    runtime: Arc<Runtime>,
    sets: PluginSets,
    policy: watch::Receiver<Arc<PluginPolicy>>,
    versions: watch::Receiver<PolicyVersion>,
    builtins_loaded: watch::Receiver<bool>,
    users_loaded: watch::Receiver<bool>,
    chain: RwLock<Arc<Chain>>,
    client: Arc<dyn ApiClient>,
    context: Arc<ContextSource>,
    workers: Workers,
    waits: Waits,
    cancel: CancellationToken,
}

impl PluginAdmission {
    /// Starts the worker threads. `client` reads context objects.
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub fn start(
        runtime: Arc<Runtime>,
        manager: &dyn PluginProvider,
        policy: watch::Receiver<Arc<PluginPolicy>>,
        client: Arc<dyn ApiClient>,
        tasks: TaskTracker,
        cancel: CancellationToken,
    ) -> std::io::Result<Self> {
        let context = Arc::new(ContextSource::new(client.clone(), tasks, cancel.clone()));
        Ok(Self {
            runtime,
            sets: manager.sets(),
            policy,
            versions: manager.policy_versions(),
            builtins_loaded: manager.builtins_loaded(),
            users_loaded: manager.users_loaded(),
            chain: RwLock::default(),
            workers: Workers::start(&context)?,
            waits: Waits::default(),
            client,
            context,
            cancel,
        })
    }

    /// The chain of the current set and policy.
    fn chain(&self) -> Arc<Chain> {
        let set = self.sets.borrow().clone();
        let policy = self.policy.borrow().clone();
        {
            let chain = self.chain.read();
            if chain.is_of(&set, &policy) {
                return chain.clone();
            }
        }

        // Two chains for one set would have separate tables, and would not see each other's claims.
        let mut chain = self.chain.write();
        let set = self.sets.borrow().clone();
        let policy = self.policy.borrow().clone();
        if !chain.is_of(&set, &policy) {
            *chain = Arc::new(Chain::link(&self.runtime, &self.context, set, policy, &chain));
            self.context.follow(&chain);
        }
        chain.clone()
    }

    async fn mutate_with(
        &self,
        chain: Arc<Chain>,
        requests: &mut [AdmissionRequest],
        rejections: Rejections,
    ) -> Vec<Verdict> {
        let rulings = self.rule(Phase::Mutate, Purpose::Decision, chain, requests).await;
        rejections.apply(announce(requests, rulings))
    }

    async fn validate_with(
        &self,
        chain: Arc<Chain>,
        requests: &mut [AdmissionRequest],
        rejections: Rejections,
    ) -> Vec<Verdict> {
        let mut rulings = self.rule(Phase::Validate, Purpose::Decision, chain.clone(), requests).await;
        for (request, ruling) in requests.iter().zip(&mut rulings) {
            let AdmissionRequest { operation, gvr, subresource, .. } = request;
            if ruling.verdict.denied.is_none() && chain.checks_template(*operation, gvr, subresource) {
                // Boxed, because it would enlarge the future of every request.
                Box::pin(self.check_template(&chain, chain.links(), request, ruling)).await;
            }
        }

        let mut verdicts = rejections.apply(announce(requests, rulings));
        for (request, verdict) in requests.iter().zip(&mut verdicts) {
            self.charge(&chain, request, verdict);
        }
        verdicts
    }

    fn charge(&self, chain: &Chain, request: &AdmissionRequest, verdict: &mut Verdict) {
        if verdict.denied.is_none() {
            verdict.denied = self.context.charge(chain, request).err();
        }
    }

    /// Takes requests through one phase of a chain. A mutation changes their objects.
    async fn rule(
        &self,
        phase: Phase,
        purpose: Purpose,
        chain: Arc<Chain>,
        requests: &mut [AdmissionRequest],
    ) -> Vec<Ruling> {
        if requests.iter().any(|request| versions::differ(&chain, request)) {
            let mut rulings = Vec::with_capacity(requests.len());
            for request in requests {
                // Boxed, because it is rare and would enlarge the future of every request.
                rulings.push(Box::pin(self.run_converted(phase, purpose, &chain, request)).await);
            }
            return rulings;
        }

        let lent = requests.iter_mut().map(lend).collect();
        let (lent, rulings) = self.run_unconverted(phase, purpose, chain, lent).await;
        for (request, lent) in requests.iter_mut().zip(lent) {
            request.object = lent.object;
        }
        rulings
    }

    async fn run_unconverted(
        &self,
        phase: Phase,
        purpose: Purpose,
        chain: Arc<Chain>,
        requests: Vec<AdmissionRequest>,
    ) -> (Vec<AdmissionRequest>, Vec<Ruling>) {
        let mut cases = Vec::with_capacity(requests.len());
        let mut recalled = true;
        let mut lists = Lists::default();
        for mut request in requests {
            request.dry_run |= purpose != Purpose::Decision;
            let contexts = self.context.prefetch(&chain, phase, &request, &mut lists).await;
            let mut case = Case::new(request, contexts, Verdict::allow());
            case.purpose = purpose;
            case.is_external = chain.is_external;
            recalled &= case.recall(phase, &chain);
            cases.push(case);
        }
        if recalled {
            return cases.into_iter().map(Case::into_ruling).unzip();
        }
        self.ask(phase, chain, cases).await
    }

    async fn ask(
        &self,
        phase: Phase,
        chain: Arc<Chain>,
        cases: Vec<Case>,
    ) -> (Vec<AdmissionRequest>, Vec<Ruling>) {
        let count = cases.len();
        let cases = match self.dispatch(phase, &chain, cases).await {
            Some(cases) if cases.iter().any(Case::is_waiting) => {
                let completed = cases.into_iter().map(|case| self.complete(phase, &chain, case));
                futures::future::join_all(completed).await.into_iter().collect()
            }
            cases => cases,
        };

        match cases {
            Some(cases) => cases.into_iter().map(Case::into_ruling).unzip(),
            None => (Vec::new(), (0..count).map(|_| undecided()).collect()),
        }
    }

    /// Lets a worker take requests through the chain until each is decided or has to wait.
    async fn dispatch(&self, phase: Phase, chain: &Arc<Chain>, cases: Vec<Case>) -> Option<Vec<Case>> {
        let (reply, answer) = tokio::sync::oneshot::channel();
        self.workers.send(Job::new(phase, chain.clone(), cases, reply)).await;
        answer.await.ok()
    }

    /// Plays the remaining rounds of a request.
    async fn complete(&self, phase: Phase, chain: &Arc<Chain>, mut case: Case) -> Option<Case> {
        let began = Instant::now();
        let deadline = began + self.waits.remaining(&case.request);

        while let Some(pending) = &mut case.pending {
            self.cancel.run_until_cancelled(pending.wait(&case.request, deadline)).await?;
            case = self.dispatch(phase, chain, vec![case]).await?.pop()?;
        }

        if phase == Phase::Mutate {
            self.waits.add(&case.request, began.elapsed());
        }
        Some(case)
    }

    /// Waits for the mandatory plugins to load. Returns the verdicts to use if they are still missing.
    async fn gate(&self, requests: &[AdmissionRequest]) -> Option<Vec<Verdict>> {
        for request in requests {
            let refusal = match Role::of(request) {
                Role::Repair => None,
                Role::Heartbeat | Role::NodeStatus => {
                    wait_for(&self.builtins_loaded, &self.cancel).await.err()
                }
                Role::ControlPlane | Role::Ordinary => wait_for(&self.users_loaded, &self.cancel).await.err(),
            };
            if let Some(refusal) = refusal {
                return Some(vec![refusal; requests.len()]);
            }
        }
        None
    }
}

/// Moves the object into a copy of its request.
fn lend(request: &mut AdmissionRequest) -> AdmissionRequest {
    let object = request.object.take();
    AdmissionRequest { object, ..request.clone() }
}

/// Records the findings of policies, and returns the verdicts for the clients.
fn announce(requests: &[AdmissionRequest], rulings: Vec<Ruling>) -> Vec<Verdict> {
    let verdicts = requests.iter().zip(rulings).map(|(request, ruling)| {
        ruling.record(request);
        ruling.into_verdict(request)
    });
    verdicts.collect()
}

fn undecided() -> Ruling {
    Ruling { verdict: unavailable(), findings: Vec::new() }
}

fn unavailable() -> Verdict {
    let message = "the server is loading its admission plugins, please try again";
    Verdict::deny(Status::failure(Reason::ServiceUnavailable, message))
}

async fn wait_for(loaded: &watch::Receiver<bool>, cancel: &CancellationToken) -> Result<(), Verdict> {
    if *loaded.borrow() {
        return Ok(());
    }
    let mut loaded = loaded.clone();
    let loading = async { loaded.wait_for(|loaded| *loaded).await.is_ok() };

    // A server that is stopping loads no more plugins.
    let waited = tokio::time::timeout(STARTUP_TIMEOUT, cancel.run_until_cancelled(loading)).await;
    if matches!(waited, Ok(Some(true))) { Ok(()) } else { Err(unavailable()) }
}

#[async_trait]
impl Admission for PluginAdmission {
    fn handles(&self, operation: Operation, gvr: &Gvr, subresource: &str) -> bool {
        // While plugins are loading, their rules are unknown.
        let is_known = *self.users_loaded.borrow() && self.sets.borrow().awaited.is_empty();
        !is_known || self.chain().handles(operation, gvr, subresource)
    }

    fn grounds(&self, operation: Operation, gvr: &Gvr, subresource: &str) -> Option<Arc<dyn Grounds>> {
        let is_known = *self.users_loaded.borrow() && self.sets.borrow().awaited.is_empty();
        let standing = is_known.then(|| grounds::Snapshot::now(self, operation, gvr, subresource))??;
        Some(Arc::new(standing))
    }

    fn policy_version(&self) -> Option<PolicyVersion> {
        // The Plugins are listed after the PluginPolicy.
        Some(*self.versions.borrow()).filter(|version| version.plugins > 0)
    }

    async fn catch_up(&self, version: PolicyVersion) {
        // The sender lives as long as the manager, and the caller has a deadline.
        let _ = self.versions.clone().wait_for(|current| current.includes(version)).await;
    }

    async fn refresh_context(&self) -> Result<(), RefreshError> {
        // Linking the chain starts the caches.
        self.chain();
        self.context.refresh().await
    }

    fn set_conversion(&self, conversion: Arc<dyn CustomConversion>) {
        self.context.converter.custom.get_or_init(|| conversion);
    }

    async fn mutate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        if let Some(refused) = self.gate(requests).await {
            return refused;
        }
        let rejections = self.await_plugins(requests, &|_| true).await;
        self.mutate_with(self.chain(), requests, rejections).await
    }

    async fn mutate_by_built_ins(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        self.mutate_with(self.chain().built_ins(), requests, Rejections::default()).await
    }

    async fn validate(&self, requests: &mut [AdmissionRequest]) -> Vec<Verdict> {
        if let Some(refused) = self.gate(requests).await {
            return refused;
        }
        let rejections = self.await_plugins(requests, &|_| true).await;
        self.validate_with(self.chain(), requests, rejections).await
    }
}

#[cfg(test)]
mod tests;
