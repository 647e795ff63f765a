//! The rules of one part of the program, and whether they are still there.
//!
//! Others change the packet filter too: `iptables -F`, the restart of a firewall, a saved ruleset
//! that is loaded again with old rules of ours in it. So each write leaves a mark in a chain of its
//! own, the canary, which nobody else can have: where the mark is another, or a rule that leads to
//! our chains is missing, everything is to be written again. Rules of others are never touched.

use crate::program::{NetfilterError, WAIT, run};
use crate::{Family, netlink};
use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// Where a [`Jump`] stands among the rules of others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Before all of them, when it is made.
    First,
    /// After all of them, but before one that refuses whatever comes to it: many firewalls end
    /// with such a rule.
    Last,
}

/// A rule of a built-in chain that leads to one of ours.
#[derive(Clone, Copy, Debug)]
pub struct Jump {
    /// The table of both chains.
    table: &'static str,
    /// The built-in chain.
    chain: &'static str,
    /// What a packet must be like, as iptables wants it.
    matches: &'static [&'static str],
    /// A comment; empty for none.
    comment: &'static str,
    /// Our chain.
    target: &'static str,
    place: Place,
}

/// What a part of the program has in the packet filter.
#[derive(Debug)]
pub struct Owner {
    /// Name of the chain for the marks.
    pub canary: &'static str,
    /// Those of one chain with the place `First` stand in the reverse order of this list.
    pub jumps: &'static [Jump],
    /// Chains that always have rules: table, name.
    pub filled: &'static [(&'static str, &'static str)],
}

/// Rules of one [`Owner`] and one family of addresses.
#[derive(Debug)]
pub struct OwnedRules {
    owner: &'static Owner,
    family: Family,
    /// What the last write left in the canary of each table.
    marks: Vec<(String, String)>,
    /// Generation of the kernel's rules when all was last found in place; `None` where there is no
    /// such number, as with the legacy backend.
    seen: Option<u32>,
    backend: Option<Backend>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Backend {
    Nft,
    Legacy,
}

/// A mark that no other write has left, of this process or any other.
#[must_use]
pub fn new_mark() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |t| t.as_nanos());
    format!("{now:x}-{:x}-{:x}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed))
}

/// The tables that a restore text writes.
fn tables(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| line.strip_prefix('*'))
}

/// Adds the canary with its mark to each table of a restore text. The transaction of a table in `expected` deletes that
/// mark, and so fails if the table has another one.
fn marked(text: &str, canary: &str, mark: &str, expected: &[(String, String)]) -> String {
    let mut out = String::with_capacity(text.len() + 256);
    let mut previous: Option<&(String, String)> = None;
    for line in text.split_inclusive('\n') {
        if line.trim_end() == "COMMIT" {
            if let Some((_, previous)) = previous.take() {
                out.push_str(&format!("-D {canary} -m comment --comment {previous}\n"));
            }
            out.push_str(&format!("-A {canary} -m comment --comment {mark}\n"));
        }
        out.push_str(line);
        if let Some(table) = line.strip_prefix('*') {
            previous = expected.iter().find(|(name, _)| name == table.trim_end());
            if previous.is_none() {
                out.push_str(&format!(":{canary} - [0:0]\n"));
            }
        }
    }
    out
}

/// What a rule, as `iptables -S` prints it, does with packets.
fn target(rule: &str) -> Option<&str> {
    // A comment may hold anything, but stands in quotes as soon as it holds a space.
    rule.rsplit_once(" -j ").or_else(|| rule.rsplit_once(" -g ")).and_then(|(_, t)| t.split(' ').next())
}

/// Whether a rule of `chain` refuses everything that comes to it.
fn refuses_all(rule: &str, chain: &str) -> bool {
    let Some(mut rest) = rule.strip_prefix("-A ").and_then(|r| r.strip_prefix(chain)) else { return false };
    if let Some(comment) = rest.strip_prefix(" -m comment --comment ") {
        rest = match comment.strip_prefix('"') {
            Some(quoted) => quoted.split_once("\" ").map_or("", |(_, rest)| rest),
            None => comment.split_once(' ').map_or("", |(_, rest)| rest),
        };
    }
    let rest = rest.trim_start();
    rest == "-j DROP" || rest.starts_with("-j REJECT")
}

impl Jump {
    /// Leads all packets of the built-in `chain` to our chain `target` of the same table.
    #[must_use]
    pub const fn new(table: &'static str, chain: &'static str, target: &'static str, place: Place) -> Self {
        Self { table, chain, matches: &[], comment: "", target, place }
    }

    /// Only packets that are like this, as iptables wants it.
    #[must_use]
    pub const fn matching(self, matches: &'static [&'static str]) -> Self {
        Self { matches, ..self }
    }

    /// Says in the rule what it is for.
    #[must_use]
    pub const fn comment(self, comment: &'static str) -> Self {
        Self { comment, ..self }
    }

    /// Arguments of iptables: a verb, where the rule is to stand, and the rule.
    fn arguments(&self, verb: &'static str, number: Option<&str>) -> Vec<String> {
        let mut args = vec!["-t", self.table, verb, self.chain];
        args.extend(number);
        args.extend_from_slice(self.matches);
        if !self.comment.is_empty() {
            args.extend(["-m", "comment", "--comment", self.comment]);
        }
        args.extend(["-j", self.target]);
        args.into_iter().map(str::to_owned).collect()
    }

    /// Whether the rules of its chain, as `iptables -S` prints them, have it where it has an effect.
    fn stands(&self, rules: &str) -> bool {
        let mut rules = rules.lines().filter(|line| line.starts_with("-A "));
        rules
            .find(|rule| {
                target(rule) == Some(self.target)
                    || (self.place == Place::Last && refuses_all(rule, self.chain))
            })
            .is_some_and(|rule| target(rule) == Some(self.target))
    }

    /// The number that the rule gets; `None` for the end of the chain.
    fn number(&self, rules: &str) -> Option<usize> {
        let mut rules = rules.lines().filter(|line| line.starts_with("-A "));
        match self.place {
            Place::First => Some(1),
            Place::Last => rules.position(|rule| refuses_all(rule, self.chain)).map(|n| n + 1),
        }
    }
}

impl OwnedRules {
    /// Knows of nothing that is there yet.
    #[must_use]
    pub const fn new(owner: &'static Owner, family: Family) -> Self {
        Self { owner, family, marks: Vec::new(), seen: None, backend: None }
    }

    /// The family.
    #[must_use]
    pub const fn family(&self) -> Family {
        self.family
    }

    async fn iptables(&self, args: &[&str]) -> Result<String, NetfilterError> {
        run(&self.family.program(""), &[&WAIT, args].concat(), None).await
    }

    /// Runs iptables; `false` where what it looks for is not there.
    async fn has(&self, args: &[String]) -> Result<bool, NetfilterError> {
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        match self.iptables(&args).await {
            Ok(_) => Ok(true),
            Err(error) if error.is_absence() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The rules of a chain; `None` where there is no such chain.
    async fn rules(&self, table: &str, chain: &str) -> Result<Option<String>, NetfilterError> {
        match self.iptables(&["-t", table, "-S", chain]).await {
            Ok(rules) => Ok(Some(rules)),
            Err(error) if error.is_absence() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Executes the input of `iptables-restore`, which declares all of our chains, and makes the
    /// rules that lead to them.
    ///
    /// # Errors
    /// [`NetfilterError`]; what is there is not known then.
    pub async fn restore(&mut self, text: &str) -> Result<(), NetfilterError> {
        self.replace(text).await?;
        self.ensure_jumps().await
    }

    /// Like [`Self::restore`], but leaves the rules that lead to our chains to [`Self::intact`].
    ///
    /// # Errors
    /// [`NetfilterError`]; the state of the rules is then unknown.
    pub async fn replace(&mut self, text: &str) -> Result<(), NetfilterError> {
        self.marks.clear();
        self.update(text).await
    }

    /// Executes the input of `iptables-restore`: per table all of it or nothing. Chains that it does
    /// not declare stay as they are. Fails if the rules were flushed, or replaced by a saved copy, since the last write:
    /// a new mark would hide that the other chains are out of date.
    ///
    /// # Errors
    /// [`NetfilterError`]; what is there is not known then.
    pub async fn update(&mut self, text: &str) -> Result<(), NetfilterError> {
        let mark = new_mark();
        let input = marked(text, self.owner.canary, &mark, &self.marks);
        for table in tables(text) {
            self.marks.retain(|(t, _)| t != table);
            self.marks.push((table.to_owned(), mark.clone()));
        }
        let args = [&WAIT[..], &["--noflush"]].concat();
        run(&self.family.program("-restore"), &args, Some(&input)).await.map(|_| ())
    }

    /// Makes the rules that lead to our chains, which must exist. Those that stand are left alone.
    async fn ensure_jumps(&self) -> Result<(), NetfilterError> {
        let mut known: BTreeMap<(&str, &str), String> = BTreeMap::new();
        for jump in self.owner.jumps {
            let chain = (jump.table, jump.chain);
            let rules = match known.entry(chain) {
                Entry::Occupied(rules) => rules.into_mut(),
                Entry::Vacant(rules) => {
                    rules.insert(self.rules(jump.table, jump.chain).await?.unwrap_or_default())
                }
            };
            if jump.stands(rules) {
                continue;
            }
            known.remove(&chain);
            // One that stands where it has no effect.
            while self.has(&jump.arguments("-D", None)).await? {}
            let rules = self.rules(jump.table, jump.chain).await?.unwrap_or_default();
            let number = jump.number(&rules).map(|n| n.to_string());
            let verb = if number.is_some() { "-I" } else { "-A" };
            let args = jump.arguments(verb, number.as_deref());
            self.iptables(&args.iter().map(String::as_str).collect::<Vec<_>>()).await?;
        }
        Ok(())
    }

    /// Whether all that was written is still there. Costs next to nothing for as long as nobody
    /// has changed a rule, and a few runs of iptables otherwise.
    ///
    /// # Errors
    /// [`NetfilterError`]: nothing is known, which is no reason to write anything.
    pub async fn intact(&mut self) -> Result<bool, NetfilterError> {
        let generation = match self.backend().await? {
            Backend::Nft => {
                let asked = tokio::task::spawn_blocking(netlink::rules_generation).await;
                asked.ok().and_then(Result::ok).flatten()
            }
            Backend::Legacy => None,
        };
        if generation.is_some() && generation == self.seen {
            return Ok(true);
        }
        let canary = self.owner.canary;
        for (table, mark) in &self.marks {
            if !self.rules(table, canary).await?.is_some_and(|rules| rules.contains(mark.as_str())) {
                return Ok(false);
            }
        }
        let chains: BTreeSet<_> = self.owner.jumps.iter().map(|j| (j.table, j.chain)).collect();
        for (table, chain) in chains {
            let rules = self.rules(table, chain).await?.unwrap_or_default();
            let mut jumps = self.owner.jumps.iter().filter(|j| (j.table, j.chain) == (table, chain));
            if !jumps.all(|jump| jump.stands(&rules)) {
                return Ok(false);
            }
        }
        for (table, chain) in self.owner.filled {
            if !self.rules(table, chain).await?.is_some_and(|rules| rules.contains("\n-A ")) {
                return Ok(false);
            }
        }
        self.seen = generation;
        Ok(true)
    }

    async fn backend(&mut self) -> Result<Backend, NetfilterError> {
        if let Some(known) = self.backend {
            return Ok(known);
        }
        let version = run(&self.family.program(""), &["--version"], None).await?;
        let backend = if version.contains("nf_tables") { Backend::Nft } else { Backend::Legacy };
        self.backend = Some(backend);
        Ok(backend)
    }

    /// Chains of a table, built-in ones included.
    ///
    /// # Errors
    /// [`NetfilterError`]
    pub async fn chains(&self, table: &str) -> Result<BTreeSet<String>, NetfilterError> {
        let listed = self.iptables(&["-t", table, "-S"]).await?;
        let name = |line: &str| {
            let chain = line.strip_prefix("-N ").or_else(|| line.strip_prefix("-P "))?;
            Some(chain.split_whitespace().next()?.to_owned())
        };
        Ok(listed.lines().filter_map(name).collect())
    }

    /// Removes the rules that lead to our chains, and the chains that `is_ours` names by table and
    /// name. Twice changes nothing.
    ///
    /// # Errors
    /// [`NetfilterError`]
    pub async fn clean_up(
        &mut self,
        tables: &[&str],
        is_ours: impl Fn(&str, &str) -> bool,
    ) -> Result<(), NetfilterError> {
        for jump in self.owner.jumps {
            // Once for each time that it is there.
            while self.has(&jump.arguments("-D", None)).await? {}
        }
        for table in tables {
            let ours = |chain: &String| chain == self.owner.canary || is_ours(table, chain);
            let chains: Vec<String> = self.chains(table).await?.into_iter().filter(ours).collect();
            if chains.is_empty() {
                continue;
            }
            let mut text = format!("*{table}\n");
            for chain in &chains {
                text.push_str(&format!(":{chain} - [0:0]\n"));
            }
            for chain in &chains {
                text.push_str(&format!("-X {chain}\n"));
            }
            text.push_str("COMMIT\n");
            let args = [&WAIT[..], &["--noflush"]].concat();
            run(&self.family.program("-restore"), &args, Some(&text)).await?;
        }
        self.marks.clear();
        self.seen = None;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JUMP: Jump = Jump::new("filter", "FORWARD", "OURS", Place::Last)
        .matching(&["-m", "conntrack", "--ctstate", "NEW"])
        .comment("our rules");

    #[test]
    fn each_table_gets_the_mark() {
        let text = "*nat\n:A - [0:0]\n-A A -j B\nCOMMIT\n*filter\nCOMMIT\n";
        assert_eq!(
            marked(text, "C", "7", &[]),
            "*nat\n:C - [0:0]\n:A - [0:0]\n-A A -j B\n-A C -m comment --comment 7\nCOMMIT\n\
             *filter\n:C - [0:0]\n-A C -m comment --comment 7\nCOMMIT\n"
        );
        assert_eq!(
            marked(text, "C", "8", &[("nat".to_owned(), "7".to_owned())]),
            "*nat\n:A - [0:0]\n-A A -j B\n-D C -m comment --comment 7\n-A C -m comment --comment 8\nCOMMIT\n\
             *filter\n:C - [0:0]\n-A C -m comment --comment 8\nCOMMIT\n"
        );
        assert_eq!(tables(text).collect::<Vec<_>>(), ["nat", "filter"]);
        assert_ne!(new_mark(), new_mark());
    }

    #[test]
    fn a_jump_stands_before_what_refuses_everything() {
        let ours = "-A FORWARD -m comment --comment \"our rules\" -j OURS\n";
        let refusal = "-A FORWARD -j REJECT --reject-with icmp-host-prohibited\n";
        let noted = "-A FORWARD -m comment --comment \"no -j OURS here\" -j DROP\n";
        let other = "-P FORWARD ACCEPT\n-A FORWARD -s 192.0.2.0/24 -j DROP\n-A FORWARD -j OURSELVES\n";
        for (rules, stands, number) in [
            (other.to_owned(), false, None),
            (format!("{other}{ours}"), true, None),
            (format!("{other}{ours}{refusal}"), true, Some(4)),
            (format!("{other}{refusal}{ours}"), false, Some(3)),
            (format!("{noted}{ours}"), false, Some(1)),
        ] {
            assert_eq!((JUMP.stands(&rules), JUMP.number(&rules)), (stands, number), "{rules}");
        }
        let first = Jump { place: Place::First, ..JUMP };
        assert!(first.stands(&format!("{refusal}{ours}")), "where it once was first it may stay");
        assert_eq!(first.number(other), Some(1));
        assert_eq!(
            JUMP.arguments("-I", Some("3")).join(" "),
            "-t filter -I FORWARD 3 -m conntrack --ctstate NEW -m comment --comment our rules -j OURS"
        );
    }
}
