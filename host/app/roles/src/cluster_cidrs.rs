//! Follows the pod CIDRs of the cluster: `--cluster-cidr`, and the active ClusterCIDR objects.

use orlop_apimachinery::{ErrorChain, Object};
use orlop_client::{ApiClient, Informer, ListOptions};
use orlop_network::{Ipv4Net, parse_cidr};
use orlop_record::{Record, RecordError};
use orlop_types::orlop::ClusterCidr;
use orlop_types::prelude::*;
use orlop_types::resources::CLUSTER_CIDRS;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

/// The CIDRs of the objects. They are recorded so that a node that starts without a master keeps routing them.
#[derive(Default, Serialize, Deserialize)]
struct Added {
    cidrs: BTreeSet<String>,
}

impl Record for Added {
    const FORMAT: u32 = 1;
}

impl Added {
    fn after(&self, first: Ipv4Net) -> Vec<Ipv4Net> {
        [first].into_iter().chain(self.cidrs.iter().filter_map(|cidr| parse_cidr(cidr).ok())).collect()
    }
}

pub(super) struct ClusterCidrs {
    first: Ipv4Net,
    file: PathBuf,
    all: watch::Sender<Vec<Ipv4Net>>,
}

impl ClusterCidrs {
    pub(super) fn load(first: Ipv4Net, file: PathBuf) -> Result<Self, RecordError> {
        let all = watch::Sender::new(Added::read_file_if_intact(&file)?.unwrap_or_default().after(first));
        Ok(Self { first, file, all })
    }

    pub(super) fn current(&self) -> Vec<Ipv4Net> {
        self.all.borrow().clone()
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Vec<Ipv4Net>> {
        self.all.subscribe()
    }

    pub(super) async fn follow(self, client: Arc<dyn ApiClient>, cancel: CancellationToken) {
        let changed = Arc::new(Notify::new());
        let notify = changed.clone();
        let (objects, watch) = Informer::new(client, CLUSTER_CIDRS.clone(), ListOptions::default())
            .with_handler(Box::new(move |_| notify.notify_one()))
            .start(cancel.clone());
        let work = async {
            while objects.synced().await {
                let added =
                    Added { cidrs: objects.list().iter().filter_map(|object| active(object)).collect() };
                if added.after(self.first) != self.current() {
                    if let Err(error) = added.write_file(&self.file) {
                        tracing::warn!(error = %ErrorChain(&error), "cannot record the cluster's pod CIDRs for the next start");
                    }
                    self.all.send_replace(added.after(self.first));
                }
                changed.notified().await;
            }
        };
        tokio::join!(watch, cancel.run_until_cancelled(work));
    }
}

fn active(object: &Object) -> Option<String> {
    match ClusterCidr::decode(object) {
        Ok(cidr) => cidr.active().map(str::to_owned),
        Err(error) => {
            tracing::warn!(error = %ErrorChain(&error), "ignoring a ClusterCIDR");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/format-1/cluster-cidrs.json");
        let all = ["10.244.0.0/16", "10.245.0.0/16"].map(|cidr| cidr.parse().unwrap());
        assert_eq!(ClusterCidrs::load(all[0], file.into()).unwrap().current(), all);
    }
}
