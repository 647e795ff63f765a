//! All policy chains, and the `iptables-restore` input that updates the applied rules to the desired ones.
//!
//! The chains are in the `mangle` table, whose FORWARD chain runs before that of `filter`. Anything that a firewall,
//! Services or the pod network accept there has already passed the policies.

use crate::ingress::NODE_MARK_MATCH;
use orlop_netfilter::{AddressMapping, Family, Jump, NetfilterError, OwnedRules, Owner, Position};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

pub(crate) const TABLE: &str = "mangle";

/// The entry chain for all forwarded packets, and for those of the ingress controller.
const ROOT: &str = "ORLOP-NETPOL";
/// The chains that dispatch on the address of an isolated source or destination.
pub(crate) const FROM: &str = "ORLOP-NP-FROM";
pub(crate) const TO: &str = "ORLOP-NP-TO";
/// Marks a packet whose peer is in the selection.
pub(crate) const FOUND: &str = "ORLOP-NP-FOUND";
/// Clears the mark and allows the packet.
pub(crate) const PASS: &str = "ORLOP-NP-PASS";

/// Records that the policies allow a packet.
const ADMIT: &str = "ORLOP-NP-ADMIT";

/// The prefix of all our chains except the entry chain.
const PREFIX: &str = "ORLOP-NP-";

/// The packet mark bit that records a matching peer.
pub(crate) const MARK: &str = "0x10000/0x10000";

/// The packet mark bit that shows the guard that these rules have allowed a packet.
pub(crate) const ADMITTED: u32 = 0x1000;

/// The conntrack mark bit of a connection that may have started while the rules were missing. The next packet of its
/// client is evaluated like a first one.
pub(crate) const UNCHECKED: u32 = 0x1000_0000;
/// The conntrack mark bit of such a connection whose evaluation has begun and not succeeded. Its replies are dropped.
const DENIED: u32 = 0x2000_0000;

const FORWARDED: Jump = Jump::new(TABLE, "FORWARD", ROOT, Position::First).comment("network policies");

/// This hook sees the destination after a Service has translated it.
const FROM_INGRESS: Jump = Jump::new(TABLE, "POSTROUTING", ROOT, Position::First)
    .matching(&["-m", "mark", "--mark", NODE_MARK_MATCH])
    .comment("network policies for the ingress");

static OWNER: Owner = Owner {
    canary: "ORLOP-NP-CANARY",
    jumps: &[FORWARDED, FROM_INGRESS],
    non_empty: &[(TABLE, ROOT), (TABLE, PASS), (TABLE, ADMIT)],
};

/// Returns a handle to the policy rules that assumes nothing about existing rules.
pub(crate) const fn owned(family: Family) -> OwnedRules {
    OwnedRules::new(&OWNER, family)
}

/// Returns whether a previous process has left rules that still filter forwarded packets.
pub(crate) async fn are_inherited(family: Family) -> Result<bool, NetfilterError> {
    static LEFT: Owner = Owner { canary: OWNER.canary, jumps: &[FORWARDED], non_empty: &[(TABLE, ROOT)] };
    OwnedRules::new(&LEFT, family).intact().await
}

/// Lists our chains that exist in the kernel.
pub(crate) async fn chains(rules: &OwnedRules) -> Result<BTreeSet<Box<str>>, NetfilterError> {
    let ours = |chain: &String| chain == ROOT || (chain.starts_with(PREFIX) && chain != OWNER.canary);
    Ok(rules.chains(TABLE).await?.into_iter().filter(ours).map(String::into_boxed_str).collect())
}

/// Removes all policy rules. Idempotent.
pub(crate) async fn clean_up(family: Family) -> Result<(), NetfilterError> {
    owned(family).clean_up(&[TABLE], |_, chain| chain == ROOT || chain.starts_with(PREFIX)).await
}

/// Derives a chain name from `text` by hashing, because the kernel limits the length of names.
pub(crate) fn chain_name(text: &str) -> Box<str> {
    let digest = Sha256::digest(text.as_bytes());
    format!("{PREFIX}{}", hex::encode(digest.get(..8).unwrap_or_default())).into()
}

/// The rules of all chains, by chain name.
pub(crate) struct Ruleset {
    pub(crate) mapping: AddressMapping,
    chains: BTreeMap<Box<str>, String>,
    /// The chains that changed since the last write.
    touched: BTreeSet<Box<str>>,
}

impl Ruleset {
    /// Creates the chains that exist regardless of the policies.
    pub(crate) fn new(mapping: AddressMapping) -> Self {
        let both = UNCHECKED | DENIED;
        let is_unchecked = format!("-m connmark --mark {UNCHECKED:#x}/{UNCHECKED:#x}");
        let mut root = vec![
            format!("-m conntrack --ctstate ESTABLISHED -m connmark --mark 0x0/{UNCHECKED:#x} -j RETURN"),
            "-m conntrack --ctstate RELATED -j RETURN".to_owned(),
            format!("-m conntrack --ctdir REPLY -m connmark --mark {both:#x}/{both:#x} -j DROP"),
            "-m conntrack --ctstate ESTABLISHED --ctdir REPLY -j RETURN".to_owned(),
            format!("{is_unchecked} -j CONNMARK --set-xmark {DENIED:#x}/{DENIED:#x}"),
        ];
        // Pods on one bridge need Neighbor Discovery, but must not bypass their policies with link-local addresses.
        if mapping.family() == Family::V6 {
            root.extend([135, 136].map(|kind| format!("-p icmpv6 --icmpv6-type {kind} -g {ADMIT}")));
            root.extend(["-s", "-d"].map(|side| format!("{side} fe80::/10 -j DROP")));
        }
        root.extend([format!("-j {FROM}"), format!("-j {TO}"), format!("-g {ADMIT}")]);
        let root = root.iter().map(|rule| format!("-A {ROOT} {rule}\n")).collect();

        let admit = format!(
            "-A {ADMIT} -j MARK --set-xmark {ADMITTED:#x}/{ADMITTED:#x}\n\
             -A {ADMIT} {is_unchecked} -j CONNMARK --set-xmark 0x0/{both:#x}\n"
        );

        let mut all = Self { mapping, chains: BTreeMap::new(), touched: BTreeSet::new() };
        all.set(ROOT, root);
        all.set(ADMIT, admit);
        all.set(FROM, String::new());
        all.set(TO, String::new());
        all.set(FOUND, format!("-A {FOUND} -j MARK --set-xmark {MARK}\n"));
        all.set(PASS, format!("-A {PASS} -j MARK --set-xmark 0x0/0x10000\n"));
        all
    }

    /// Sets the rules of a chain, one per line.
    pub(crate) fn set(&mut self, name: &str, rules: String) {
        if self.chains.get(name) != Some(&rules) {
            self.chains.insert(name.into(), rules);
            self.touched.insert(name.into());
        }
    }

    /// Removes a chain that is no longer referenced.
    pub(crate) fn remove(&mut self, name: &str) {
        if self.chains.remove(name).is_some() {
            self.touched.insert(name.into());
        }
    }

    /// Returns the changes since the last call of this method or [`Self::full`], or an empty string.
    pub(crate) fn difference(&mut self) -> String {
        let touched = std::mem::take(&mut self.touched);
        self.text(touched.iter().map(AsRef::as_ref))
    }

    /// Returns the complete ruleset. `present` lists our existing chains, which are deleted if they are no longer
    /// needed.
    pub(crate) fn full(&mut self, present: &BTreeSet<Box<str>>) -> String {
        self.touched.clear();
        let stale = present.iter().filter(|name| !self.chains.contains_key(*name));
        self.text(self.chains.keys().chain(stale).map(AsRef::as_ref))
    }

    fn text<'a>(&self, names: impl Iterator<Item = &'a str>) -> String {
        let (mut declared, mut rules, mut removed) = (String::new(), String::new(), String::new());
        for name in names {
            // Declaring a chain flushes it, and only an empty chain can be deleted.
            let _ = writeln!(declared, ":{name} - [0:0]");
            match self.chains.get(name) {
                Some(chain) => rules.push_str(chain),
                None => {
                    let _ = writeln!(removed, "-X {name}");
                }
            }
        }
        if declared.is_empty() { declared } else { format!("*{TABLE}\n{declared}{rules}{removed}COMMIT\n") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_chains_are_written() {
        let mut all = Ruleset::new(Default::default());
        assert!(all.difference().contains(":ORLOP-NETPOL - [0:0]\n"));
        assert_eq!(all.difference(), "");
        all.set("ORLOP-NP-a", "-A ORLOP-NP-a -j DROP\n".to_owned());
        all.set("ORLOP-NP-b", String::new());
        assert_eq!(
            all.difference(),
            "*mangle\n:ORLOP-NP-a - [0:0]\n:ORLOP-NP-b - [0:0]\n-A ORLOP-NP-a -j DROP\nCOMMIT\n"
        );
        all.set("ORLOP-NP-b", String::new());
        all.remove("ORLOP-NP-a");
        all.remove("ORLOP-NP-a");
        assert_eq!(all.difference(), "*mangle\n:ORLOP-NP-a - [0:0]\n-X ORLOP-NP-a\nCOMMIT\n");
        let present = ["ORLOP-NP-b", "ORLOP-NP-old"].map(Box::from).into();
        let full = all.full(&present);
        assert!(full.contains("-X ORLOP-NP-old\n") && !full.contains("-X ORLOP-NP-b\n"), "{full}");
        assert_eq!(all.difference(), "");
    }

    #[test]
    fn chain_names_are_short() {
        let name = chain_name("default/web");
        assert!(name.len() <= 28 && name != chain_name("default/api"), "{name}");
    }
}
