//! Asks a master what a starting pod's rules must reflect.
//!
//! The watches can lag behind the node agent's, above all after an outage, when each reconnects at its own time. A new
//! pod would then start without a policy that was created before it, or under the labels of an earlier pod of its name.

use crate::model::{self, Labels, Policy};
use crate::state::Key;
use orlop_client::{Api, ApiClient};
use orlop_types::core::v1::Pod;
use orlop_types::networking::v1::NetworkPolicy;
use std::collections::BTreeMap;
use std::time::Duration;

/// After this time, the last known policies count as the current ones.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The policies of a pod's namespace and the pod's labels, as a master has them.
pub(crate) struct Current {
    pub(crate) policies: BTreeMap<Box<str>, Policy>,
    /// `None` if there is no policy, or no such pod.
    pub(crate) labels: Option<Labels>,
}

impl Current {
    /// Returns `None` if no master answers.
    pub(crate) async fn read(client: &dyn ApiClient, (namespace, name): &Key) -> Option<Self> {
        let read = async {
            let listed = Api::<NetworkPolicy>::namespaced(client, namespace).undecoded().list().await.ok()?;
            let policies =
                listed.iter().map(|object| (object.name().into(), model::policy(object))).collect();

            let pod = match listed.is_empty() {
                true => None,
                false => Api::<Pod>::namespaced(client, namespace).undecoded().get(name).await.ok(),
            };
            Some(Self { policies, labels: pod.map(|pod| pod.meta().labels.clone()) })
        };
        tokio::time::timeout(TIMEOUT, read).await.ok().flatten()
    }
}
