//! Elects the master that runs the cloud loops, and starts them for each active plugin.

use crate::loops;
use crate::provider::Cloud;
use crate::session::IsLeader;
use orlop_client::{ApiClient, LeaderConfig, LeaderElector};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

/// The active cloud plugins by name. An unchanged revision keeps its `Arc`.
pub type Clouds = watch::Receiver<BTreeMap<String, Arc<Cloud>>>;

/// The cluster settings that the loops need.
#[derive(Clone)]
pub struct Options {
    /// An API client with full permissions.
    pub client: Arc<dyn ApiClient>,
    /// The identity and timing for leader election. Its Lease name is overridden with upstream's.
    pub election: LeaderConfig,
    /// The URL at which new machines reach the cluster.
    pub url: String,
    /// The cluster's pod CIDR, if the provider routes pod traffic.
    pub routed: Option<String>,
    /// Tracks the spawned tasks.
    pub tasks: TaskTracker,
}

/// Runs until `cancel`. A cluster that has no cloud plugin has no Lease and no watch for it.
pub async fn run(options: Options, mut clouds: Clouds, cancel: CancellationToken) {
    let any = cancel.run_until_cancelled(async { clouds.wait_for(|all| !all.is_empty()).await.is_ok() });
    if any.await != Some(true) {
        return;
    }
    let lease = LeaderConfig {
        namespace: crate::SYSTEM.into(),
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
                    let leads: IsLeader = Arc::new(move || leader.holds(fence));
                    let work = loops::run(options.clone(), cloud.clone(), leads, own.clone());
                    options.tasks.spawn(own.clone().run_until_cancelled_owned(work));
                    (cloud, own.drop_guard())
                });
            }
        }
        // A term can lapse and be renewed without any notification.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SYSTEM;
    use crate::provider::{Check, Sandbox};
    use orlop_plugin::cloud::Https;
    use orlop_plugin::manifest::cloud::Feature;
    use orlop_testkit::{MemoryApi, eventually};
    use orlop_types::resources::{INSTANCES, NAMESPACES};
    use parking_lot::Mutex;
    use serde_json::{Value, json};
    use std::time::Duration;

    /// Records which master requested a machine, and with which ID. The machine never starts.
    struct Recorder(&'static str, Arc<Mutex<Vec<(&'static str, Value)>>>);

    impl Sandbox for Recorder {
        fn perform(
            &self,
            request: &[u8],
            _: Box<dyn Https>,
            _: Check<'_>,
        ) -> Result<Vec<u8>, crate::SandboxError> {
            let request: Value = serde_json::from_slice(request).unwrap();
            if request["operation"] == "listInstances" {
                return Ok(br#"{"done": []}"#.to_vec());
            }
            self.1.lock().push((self.0, request["id"].clone()));
            Ok(br#"{"done": {"id": "c://1", "name": "one", "state": "stopped"}}"#.to_vec())
        }
    }

    #[tokio::test]
    async fn the_next_leader_continues_the_work_of_the_previous_one() {
        let (api, asked) = (MemoryApi::new(), Arc::<Mutex<Vec<_>>>::default());
        api.put(&NAMESPACES, json!({ "metadata": { "name": SYSTEM } })).unwrap();
        api.put(&INSTANCES, json!({ "metadata": { "name": "one" }, "spec": { "cloud": "c" } })).unwrap();
        let start = |name| {
            let sandbox = Box::new(Recorder(name, asked.clone()));
            let cloud = Cloud {
                name: "c".into(),
                features: vec![Feature::Instances],
                endpoints: Arc::default(),
                sandbox,
            };
            let (tell, clouds) = watch::channel([("c".to_owned(), Arc::new(cloud))].into());
            let election =
                LeaderConfig { retry_period: Duration::from_millis(50), ..LeaderConfig::new("", "", name) };
            let options = Options {
                client: api.client(),
                election,
                url: String::new(),
                routed: None,
                tasks: TaskTracker::new(),
            };
            let cancel = CancellationToken::new();
            tokio::spawn(run(options, clouds, cancel.clone()));
            (tell, cancel)
        };
        let first = start("a");
        eventually("the first to ask", || !asked.lock().is_empty()).await.unwrap();
        let _second = start("b");
        eventually("it to ask again", || asked.lock().len() > 1).await.unwrap();
        assert!(asked.lock().iter().all(|(master, _)| *master == "a"));
        first.1.cancel();
        eventually("the second to ask", || asked.lock().contains(&("b", json!("c://1")))).await.unwrap();
        assert_eq!(asked.lock().iter().filter(|(_, id)| id == "").count(), 1, "one machine was chosen");
    }
}
