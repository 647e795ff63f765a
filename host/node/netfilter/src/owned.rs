//! Writes the iptables rules of one component and detects whether they are still in place.
//!
//! Other tools also change the rules: `iptables -F`, a firewall restart, or restoring a saved ruleset that contains
//! outdated rules of ours. Each write therefore leaves a unique mark in a dedicated canary chain. If the mark differs,
//! or a jump to our chains is missing, all rules must be rewritten. The rules of other tools are never modified.

use crate::command::{NetfilterError, WAIT, run};
use crate::{Family, netlink};
use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// The position of a [`Jump`] among the rules of other tools.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// Inserted before all existing rules.
    First,
    /// After all rules, but before the first that rejects or drops every packet, itself or in the chain that it jumps to.
    /// Many firewalls end a chain with such a rule.
    Last,
}

/// A rule in a built-in chain that jumps to one of our chains.
#[derive(Clone, Copy, Debug)]
pub struct Jump {
    /// The table of both chains.
    table: &'static str,
    /// The built-in chain.
    chain: &'static str,
    /// The iptables match arguments.
    matches: &'static [&'static str],
    /// The rule's comment, or an empty string.
    comment: &'static str,
    /// Our chain.
    target: &'static str,
    position: Position,
}

/// The fixed chains and jumps of one component.
#[derive(Debug)]
pub struct Owner {
    /// The name of the canary chain, which holds the marks.
    pub canary: &'static str,
    /// Jumps of one chain with the position `First` end up in the reverse order of this list.
    pub jumps: &'static [Jump],
    /// The table and name of each chain that is never empty.
    pub non_empty: &'static [(&'static str, &'static str)],
}

/// The rules of one [`Owner`] for one IP family.
#[derive(Debug)]
pub struct OwnedRules {
    owner: &'static Owner,
    family: Family,
    /// The mark that the last write left in the canary of each table.
    marks: Vec<(String, String)>,
    /// The nf_tables generation at which the rules were last found intact. It is `None` with the legacy backend, which
    /// has no generations.
    seen: Option<u32>,
    backend: Option<Backend>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Backend {
    Nft,
    Legacy,
}

/// Returns a mark that is unique across writes and processes.
#[must_use]
pub fn new_mark() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |t| t.as_nanos());
    format!("{now:x}-{:x}-{:x}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed))
}

/// Returns the tables in an `iptables-restore` input.
fn tables(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| line.strip_prefix('*'))
}

/// Adds the canary and its mark to each table of an `iptables-restore` input. For a table in `expected`, the
/// transaction also deletes the expected mark, so it fails if the table has a different one.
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

/// Returns the target of a rule as printed by `iptables -S`.
fn target(rule: &str) -> Option<&str> {
    // A comment may contain anything, but is quoted if it contains a space.
    rule.rsplit_once(" -j ").or_else(|| rule.rsplit_once(" -g ")).and_then(|(_, t)| t.split(' ').next())
}

/// Returns the rules of a chain in the output of `iptables -S`, each from the space after the chain's name.
fn rules_of<'a>(listing: &'a str, chain: &'a str) -> impl Iterator<Item = &'a str> {
    let rules = listing.lines().filter_map(move |line| line.strip_prefix("-A ")?.strip_prefix(chain));
    rules.filter(|rule| rule.is_empty() || rule.starts_with(' '))
}

/// Returns whether a rule rejects or drops all packets that it does not accept. The kernel allows no loop of jumps.
fn rejects_all(rule: &str, listing: &str) -> bool {
    let mut rest = rule;
    if let Some(comment) = rest.strip_prefix(" -m comment --comment ") {
        rest = match comment.strip_prefix('"') {
            Some(quoted) => quoted.split_once("\" ").map_or("", |(_, rest)| rest),
            None => comment.split_once(' ').map_or("", |(_, rest)| rest),
        };
    }

    match rest.split_whitespace().collect::<Vec<_>>()[..] {
        ["-j", "DROP" | "REJECT", ..] => true,
        ["-j" | "-g", chain] => rules_of(listing, chain)
            .take_while(|rule| target(rule) != Some("RETURN"))
            .any(|rule| rejects_all(rule, listing)),
        _ => false,
    }
}

impl Jump {
    /// Creates a jump for all packets from the built-in `chain` to our chain `target` in the same table.
    #[must_use]
    pub const fn new(
        table: &'static str,
        chain: &'static str,
        target: &'static str,
        position: Position,
    ) -> Self {
        Self { table, chain, matches: &[], comment: "", target, position }
    }

    /// Restricts the jump with iptables match arguments.
    #[must_use]
    pub const fn matching(self, matches: &'static [&'static str]) -> Self {
        Self { matches, ..self }
    }

    /// Adds a comment to the rule.
    #[must_use]
    pub const fn comment(self, comment: &'static str) -> Self {
        Self { comment, ..self }
    }

    /// Returns the iptables arguments: the command, the rule number, and the rule.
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

    /// Returns whether the `iptables -S` output has this jump in a position where it takes effect.
    fn is_effective(&self, rules: &str) -> bool {
        rules_of(rules, self.chain)
            .find(|rule| {
                target(rule) == Some(self.target)
                    || (self.position == Position::Last && rejects_all(rule, rules))
            })
            .is_some_and(|rule| target(rule) == Some(self.target))
    }

    /// Returns the rule number at which to insert the jump, or `None` to append it.
    fn number(&self, rules: &str) -> Option<usize> {
        match self.position {
            Position::First => Some(1),
            Position::Last => {
                rules_of(rules, self.chain).position(|rule| rejects_all(rule, rules)).map(|n| n + 1)
            }
        }
    }
}

impl OwnedRules {
    /// Creates a handle that assumes nothing about existing rules.
    #[must_use]
    pub const fn new(owner: &'static Owner, family: Family) -> Self {
        Self { owner, family, marks: Vec::new(), seen: None, backend: None }
    }

    /// Returns the IP family.
    #[must_use]
    pub const fn family(&self) -> Family {
        self.family
    }

    async fn iptables(&self, args: &[&str]) -> Result<String, NetfilterError> {
        run(&self.family.program(""), &[&WAIT, args].concat(), None).await
    }

    /// Runs iptables. Returns `false` if the rule or chain does not exist.
    async fn has(&self, args: &[String]) -> Result<bool, NetfilterError> {
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        match self.iptables(&args).await {
            Ok(_) => Ok(true),
            Err(error) if error.is_not_found() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Lists the rules of a chain. Returns `None` if the chain does not exist.
    async fn rules(&self, table: &str, chain: &str) -> Result<Option<String>, NetfilterError> {
        match self.iptables(&["-t", table, "-S", chain]).await {
            Ok(rules) => Ok(Some(rules)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Lists a built-in chain with everything that decides the position of our jumps in it.
    async fn listing(&self, table: &str, chain: &str) -> Result<String, NetfilterError> {
        let is_last = |jump: &Jump| (jump.table, jump.chain, jump.position) == (table, chain, Position::Last);
        // Only `filter` rejects packets, and `nat` has rules for every Service.
        if table == "filter" && self.owner.jumps.iter().any(is_last) {
            return self.iptables(&["-t", table, "-S"]).await;
        }
        Ok(self.rules(table, chain).await?.unwrap_or_default())
    }

    /// Applies an `iptables-restore` input that declares all of our chains, and creates the jumps to them.
    ///
    /// # Errors
    /// [`NetfilterError`]. The state of the rules is then unknown.
    pub async fn restore(&mut self, text: &str) -> Result<(), NetfilterError> {
        self.replace(text).await?;
        self.ensure_jumps().await
    }

    /// Like [`Self::restore`], but does not create the jumps. [`Self::intact`] detects missing ones.
    ///
    /// # Errors
    /// [`NetfilterError`]. The state of the rules is then unknown.
    pub async fn replace(&mut self, text: &str) -> Result<(), NetfilterError> {
        self.marks.clear();
        self.update(text).await
    }

    /// Applies an `iptables-restore` input, atomically for each table. Chains that it does not declare are unchanged.
    /// It fails if the rules were flushed or replaced by a saved copy since the last write, because a new mark would
    /// hide that the other chains are out of date.
    ///
    /// # Errors
    /// [`NetfilterError`]. The state of the rules is then unknown.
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

    /// Creates the missing jumps to our chains, which must exist.
    async fn ensure_jumps(&self) -> Result<(), NetfilterError> {
        let mut known: BTreeMap<(&str, &str), String> = BTreeMap::new();
        for jump in self.owner.jumps {
            let chain = (jump.table, jump.chain);
            let rules = match known.entry(chain) {
                Entry::Occupied(rules) => rules.into_mut(),
                Entry::Vacant(rules) => rules.insert(self.listing(jump.table, jump.chain).await?),
            };
            if jump.is_effective(rules) {
                continue;
            }
            known.remove(&chain);
            // Delete copies in positions where they have no effect.
            while self.has(&jump.arguments("-D", None)).await? {}
            let rules = self.listing(jump.table, jump.chain).await?;
            let number = jump.number(&rules).map(|n| n.to_string());
            let verb = if number.is_some() { "-I" } else { "-A" };
            let args = jump.arguments(verb, number.as_deref());
            self.iptables(&args.iter().map(String::as_str).collect::<Vec<_>>()).await?;
        }
        Ok(())
    }

    /// Returns whether all written rules are still in place. This is almost free while no rule has changed, and runs
    /// iptables a few times otherwise.
    ///
    /// # Errors
    /// [`NetfilterError`]. The state is unknown, which is not a reason to rewrite the rules.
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
            let rules = self.listing(table, chain).await?;
            let mut jumps = self.owner.jumps.iter().filter(|j| (j.table, j.chain) == (table, chain));
            if !jumps.all(|jump| jump.is_effective(&rules)) {
                return Ok(false);
            }
        }
        for (table, chain) in self.owner.non_empty {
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

    /// Lists the chains of a table, including built-in ones.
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

    /// Removes the jumps to our chains, and the chains that `is_ours` selects by table and name. Idempotent.
    ///
    /// # Errors
    /// [`NetfilterError`]
    pub async fn clean_up(
        &mut self,
        tables: &[&str],
        is_ours: impl Fn(&str, &str) -> bool,
    ) -> Result<(), NetfilterError> {
        for jump in self.owner.jumps {
            // Delete every copy of the jump.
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

    const JUMP: Jump = Jump::new("filter", "FORWARD", "OURS", Position::Last)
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
    fn a_jump_is_inserted_before_an_unconditional_reject() {
        let ours = "-A FORWARD -m comment --comment \"our rules\" -j OURS\n";
        let refusal = "-A FORWARD -j REJECT --reject-with icmp-host-prohibited\n";
        let noted = "-A FORWARD -m comment --comment \"no -j OURS here\" -j DROP\n";
        let other = "-P FORWARD ACCEPT\n-A FORWARD -s 192.0.2.0/24 -j DROP\n-A FORWARD -j OURSELVES\n";
        for (rules, is_effective, number) in [
            (other.to_owned(), false, None),
            (format!("{other}{ours}"), true, None),
            (format!("{other}{ours}{refusal}"), true, Some(4)),
            (format!("{other}{refusal}{ours}"), false, Some(3)),
            (format!("{noted}{ours}"), false, Some(1)),
            (format!("{other}{ours}-A OURSELVES -j REJECT\n"), false, Some(2)),
            (format!("{other}{ours}-A OURSELVES -i lo -j RETURN\n-A OURSELVES -j DROP\n"), true, None),
        ] {
            assert_eq!((JUMP.is_effective(&rules), JUMP.number(&rules)), (is_effective, number), "{rules}");
        }
        let first = Jump { position: Position::First, ..JUMP };
        assert!(
            first.is_effective(&format!("{refusal}{ours}")),
            "a jump that was inserted first may stay where it is"
        );
        assert_eq!(first.number(other), Some(1));
        assert_eq!(
            JUMP.arguments("-I", Some("3")).join(" "),
            "-t filter -I FORWARD 3 -m conntrack --ctstate NEW -m comment --comment our rules -j OURS"
        );
    }
}
