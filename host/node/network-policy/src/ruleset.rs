//! All chains of the policies, and the input of `iptables-restore` that leads from what is applied to what should be.
//!
//! They are in the table `mangle`, whose FORWARD comes before that of `filter`: whatever a firewall, Services or the pod
//! network accept there has passed the policies already.

use orlop_netfilter::{Family, Jump, NetfilterError, OwnedRules, Owner, Place, Spelling};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

pub(crate) const TABLE: &str = "mangle";

/// All packets that the node forwards.
const ROOT: &str = "ORLOP-NETPOL";
/// Those by the address of a sender, and of a receiver, that is isolated.
pub(crate) const FROM: &str = "ORLOP-NP-FROM";
pub(crate) const TO: &str = "ORLOP-NP-TO";
/// Notes that the other end is among those looked for.
pub(crate) const FOUND: &str = "ORLOP-NP-FOUND";
/// Takes the note away and lets the packet pass.
pub(crate) const PASS: &str = "ORLOP-NP-PASS";

/// What all of our chains but the first begin with.
const PREFIX: &str = "ORLOP-NP-";

/// The bit of a packet's mark that is the note.
pub(crate) const MARK: &str = "0x10000/0x10000";

static OWNER: Owner = Owner {
    canary: "ORLOP-NP-CANARY",
    jumps: &[Jump::new(TABLE, "FORWARD", ROOT, Place::First).comment("network policies")],
    filled: &[(TABLE, ROOT), (TABLE, PASS)],
};

/// The rules of the policies, of which none is known to be there.
pub(crate) const fn owned(family: Family) -> OwnedRules {
    OwnedRules::new(&OWNER, family)
}

/// Chains of ours that are in the packet filter.
pub(crate) async fn chains(rules: &OwnedRules) -> Result<BTreeSet<Box<str>>, NetfilterError> {
    let ours = |chain: &String| chain == ROOT || (chain.starts_with(PREFIX) && chain != OWNER.canary);
    Ok(rules.chains(TABLE).await?.into_iter().filter(ours).map(String::into_boxed_str).collect())
}

/// Removes all that the policies have there. Twice changes nothing.
pub(crate) async fn clean_up(family: Family) -> Result<(), NetfilterError> {
    owned(family).clean_up(&[TABLE], |_, chain| chain == ROOT || chain.starts_with(PREFIX)).await
}

/// A name for the chain of whatever `text` says: kernels want short ones.
pub(crate) fn chain_name(text: &str) -> Box<str> {
    let digest = Sha256::digest(text.as_bytes());
    format!("{PREFIX}{}", hex::encode(digest.get(..8).unwrap_or_default())).into()
}

/// Chains by their names.
pub(crate) struct Ruleset {
    pub(crate) spelling: Spelling,
    chains: BTreeMap<Box<str>, String>,
    /// Names of those that differ from what was last taken.
    touched: BTreeSet<Box<str>>,
}

impl Ruleset {
    /// What is there whatever the policies say.
    pub(crate) fn new(spelling: Spelling) -> Self {
        // Pods of one bridge must find each other, and must not get past their policies by addresses of the link.
        let link = [
            "-p icmpv6 --icmpv6-type 135 -j RETURN",
            "-p icmpv6 --icmpv6-type 136 -j RETURN",
            "-s fe80::/10 -j DROP",
            "-d fe80::/10 -j DROP",
        ];
        let link: String = link
            .iter()
            .filter(|_| spelling.family() == Family::V6)
            .map(|rule| format!("-A {ROOT} {rule}\n"))
            .collect();
        let root = format!(
            "-A {ROOT} -m conntrack --ctstate RELATED,ESTABLISHED -j RETURN\n\
             {link}-A {ROOT} -j {FROM}\n-A {ROOT} -j {TO}\n"
        );
        let mut all = Self { spelling, chains: BTreeMap::new(), touched: BTreeSet::new() };
        all.set(ROOT, root);
        all.set(FROM, String::new());
        all.set(TO, String::new());
        all.set(FOUND, format!("-A {FOUND} -j MARK --set-xmark {MARK}\n"));
        all.set(PASS, format!("-A {PASS} -j MARK --set-xmark 0x0/0x10000\n"));
        all
    }

    /// Gives a chain these rules, each a whole line.
    pub(crate) fn set(&mut self, name: &str, rules: String) {
        if self.chains.get(name) != Some(&rules) {
            self.chains.insert(name.into(), rules);
            self.touched.insert(name.into());
        }
    }

    /// Removes a chain, to which nothing leads any more.
    pub(crate) fn remove(&mut self, name: &str) {
        if self.chains.remove(name).is_some() {
            self.touched.insert(name.into());
        }
    }

    /// What makes the difference since this or [`Self::full`] was last called; empty for none.
    pub(crate) fn difference(&mut self) -> String {
        let touched = std::mem::take(&mut self.touched);
        self.text(touched.iter().map(AsRef::as_ref))
    }

    /// Everything, whatever is there now; `present` are chains of ours that may have to go.
    pub(crate) fn full(&mut self, present: &BTreeSet<Box<str>>) -> String {
        self.touched.clear();
        let stale = present.iter().filter(|name| !self.chains.contains_key(*name));
        self.text(self.chains.keys().chain(stale).map(AsRef::as_ref))
    }

    fn text<'a>(&self, names: impl Iterator<Item = &'a str>) -> String {
        let (mut declared, mut rules, mut removed) = (String::new(), String::new(), String::new());
        for name in names {
            // A declared chain is empty, and only an empty one can be removed.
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
    fn only_what_differs_is_written() {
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
    fn names_of_chains_are_short() {
        let name = chain_name("default/web");
        assert!(name.len() <= 28 && name != chain_name("default/api"), "{name}");
    }
}
