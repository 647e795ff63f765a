//! Which master works for the clouds, and for which of them.

use crate::api::Api;
use crate::gateway::Leads;
use crate::loops;
use crate::provider::Cloud;
use orlop_client::{ApiClient, LeaderConfig, LeaderElector};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// The active cloud plugins by name. A revision that stays is the same `Arc`.
pub type Clouds = watch::Receiver<BTreeMap<String, Arc<Cloud>>>;

/// What the loops have to know of the cluster.
#[derive(Clone)]
pub struct Options {
    /// The API, with all rights.
    pub client: Arc<dyn ApiClient>,
    /// Identity and times in the election; the name of the Lease is upstream's, whatever it says.
    pub election: LeaderConfig,
    /// Where new machines reach the cluster.
    pub url: String,
    /// The addresses of all pods, where it is left to the provider to route them.
    pub routed: Option<String>,
    /// What runs is tracked here.
    pub tasks: TaskTracker,
}

/// Runs until `cancel`. A cluster that has no cloud plugin has no Lease and no watch for it.
pub async fn run(options: Options, mut clouds: Clouds, cancel: CancellationToken) {
    let any = cancel.run_until_cancelled(async { clouds.wait_for(|all| !all.is_empty()).await.is_ok() });
    if any.await != Some(true) {
        return;
    }
    let lease = LeaderConfig {
        namespace: crate::api::SYSTEM.into(),
        name: crate::COMPONENT.into(),
        ..options.election.clone()
    };
    let (leader, election) = LeaderElector::start(options.client.clone(), lease, cancel.clone());
    options.tasks.spawn(election);
    let (mut leadership, mut term) = (leader.watch(), None);
    let mut running: BTreeMap<String, (Arc<Cloud>, DropGuard)> = BTreeMap::new();
    loop {
        let (wanted, fence) = (clouds.borrow_and_update().clone(), leader.fence());
        let is_same_term = std::mem::replace(&mut term, fence) == fence;
        running.retain(|name, (cloud, _)| {
            is_same_term && wanted.get(name).is_some_and(|it| Arc::ptr_eq(it, cloud))
        });
        if let Some(fence) = fence {
            for (name, cloud) in wanted {
                running.entry(name).or_insert_with(|| {
                    let (leader, own) = (leader.clone(), cancel.child_token());
                    let leads: Leads = Arc::new(move || leader.holds(fence));
                    let api = Api(options.client.clone());
                    let work = loops::run(api, options.clone(), cloud.clone(), leads, own.clone());
                    options.tasks.spawn(own.clone().run_until_cancelled_owned(work));
                    (cloud, own.drop_guard())
                });
            }
        }
        // A term may lapse and be renewed without a word.
        let changed = tokio::select! {
            () = cancel.cancelled() => return,
            () = tokio::time::sleep(options.election.retry_period) => Ok(()),
            changed = clouds.changed() => changed,
            changed = leadership.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}
