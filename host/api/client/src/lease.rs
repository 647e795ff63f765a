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

use crate::api::{ApiClient, ApiError, ResourceRef, WriteOptions};
use bytes::Bytes;
use orlop_apimachinery::{Gvr, Object};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The Lease resource.
pub static LEASES: Gvr = Gvr::new("coordination.k8s.io", "v1", "leases");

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
    observed: Option<(Arc<Object>, Instant)>,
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
        let holder = self.observed.as_ref().map(|(o, _)| holder(&o.to_value())).unwrap_or_default();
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
            return Err(ApiError::Transport { message: "the request timed out".into() });
        };
        let Some(object) = outcome? else {
            self.step_down();
            return Ok(false);
        };
        *self.valid_until.lock() = Some(began + self.config.renew_deadline);
        self.leadership.send_if_modified(|now| {
            if matches!(now, Leadership::Leading(_)) {
                return false;
            }
            let transitions =
                object.to_value().pointer("/spec/leaseTransitions").and_then(Value::as_i64).unwrap_or(0);
            *now =
                Leadership::Leading(Fence { transitions, resource_version: object.meta().resource_version });
            true
        });
        Ok(true)
    }

    async fn acquire_or_renew(&mut self) -> Result<Option<Arc<Object>>, ApiError> {
        let leading = matches!(*self.leadership.borrow(), Leadership::Leading(_));
        let (namespace, name) = (self.config.namespace.clone(), self.config.name.clone());
        let at = ResourceRef::new(&LEASES, &namespace, &name);
        // The leader renews the Lease that it last wrote without reading it again.
        if leading && let Some((known, _)) = self.observed.clone() {
            if self.is_sole()
                && self.covered_until.is_some_and(|until| Instant::now() < until)
                && self.client.get(at).await.is_ok_and(|current| current.meta() == known.meta())
            {
                return Ok(Some(known));
            }
            match self.write(&known).await {
                Ok(object) => return Ok(Some(self.observe(object))),
                Err(error) if error.is_conflict() || error.is_not_found() => {}
                Err(error) => return Err(error),
            }
        }
        let current = match self.client.get(at).await {
            Ok(object) => object,
            Err(error) if error.is_not_found() => {
                let body = json!({
                    "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
                    "metadata": {"name": name, "namespace": namespace},
                    "spec": self.spec(&Value::Null, self.config.lease_duration),
                });
                let created = self.client.create(at, encode(&body), &WriteOptions::default()).await?;
                return Ok(Some(self.observe(created)));
            }
            Err(error) => return Err(error),
        };
        let current = self.observe(current);
        let held_by = holder(&current.to_value());
        let seen = self.observed.as_ref().map_or_else(Instant::now, |(_, at)| *at);
        let expired = seen.elapsed() >= self.takeover_after;
        if !held_by.is_empty() && held_by != self.config.identity && !expired {
            return Ok(None);
        }
        match self.write(&current).await {
            Ok(object) => Ok(Some(self.observe(object))),
            Err(error) if error.is_conflict() => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn is_sole(&self) -> bool {
        (self.config.is_sole.0)()
    }

    async fn write(&mut self, current: &Object) -> Result<Arc<Object>, ApiError> {
        let (began, usual) = (Instant::now(), self.config.lease_duration);
        // The usual duration must remain at the last check before a renewal.
        let is_sole = self.is_sole() && SOLE_RENEWAL + usual <= SOLE_DURATION;
        self.covered_until = None;
        let mut body = current.to_value();
        body["spec"] = self.spec(&body["spec"], if is_sole { SOLE_DURATION } else { usual });
        let at = ResourceRef::new(&LEASES, &self.config.namespace, &self.config.name);
        let written = self.client.update(at, encode(&body), &WriteOptions::default()).await?;
        self.covered_until = is_sole.then_some(began + SOLE_RENEWAL);
        Ok(written)
    }

    fn spec(&self, old: &Value, duration: Duration) -> Value {
        let now = micro_time();
        let mine = old["holderIdentity"].as_str() == Some(self.config.identity.as_str());
        let transitions = match old["leaseTransitions"].as_i64() {
            Some(n) if mine => n,
            Some(n) => n + 1,
            None => i64::from(!old.is_null()),
        };
        let acquired = old.get("acquireTime").filter(|_| mine).cloned().unwrap_or_else(|| json!(now));
        json!({
            "holderIdentity": self.config.identity,
            "leaseDurationSeconds": duration.as_secs(),
            "acquireTime": acquired,
            "renewTime": now,
            "leaseTransitions": transitions,
        })
    }

    /// Remembers a state of the Lease, and when it was first seen.
    fn observe(&mut self, object: Arc<Object>) -> Arc<Object> {
        let known = self.observed.as_ref().is_some_and(|(o, _)| {
            o.uid() == object.uid() && o.meta().resource_version == object.meta().resource_version
        });
        if !known {
            // The only master has succeeded any other holder, for example after a backup was restored.
            let announced = object.written("spec.leaseDurationSeconds").filter(|_| !self.is_sole());
            let seconds = announced.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or(0);
            self.takeover_after =
                Duration::from_secs(seconds).min(SOLE_DURATION).max(self.config.lease_duration);
            self.observed = Some((object.clone(), Instant::now()));
        }
        object
    }

    async fn release(&self) {
        let Some((known, _)) = &self.observed else { return };
        let mut body = known.to_value();
        let now = micro_time();
        body["spec"]["holderIdentity"] = json!("");
        body["spec"]["leaseDurationSeconds"] = json!(1);
        body["spec"]["acquireTime"] = json!(now);
        body["spec"]["renewTime"] = json!(now);
        let at = ResourceRef::new(&LEASES, &self.config.namespace, &self.config.name);
        let options = WriteOptions::default();
        let write = self.client.update(at, encode(&body), &options);
        match tokio::time::timeout(self.config.retry_period, write).await {
            Ok(Ok(_)) => tracing::info!(name = %self.config.name, "released the leader lease"),
            Ok(Err(error)) => {
                tracing::warn!(name = %self.config.name, %error, "could not release the leader lease")
            }
            Err(_) => tracing::warn!(name = %self.config.name, "timed out releasing the leader lease"),
        }
    }
}

fn holder(lease: &Value) -> String {
    lease.pointer("/spec/holderIdentity").and_then(Value::as_str).unwrap_or_default().to_owned()
}

fn encode(value: &Value) -> Bytes {
    Bytes::from(value.to_string())
}

/// Returns the current time as `meta/v1.MicroTime`.
#[must_use]
pub fn micro_time() -> String {
    format!("{:.6}", jiff::Timestamp::now())
}
