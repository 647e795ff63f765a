//! The rules of one family as the kernel has them, by either backend.

use crate::iptables::{self, iptables_text};
use crate::model::{Family, ServiceKey};
use crate::nftables::Nftables;
use crate::render::Fragment;
use crate::ruleset::Ruleset;
use ipnet::IpNet;
use orlop_apimachinery::ErrorChain;
use orlop_netfilter::{NetfilterError, OwnedRules, UdpTargets, forget_stale};

/// Which program writes the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// `iptables-restore`
    Iptables,
    /// `nft`
    Nftables,
}

impl Mode {
    /// Removes what this backend has written. Where its program or its part of the kernel is missing, that is nothing.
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

/// See the module.
pub(crate) struct Applied {
    pub(crate) family: Family,
    pub(crate) ruleset: Ruleset,
    backend: Backend,
    ranges: Vec<IpNet>,
    /// Whether the chains and jumps are there, and what is applied is known.
    known: bool,
    /// The backend that an earlier process may have used, until its rules are removed.
    other: Option<Mode>,
    /// Where UDP flows may go to somebody who does not serve them, once the rules are applied.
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

    /// Has everything written by the next [`Self::sync`] where somebody else has removed rules.
    pub(crate) async fn check(&mut self) {
        let intact = match &mut self.backend {
            _ if !self.known => return,
            Backend::Iptables(rules) => rules.intact().await,
            Backend::Nftables(table) => table.intact().await,
        };
        match intact {
            Ok(true) => {}
            Ok(false) => {
                tracing::warn!("somebody else removed rules of Services, writing all of them again");
                self.known = false;
            }
            Err(error) => {
                tracing::warn!(error = %ErrorChain(&error), "cannot see whether the rules of Services are there")
            }
        }
    }

    /// `ranges` are those of Services, of both families. `full` asks for everything to be written, to be on the safe side.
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
                self.udp.abandon(&old.udp);
            }
        }
        // After all that was given up: an address may have gone from one Service to another.
        moved.iter().for_each(|(_, new)| self.udp.extend(&new.udp));
        let difference = self.ruleset.update(changes);

        let ranges: Vec<IpNet> = ranges.iter().copied().filter(|range| family.has(range.addr())).collect();
        // The hosts of a cluster without IPv6 are left alone.
        if family == Family::V6 && self.ruleset.is_empty() && ranges.is_empty() && self.other.is_some() {
            return Ok(());
        }
        // After a failure the next try writes everything.
        let known = std::mem::take(&mut self.known);
        if full || !known || ranges != self.ranges {
            let mut chains = difference;
            chains.extend(self.ruleset.full(&ranges));
            match &mut self.backend {
                Backend::Iptables(rules) => iptables::replace(rules, chains).await?,
                // A new table would forget the clients with affinity.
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
            tracing::warn!(error = %ErrorChain(&error), ?other, "rules of the other proxy mode may be left");
        }
        match forget_stale(family, self.udp.clone()).await {
            Ok(_) => self.udp = UdpTargets::default(),
            Err(error) => {
                tracing::warn!(error = %ErrorChain(&error), "UDP clients of endpoints that went may see no answer for a while")
            }
        }
        Ok(())
    }
}
