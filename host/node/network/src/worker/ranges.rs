//! A node that gets another podCIDR while pods run. New pods get addresses of the new one, and those
//! that run keep theirs until they end.

use super::{Worker, set_up_bridge};
use crate::links::{self, LinkError};
use crate::{Cidr, NetworkError, io, remembered};

impl Worker {
    /// Gives new pods addresses of another network; those that run keep theirs.
    pub(crate) async fn move_to(&mut self, cidr: Cidr) -> Result<(), NetworkError> {
        if cidr == self.addresses.cidr() {
            return Ok(());
        }
        tracing::warn!(was = %self.addresses.cidr(), now = %cidr, "this node has another podCIDR");
        self.ranges.retain(|range| *range != cidr);
        self.ranges.insert(0, cidr);
        self.bridge = set_up_bridge(&self.config, &self.handle, &self.ranges, self.mtu).await?;
        remembered::remember(&self.config.state, cidr).map_err(io(&self.config.state))?;
        self.addresses.move_to(cidr);
        self.retire_ranges().await?;
        self.warn_of_moved_pods();
        if let Some(router) = &mut self.router {
            router.move_to(cidr).await;
        }
        Ok(self.write_rules().await?)
    }

    /// Gives up networks of which no pod has an address any more; whether there were any.
    pub(super) async fn retire_ranges(&mut self) -> Result<bool, LinkError> {
        let cidr = self.addresses.cidr();
        let is_used = |range: &Cidr| *range == cidr || self.addresses.moved().any(|(ip, _)| range.has(ip));
        let (used, unused): (Vec<Cidr>, Vec<Cidr>) = self.ranges.iter().partition(|range| is_used(range));
        for range in &unused {
            links::remove_address(&self.handle, self.bridge.index, (range.gateway(), range.prefix())).await?;
        }
        self.ranges = used;
        Ok(!unused.is_empty())
    }

    pub(super) fn warn_of_moved_pods(&self) {
        let pods: Vec<String> = self.addresses.moved().map(|(ip, pod)| format!("{pod} ({ip})")).collect();
        if !pods.is_empty() {
            tracing::warn!(
                pods = pods.join(", "), pod_cidr = %self.addresses.cidr(),
                "pods keep addresses of a podCIDR that this node had before, to which other nodes do not send any more; \
                 delete these pods to have them replaced"
            );
        }
    }
}
