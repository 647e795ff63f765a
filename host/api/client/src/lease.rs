//! Leader election on `coordination.k8s.io/v1` Leases.
//!
//! One process holds and renews the Lease. The others take it over if it has not been renewed for its duration,
//! measured on their own clocks from when they saw the last renewal. Fields and timings match client-go's
//! `leaderelection`.
//!
//! Invariant: a process considers itself the leader for at most [`LeaderConfig::renew_deadline`] after the start of its
//! last successful renewal. That is shorter than the time after which another process may take over. Work done as the
//! leader carries a [`Fence`] and checks [`Leader::holds`] before each write.
//!
//! The only master of a cluster has no competitor, and its renewals would be most of an idle cluster's disk writes. It
//! announces a longer duration, and between renewals only checks that the Lease is unchanged.

use crate::api::{ApiClient, ApiError};
use crate::typed::{Api, DynamicApi};
use orlop_apimachinery::Object;
use orlop_types::coordination::v1::{Lease, LeaseSpec};
use orlop_types::meta::v1::MicroTime;
use orlop_types::prelude::*;
use orlop_types::resources::LEASES;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The Lease in `kube-system` with which each master announces its API server.
pub mod apiserver {
    /// The label of these Leases.
    pub const LABEL: &str = "apiserver.kubernetes.io/identity";
    /// The annotation with the master's IP address.
    pub const ADDRESS: &str = "orlop.dev/address";
    /// The annotation with the master's node name.
    pub const NODE_NAME: &str = "orlop.dev/node-name";
    /// The annotation that a master sets when it stops.
    pub const LEAVING: &str = "orlop.dev/leaving";
}

/// The duration that the only master announces, and how often it renews the Lease.
const SOLE_DURATION: Duration = Duration::from_secs(120);
const SOLE_RENEWAL: Duration = Duration::from_secs(100);

/// Tells whether this process is currently the only master.
#[derive(Clone)]
pub struct IsSole(pub Arc<dyn Fn() -> bool + Send + Sync>);

impl std::fmt::Debug for IsSole {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (self.0)().fmt(f)
    }
}

/// The Lease, identity and timings of an election.
#[derive(Clone, Debug)]
pub struct LeaderConfig {
    /// Namespace of the Lease.
    pub namespace: String,
    /// Name of the Lease.
    pub name: String,
    /// `spec.holderIdentity`. It must differ between any two processes that may run at the same time. A process that
    /// restarts with the same identity regains leadership without waiting.
    pub identity: String,
    /// How long the others wait after a renewal before they take over.
    pub lease_duration: Duration,
    /// How long the leader tries to renew before it gives up.
    pub renew_deadline: Duration,
    /// Time between two attempts.
    pub retry_period: Duration,
    /// Whether to release the Lease on shutdown, so that another process takes over immediately.
    pub release_on_cancel: bool,
    /// Must turn false before another master can read the Lease.
    pub is_sole: IsSole,
}

impl LeaderConfig {
    /// Upstream's times: 15 s, 10 s, 2 s; released on shutdown.
    #[must_use]
    pub fn new(namespace: &str, name: &str, identity: &str) -> Self {
        Self {
            namespace: namespace.into(),
            name: name.into(),
            identity: identity.into(),
            lease_duration: Duration::from_secs(15),
            renew_deadline: Duration::from_secs(10),
            retry_period: Duration::from_secs(2),
            release_on_cancel: true,
            is_sole: IsSole(Arc::new(|| false)),
        }
    }
}

/// Identifies one leadership term. A later term compares greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fence {
    /// `spec.leaseTransitions` of the term.
    pub transitions: i64,
    /// resourceVersion of the Lease when the term began.
    pub resource_version: u64,
}

/// The current leader, as far as this process knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leadership {
    /// Another process, or nobody yet (empty).
    Standby {
        /// `spec.holderIdentity`
        holder: String,
    },
    /// This process.
    Leading(Fence),
}

/// Read side of an election; cheap to clone.
#[derive(Clone)]
pub struct Leader {
    leadership: watch::Receiver<Leadership>,
    valid_until: Arc<Mutex<Option<Instant>>>,
}

impl Leader {
    /// Changes of leadership, latest state only.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Returns the current term if this process is the leader.
    #[must_use]
    pub fn fence(&self) -> Option<Fence> {
        match *self.leadership.borrow() {
            Leadership::Leading(fence) if self.valid() => Some(fence),
            _ => None,
        }
    }

    /// Returns whether the term of `fence` is still current, so that decisions made in it may be written.
    #[must_use]
    pub fn holds(&self, fence: Fence) -> bool {
        self.fence() == Some(fence)
    }

    fn valid(&self) -> bool {
        self.valid_until.lock().is_some_and(|until| Instant::now() < until)
    }
}

/// Takes part in an election.
pub struct LeaderElector {
    client: Arc<dyn ApiClient>,
    config: LeaderConfig,
    leadership: watch::Sender<Leadership>,
    valid_until: Arc<Mutex<Option<Instant>>>,
    /// The Lease as last seen, and when it last changed.
    observed: Option<Arc<Observed>>,
    /// Until when the duration that this process has announced as the only master needs no renewal.
    covered_until: Option<Instant>,
    /// How long the observed Lease must stay unchanged before this process takes it.
    takeover_after: Duration,
}

impl LeaderElector {
    /// Splits into the read side and the future that takes part until `cancel`.
    /// The future must be spawned on a tracked task; it ends after the Lease was released.
    pub fn start(
        client: Arc<dyn ApiClient>,
        config: LeaderConfig,
        cancel: CancellationToken,
    ) -> (Leader, impl Future<Output = ()> + Send + 'static) {
        let (leadership, receiver) = watch::channel(Leadership::Standby { holder: String::new() });
        let valid_until = Arc::new(Mutex::new(None));
        let leader = Leader { leadership: receiver, valid_until: valid_until.clone() };
        let takeover_after = config.lease_duration;
        let elector = Self {
            client,
            config,
            leadership,
            valid_until,
            observed: None,
            covered_until: None,
            takeover_after,
        };
        (leader, elector.run(cancel))
    }

    async fn run(mut self, cancel: CancellationToken) {
        loop {
            let ended = tokio::select! {
                () = cancel.cancelled() => true,
                () = self.campaign() => false,
            };
            if ended {
                break;
            }
        }
        let led = matches!(*self.leadership.borrow(), Leadership::Leading(_));
        self.step_down();
        if led && self.config.release_on_cancel {
            self.release().await;
        }
    }

    /// Acquires leadership, renews it, and returns when it is lost.
    async fn campaign(&mut self) {
        loop {
            match self.attempt(self.config.renew_deadline).await {
                Ok(true) => break,
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(name = %self.config.name, %error, "leader election failed, retrying")
                }
            }
            let jitter = rand::random_range(1.0..2.2);
            tokio::time::sleep(self.config.retry_period.mul_f64(jitter)).await;
        }
        crate::metrics::leads(&self.config.name, true);
        tracing::info!(name = %self.config.name, identity = %self.config.identity, "became leader");
        loop {
            tokio::time::sleep(self.config.retry_period).await;
            let Some(until) = *self.valid_until.lock() else { break };
            match self.attempt(until.saturating_duration_since(Instant::now())).await {
                Ok(true) => continue,
                Ok(false) => break,
                Err(error) => {
                    tracing::warn!(name = %self.config.name, %error, "could not renew the leader lease, retrying");
                }
            }
            if Instant::now() >= until {
                break;
            }
        }
        tracing::warn!(name = %self.config.name, "lost leadership");
        self.step_down();
    }

    fn step_down(&self) {
        crate::metrics::leads(&self.config.name, false);
        *self.valid_until.lock() = None;
        let holder = self.observed.as_ref().map(|it| it.holder().to_owned()).unwrap_or_default();
        let holder = if holder == self.config.identity { String::new() } else { holder };
        self.leadership.send_if_modified(|now| {
            let next = Leadership::Standby { holder };
            let changed = *now != next;
            *now = next;
            changed
        });
    }

    /// Makes one attempt to acquire or renew the Lease. Returns whether this process is the leader.
    async fn attempt(&mut self, within: Duration) -> Result<bool, ApiError> {
        let began = Instant::now();
        let Ok(outcome) = tokio::time::timeout(within, self.acquire_or_renew()).await else {
            return Err(ApiError::timed_out());
        };
        let Some(fence) = outcome? else {
            self.step_down();
            return Ok(false);
        };
        *self.valid_until.lock() = Some(began + self.config.renew_deadline);
        self.leadership.send_if_modified(|now| {
            if matches!(now, Leadership::Leading(_)) {
                return false;
            }
            *now = Leadership::Leading(fence);
            true
        });
        Ok(true)
    }

    /// Returns the state of the Lease that this process holds, or `None` if another one holds it.
    async fn acquire_or_renew(&mut self) -> Result<Option<Fence>, ApiError> {
        // The leader renews the Lease that it last wrote without reading it again.
        let is_leading = matches!(*self.leadership.borrow(), Leadership::Leading(_));
        if is_leading && let Some(known) = self.observed.clone() {
            if self.is_sole()
                && self.covered_until.is_some_and(|until| Instant::now() < until)
                && self.leases().get(&self.config.name).await.is_ok_and(|it| it.meta() == known.object.meta())
            {
                return Ok(Some(known.fence()));
            }
            match self.write(&known).await {
                Err(error) if error.is_conflict() || error.is_not_found() => {}
                written => return written.map(Some),
            }
        }

        let Some(current) = self.leases().get_opt(&self.config.name).await? else {
            let body = json!({
                "apiVersion": LEASES.api_version(), "kind": "Lease",
                "metadata": {"name": self.config.name, "namespace": self.config.namespace},
                "spec": self.spec(None, self.config.lease_duration),
            });
            let created = self.leases().create(&body).await?;
            return Ok(Some(self.observe(created)?.fence()));
        };

        let current = self.observe(current)?;
        let is_of_another = !current.holder().is_empty() && current.holder() != self.config.identity;
        if is_of_another && current.since.elapsed() < self.takeover_after {
            return Ok(None);
        }
        match self.write(&current).await {
            Err(error) if error.is_conflict() => Ok(None),
            written => written.map(Some),
        }
    }

    /// An update sends the Lease back with the fields that its type does not know, so it is read as it is.
    fn leases(&self) -> DynamicApi<'_> {
        Api::<Lease>::namespaced(&*self.client, &self.config.namespace).undecoded()
    }

    fn is_sole(&self) -> bool {
        (self.config.is_sole.0)()
    }

    async fn write(&mut self, current: &Observed) -> Result<Fence, ApiError> {
        let began = Instant::now();
        let usual = self.config.lease_duration;
        // The usual duration must remain at the last check before a renewal.
        let is_sole = self.is_sole() && SOLE_RENEWAL + usual <= SOLE_DURATION;
        let spec = self.spec(current.spec.as_ref(), if is_sole { SOLE_DURATION } else { usual });

        self.covered_until = None;
        let written = self.leases().replace(&self.config.name, &current.with_spec(&spec)).await?;
        self.covered_until = is_sole.then_some(began + SOLE_RENEWAL);
        Ok(self.observe(written)?.fence())
    }

    fn spec(&self, old: Option<&LeaseSpec>, duration: Duration) -> LeaseSpec {
        let now = MicroTime(jiff::Timestamp::now());
        let own = old.filter(|old| old.holder_identity.as_ref() == Some(&self.config.identity));
        let transitions = match old.and_then(|old| old.lease_transitions) {
            Some(transitions) if own.is_some() => transitions,
            Some(transitions) => transitions.saturating_add(1),
            None => i32::from(old.is_some()),
        };

        LeaseSpec {
            holder_identity: Some(self.config.identity.clone()),
            lease_duration_seconds: Some(duration.as_secs().try_into().unwrap_or(i32::MAX)),
            acquire_time: own.and_then(|own| own.acquire_time.clone()).or_else(|| Some(now.clone())),
            renew_time: Some(now),
            lease_transitions: Some(transitions),
            ..LeaseSpec::default()
        }
    }

    /// Remembers a state of the Lease, and when it was first seen.
    fn observe(&mut self, object: Arc<Object>) -> Result<Arc<Observed>, ApiError> {
        if let Some(known) = &self.observed
            && known.object.uid() == object.uid()
            && known.object.meta().resource_version == object.meta().resource_version
        {
            return Ok(known.clone());
        }
        let spec = Lease::decode(&object)?.spec;

        // The only master has succeeded any other holder, for example after a backup was restored.
        let announced =
            spec.as_ref().and_then(|spec| spec.lease_duration_seconds).filter(|_| !self.is_sole());
        let seconds = announced.and_then(|seconds| seconds.try_into().ok()).unwrap_or(0);
        self.takeover_after = Duration::from_secs(seconds).min(SOLE_DURATION).max(self.config.lease_duration);

        Ok(self.observed.insert(Arc::new(Observed { object, spec, since: Instant::now() })).clone())
    }

    async fn release(&self) {
        let Some(known) = &self.observed else { return };
        let now = MicroTime(jiff::Timestamp::now());
        let body = known.with_spec(&LeaseSpec {
            holder_identity: Some(String::new()),
            lease_duration_seconds: Some(1),
            acquire_time: Some(now.clone()),
            renew_time: Some(now),
            ..known.spec.clone().unwrap_or_default()
        });

        let name = &self.config.name;
        match self.leases().with_timeout(self.config.retry_period).replace(name, &body).await {
            Ok(_) => tracing::info!(%name, "released the leader lease"),
            Err(error) => tracing::warn!(%name, %error, "could not release the leader lease"),
        }
    }
}

/// One state of the Lease.
struct Observed {
    object: Arc<Object>,
    spec: Option<LeaseSpec>,
    /// When this process first saw it.
    since: Instant,
}

impl Observed {
    fn holder(&self) -> &str {
        self.spec.as_ref().and_then(|spec| spec.holder_identity.as_deref()).unwrap_or_default()
    }

    fn fence(&self) -> Fence {
        let transitions = self.spec.as_ref().and_then(|spec| spec.lease_transitions).unwrap_or(0);
        Fence { transitions: transitions.into(), resource_version: self.object.meta().resource_version }
    }

    fn with_spec(&self, spec: &LeaseSpec) -> Value {
        let mut lease = self.object.to_value();
        lease["spec"] = json!(spec);
        lease
    }
}
