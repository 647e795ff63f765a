//! An nftables table that closes addresses while the iptables rules that should filter their traffic are missing.
//!
//! Any tool can flush iptables rules. A table with the flag `owner` can be changed only through the netlink socket that
//! created it, and `nft flush ruleset` skips it. The iptables rules mark each packet that they admit, and this table
//! drops a new connection of a guarded address that lacks the mark.
//!
//! The kernel deletes the table when the socket closes, so it never outlives the process that writes the matching rules.
//! It is written over netlink, because `nft` need not be installed, and would own the table itself.

mod expression;

use crate::Family;
use crate::netlink::{Change, NESTED, Socket, put};
use expression::{Rule, Verdict, put_name, put_number};
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

const TABLE: &str = "orlop-guard";
/// The chain that both hooks lead to.
const CHECK: &str = "check";

/// Directly after the iptables table `mangle`.
const PRIORITY: i32 = -149;
const NF_INET_FORWARD: u32 = 2;
const NF_INET_POST_ROUTING: u32 = 4;

const NFT_MSG_NEWTABLE: u16 = 0;
const NFT_MSG_NEWCHAIN: u16 = 3;
const NFT_MSG_NEWRULE: u16 = 6;
const NFT_MSG_DELRULE: u16 = 8;
const NLM_F_CREATE: u16 = 0x400;
const NLM_F_APPEND: u16 = 0x800;

/// The attribute with the table's name, in the messages of tables, chains and rules.
const NFTA_TABLE: u16 = 1;
const NFTA_TABLE_FLAGS: u16 = 2;
const NFT_TABLE_F_OWNER: u32 = 2;
const NFTA_CHAIN_NAME: u16 = 3;
const NFTA_CHAIN_HOOK: u16 = 4;
const NFTA_HOOK_HOOKNUM: u16 = 1;
const NFTA_HOOK_PRIORITY: u16 = 2;
const NFTA_RULE_CHAIN: u16 = 2;
const NFTA_RULE_EXPRESSIONS: u16 = 4;

/// The table could not be written. Retryable, unless the kernel is too old.
#[derive(Debug, thiserror::Error)]
#[error("cannot write the nftables table {TABLE}, which needs Linux 5.13 or later with nf_tables")]
pub struct GuardError(#[source] io::Error);

/// The traffic that needs the approval of the iptables rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guarded {
    /// The addresses that cannot open a connection without it.
    pub sources: BTreeSet<IpAddr>,
    /// The addresses that cannot receive a connection without it.
    pub destinations: BTreeSet<IpAddr>,
}

/// The table of one IP family. It exists from the first [`Guard::set`] until this value is dropped.
pub struct Guard {
    family: Family,
    admitted_mark: u32,
    local_mark: u32,
    /// The socket that owns the table, and what the table guards.
    table: Option<(Socket, Guarded)>,
}

impl Guard {
    /// Creates a guard for forwarded packets, and for packets of this host that have the bits of `local_mark`. The
    /// iptables table `mangle` must set the bits of `admitted_mark` on those that may pass. The guard clears them.
    #[must_use]
    pub const fn new(family: Family, admitted_mark: u32, local_mark: u32) -> Self {
        Self { family, admitted_mark, local_mark, table: None }
    }

    /// Replaces the guarded addresses atomically. It belongs to the network namespace of the thread that first calls it.
    ///
    /// # Errors
    /// [`GuardError`]. The table is then gone.
    pub async fn set(&mut self, guarded: &Guarded) -> Result<(), GuardError> {
        if self.table.as_ref().is_some_and(|(_, written)| written == guarded) {
            return Ok(());
        }

        let socket = self.table.take().map(|(socket, _)| socket);
        let mut changes = if socket.is_some() { vec![flush(CHECK)] } else { self.skeleton() };
        changes.extend(self.checks(guarded).map(|rule| append(CHECK, &rule)));

        let family = self.family.number();
        let commit = move || {
            let socket = socket.map_or_else(Socket::open, Ok)?;
            socket.commit(family, &changes).map(|()| socket)
        };
        let socket = tokio::task::spawn_blocking(commit).await.map_err(io::Error::other).flatten();
        self.table = Some((socket.map_err(GuardError)?, guarded.clone()));
        Ok(())
    }

    /// Whether the table is in the kernel.
    #[must_use]
    pub const fn exists(&self) -> bool {
        self.table.is_some()
    }

    /// Returns the table with its chains, and the rules that lead to [`CHECK`].
    fn skeleton(&self) -> Vec<Change> {
        let mut table = in_table();
        put_number(&mut table, NFTA_TABLE_FLAGS, NFT_TABLE_F_OWNER);

        vec![
            Change { message: NFT_MSG_NEWTABLE, flags: NLM_F_CREATE, attributes: table },
            chain(CHECK, None),
            chain("forwarded", Some(NF_INET_FORWARD)),
            chain("local", Some(NF_INET_POST_ROUTING)),
            append("forwarded", &Rule::default().then(Verdict::Jump(CHECK))),
            append("local", &Rule::default().has_mark(self.local_mark).then(Verdict::Jump(CHECK))),
        ]
    }

    /// Returns the rules of [`CHECK`]. While the iptables rules exist, no packet gets past the first two.
    fn checks<'a>(&self, guarded: &'a Guarded) -> impl Iterator<Item = Rule> + use<'a> {
        let admitted = Rule::default().has_mark(self.admitted_mark).clear_mark(self.admitted_mark);
        let accepted = [admitted, Rule::default().established()].map(|rule| rule.then(Verdict::Accept));

        let sources = guarded.sources.iter().map(|address| Rule::default().source(*address));
        let destinations = guarded.destinations.iter().map(|address| Rule::default().destination(*address));
        // On a bridge, a guarded host has a link-local address too.
        let link_local = (self.family == Family::V6).then(|| Rule::default().link_local());

        let dropped = sources.chain(destinations).chain(link_local.into_iter().flatten());
        accepted.into_iter().chain(dropped.map(|rule| rule.then(Verdict::Drop)))
    }
}

fn in_table() -> Vec<u8> {
    let mut attributes = Vec::new();
    put_name(&mut attributes, NFTA_TABLE, TABLE);
    attributes
}

fn chain(name: &str, hook: Option<u32>) -> Change {
    let mut attributes = in_table();
    put_name(&mut attributes, NFTA_CHAIN_NAME, name);

    if let Some(hook) = hook {
        let mut position = Vec::new();
        put_number(&mut position, NFTA_HOOK_HOOKNUM, hook);
        put_number(&mut position, NFTA_HOOK_PRIORITY, PRIORITY.cast_unsigned());
        put(&mut attributes, NFTA_CHAIN_HOOK | NESTED, &position);
    }
    Change { message: NFT_MSG_NEWCHAIN, flags: NLM_F_CREATE, attributes }
}

fn flush(chain: &str) -> Change {
    let mut attributes = in_table();
    put_name(&mut attributes, NFTA_RULE_CHAIN, chain);
    Change { message: NFT_MSG_DELRULE, flags: 0, attributes }
}

fn append(chain: &str, rule: &Rule) -> Change {
    let mut attributes = in_table();
    put_name(&mut attributes, NFTA_RULE_CHAIN, chain);
    put(&mut attributes, NFTA_RULE_EXPRESSIONS | NESTED, rule.expressions());
    Change { message: NFT_MSG_NEWRULE, flags: NLM_F_CREATE | NLM_F_APPEND, attributes }
}
