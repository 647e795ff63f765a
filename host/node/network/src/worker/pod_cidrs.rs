//! Handles changes of the podCIDR and the cluster CIDRs while pods are running. New pods get addresses from the new
//! CIDR, and running pods keep theirs until the node agent has replaced their sandboxes.

use super::{Worker, local, set_up_bridge};
use crate::cidr::PodAddresses;
use crate::links::{self, LinkError};
use crate::{Ipv4Net, NetworkError};

impl Worker {
    /// Switches new pods to another CIDR. Running pods keep their addresses.
    pub(crate) async fn move_to(&mut self, cidr: Ipv4Net) -> Result<(), NetworkError> {
        if cidr == self.addresses.cidr() {
            return Ok(());
        }
        tracing::warn!(was = %self.addresses.cidr(), now = %cidr, "this node's podCIDR changed");
        self.ranges.retain(|range| *range != cidr);
        self.ranges.insert(0, cidr);
        self.bridge = set_up_bridge(&self.config, &self.handle, &self.ranges, self.mtu).await?;
        self.addresses.move_to(cidr);
        self.retire_ranges().await?;
        self.apply_cidrs().await
    }

    pub(super) async fn set_cluster_cidrs(&mut self, cidrs: Vec<Ipv4Net>) -> Result<(), NetworkError> {
        if cidrs == self.config.direct {
            return Ok(());
        }
        self.config.direct = cidrs;
        self.apply_cidrs().await
    }

    async fn apply_cidrs(&mut self) -> Result<(), NetworkError> {
        if let Some(local) = local(&self.config, self.pod_cidr())? {
            self.backend.set_local(local).await;
        }
        Ok(self.write_rules().await?)
    }

    /// Drops previous CIDRs in which no pod has an address. Returns whether there were any.
    pub(super) async fn retire_ranges(&mut self) -> Result<bool, LinkError> {
        let cidr = self.addresses.cidr();
        let is_used =
            |range: &Ipv4Net| *range == cidr || self.addresses.moved().any(|(ip, _)| range.contains(&ip));
        let (used, unused): (Vec<Ipv4Net>, Vec<Ipv4Net>) =
            self.ranges.iter().partition(|range| is_used(range));
        for range in &unused {
            links::remove_address(&self.handle, self.bridge.index, (range.gateway(), range.prefix_len()))
                .await?;
        }
        self.ranges = used;
        Ok(!unused.is_empty())
    }
}
