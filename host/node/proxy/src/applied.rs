//! Tracks and applies the kernel's rules for one IP family, with either backend.

use crate::iptables::{self, iptables_text};
use crate::model::{Family, ServiceKey};
use crate::nftables::Nftables;
use crate::render::Fragment;
use crate::ruleset::Ruleset;
use ipnet::IpNet;
use orlop_apimachinery::ErrorChain;
use orlop_netfilter::{NetfilterError, OwnedRules, UdpTargets, delete_stale_flows};

/// The backend that writes the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// `iptables-restore`
    Iptables,
    /// `nft`
    Nftables,
}

impl Mode {
    /// Removes this backend's rules. Does nothing if its command or kernel support is missing.
    pub(crate) async fn clean_up(self, family: Family) -> Result<(), NetfilterError> {
        let done = match self {
            Self::Iptables => iptables::clean_up(family).await,
            Self::Nftables => Nftables::new(family).clean_up().await,
        };
        match done {
            Err(NetfilterError::Missing { .. }) => Ok(()),
            Err(NetfilterError::Failed { message, .. }) if message.contains("not supported") => Ok(()),
            other => other,
        }
    }
}

enum Backend {
    Iptables(OwnedRules),
    Nftables(Nftables),
}

/// The desired and applied rules of one IP family.
pub(crate) struct Applied {
    pub(crate) family: Family,
    pub(crate) ruleset: Ruleset,
    backend: Backend,
    ranges: Vec<IpNet>,
    /// Whether the chains and jumps exist and the applied rules are known.
    known: bool,
    /// The other backend, which a previous process may have used. It is `None` once its rules are removed.
    other: Option<Mode>,
    /// The UDP destinations that may have stale flows once the rules are applied.
    udp: UdpTargets,
}

impl Applied {
    pub(crate) fn new(family: Family, mode: Mode) -> Self {
        let (backend, other) = match mode {
            Mode::Iptables => (Backend::Iptables(iptables::owned(family)), Mode::Nftables),
            Mode::Nftables => (Backend::Nftables(Nftables::new(family)), Mode::Iptables),
        };
        Self {
            family,
            ruleset: Ruleset::default(),
            backend,
            ranges: Vec::new(),
            known: false,
            other: Some(other),
            udp: UdpTargets::default(),
        }
    }

    /// Makes the next [`Self::sync`] rewrite everything if another process has removed rules.
    pub(crate) async fn check(&mut self) {
        let intact = match &mut self.backend {
            _ if !self.known => return,
            Backend::Iptables(rules) => rules.intact().await,
            Backend::Nftables(table) => table.intact().await,
        };
        match intact {
            Ok(true) => {}
            Ok(false) => {
                tracing::warn!("Service rules were removed by another process; rewriting them");
                self.known = false;
            }
            Err(error) => {
                tracing::warn!(error = %ErrorChain(&error), "failed to check the Service rules")
            }
        }
    }

    /// Applies changed Services. `ranges` are the Service CIDRs of both families. `full` rewrites all rules.
    pub(crate) async fn sync(
        &mut self,
        changes: Vec<(ServiceKey, Fragment)>,
        ranges: &[IpNet],
        full: bool,
    ) -> Result<(), NetfilterError> {
        let family = self.family;
        let moved = |(key, new): &&(ServiceKey, Fragment)| {
            self.ruleset.get(key).map_or(!new.udp.is_empty(), |old| old.udp != new.udp)
        };
        let moved: Vec<_> = changes.iter().filter(moved).collect();
        for (key, _) in &moved {
            if let Some(old) = self.ruleset.get(key) {
                self.udp.clear_endpoints(&old.udp);
            }
        }
        // Add new targets after removing old ones, because an address may have moved between Services.
        moved.iter().for_each(|(_, new)| self.udp.extend(&new.udp));
        let difference = self.ruleset.update(changes);

        let ranges: Vec<IpNet> = ranges.iter().copied().filter(|range| family.has(range.addr())).collect();
        // Do not touch IPv6 rules in a cluster without IPv6.
        if family == Family::V6 && self.ruleset.is_empty() && ranges.is_empty() && self.other.is_some() {
            return Ok(());
        }
        // After a failure, the next attempt rewrites everything.
        let known = std::mem::take(&mut self.known);
        if full || !known || ranges != self.ranges {
            let mut chains = difference;
            chains.extend(self.ruleset.full(&ranges));
            match &mut self.backend {
                Backend::Iptables(rules) => iptables::replace(rules, chains).await?,
                // Replacing the table would lose the session affinity state.
                Backend::Nftables(table) => table.write(&chains, !known).await?,
            }
            self.ranges = ranges;
            self.udp.extend(&self.ruleset.udp());
        } else if !difference.is_empty() {
            match &mut self.backend {
                Backend::Iptables(rules) => rules.update(&iptables_text(family, &difference, false)).await?,
                Backend::Nftables(table) => table.write(&difference, false).await?,
            }
        }
        self.known = true;
        if let Some(other) = self.other.take()
            && let Err(error) = other.clean_up(family).await
        {
            tracing::warn!(error = %ErrorChain(&error), ?other, "failed to remove the rules of the other proxy mode");
        }
        match delete_stale_flows(family, self.udp.clone()).await {
            Ok(_) => self.udp = UdpTargets::default(),
            Err(error) => {
                tracing::warn!(error = %ErrorChain(&error), "failed to delete stale conntrack entries; UDP clients of removed endpoints may get no response for a while")
            }
        }
        Ok(())
    }
}
