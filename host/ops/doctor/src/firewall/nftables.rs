//! Parses the output of `nft --json`, whose format is in libnftables-json(5). Pure.

use super::chains::{
    BaseChain, Condition, Family, Field, Hook, Pattern, Rule, Table, Tool, Verdict, to_number,
};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::{BTreeMap, BTreeSet};

/// Orlop's own tables, which grow with the cluster and drop only what a Service or a NetworkPolicy excludes.
const OWN_TABLES: [&str; 2] = ["orlop-proxy", "orlop-guard"];

/// The output of `nft --json list`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Listing {
    nftables: Vec<Entry>,
}

/// One object. Those of other kinds have none of these fields.
#[derive(Deserialize)]
struct Entry {
    table: Option<TableEntry>,
    chain: Option<ChainEntry>,
    rule: Option<RuleEntry>,
    #[serde(alias = "map")]
    set: Option<SetEntry>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TableEntry {
    family: String,
    name: String,
    flags: Option<Term>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ChainEntry {
    family: String,
    table: String,
    name: String,
    r#type: String,
    hook: String,
    policy: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RuleEntry {
    chain: String,
    expr: Vec<Term>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SetEntry {
    name: String,
    elem: Option<Term>,
}

/// A statement or an expression.
#[derive(Deserialize)]
#[serde(untagged)]
enum Term {
    Number(u64),
    Text(String),
    List(Vec<Self>),
    Known(Box<Form>),
    Unknown(IgnoredAny),
}

/// The statements and expressions that the doctor understands.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Form {
    Match {
        left: Term,
        op: String,
        right: Term,
    },
    Vmap {
        key: Term,
        data: Term,
    },
    Counter(IgnoredAny),
    Log(IgnoredAny),
    Accept(IgnoredAny),
    Queue(IgnoredAny),
    Drop(IgnoredAny),
    Reject(IgnoredAny),
    Return(IgnoredAny),
    Jump {
        target: String,
    },
    Goto {
        target: String,
    },
    Payload {
        protocol: String,
        field: String,
    },
    Meta {
        key: String,
    },
    Ct {
        key: String,
    },
    Fib {
        result: String,
        flags: Term,
    },
    Set(Term),
    /// An element with a comment, a counter or a timeout.
    Elem {
        val: Term,
    },
    Range(Term, Term),
    Prefix {
        addr: String,
        len: Option<u32>,
    },
}

impl Term {
    fn form(&self) -> Option<&Form> {
        if let Self::Known(form) = self { Some(form) } else { None }
    }

    fn text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    /// nft writes a list of one value as that value.
    fn list(&self) -> &[Self] {
        if let Self::List(list) = self { list } else { std::slice::from_ref(self) }
    }
}

impl Listing {
    fn chains(&self) -> impl Iterator<Item = &ChainEntry> {
        self.nftables.iter().filter_map(|entry| entry.chain.as_ref())
    }
}

/// Returns the hook of a chain that filters IP packets, unless iptables owns the chain.
fn hook(chain: &ChainEntry) -> Option<Hook> {
    let is_of_iptables = ["INPUT", "FORWARD", "OUTPUT"].contains(&chain.name.as_str())
        && ["filter", "mangle", "raw", "security"].contains(&chain.table.as_str());
    let is_native = match chain.family.as_str() {
        "inet" => true,
        "ip" | "ip6" => !is_of_iptables,
        _ => false,
    };
    if !is_native || chain.r#type != "filter" || OWN_TABLES.contains(&chain.table.as_str()) {
        return None;
    }

    match chain.hook.as_str() {
        "input" => Some(Hook::Input),
        "forward" => Some(Hook::Forward),
        "output" => Some(Hook::Output),
        _ => None,
    }
}

/// Returns the family and name of each table in `nft list chains` that filters packets.
pub(super) fn filtering_tables(listing: &Listing) -> BTreeSet<(&str, &str)> {
    let filtering = listing.chains().filter(|chain| hook(chain).is_some());
    filtering.map(|chain| (chain.family.as_str(), chain.table.as_str())).collect()
}

/// Parses `nft list table`. Returns `None` for a dormant table.
pub(super) fn parse(listing: &Listing) -> Option<Table> {
    let table = listing.nftables.iter().find_map(|entry| entry.table.as_ref())?;
    if table.flags.iter().flat_map(Term::list).any(|flag| flag.text() == Some("dormant")) {
        return None;
    }

    let base_chain = |chain: &ChainEntry| {
        Some(BaseChain {
            name: chain.name.clone(),
            hook: hook(chain)?,
            drops_by_default: chain.policy == "drop",
        })
    };
    let mut chains: BTreeMap<String, Vec<Rule>> = BTreeMap::new();
    for rule in listing.nftables.iter().filter_map(|entry| entry.rule.as_ref()) {
        chains.entry(rule.chain.clone()).or_default().extend(rules(&rule.expr, listing));
    }

    Some(Table {
        tool: Tool::Nftables(format!("{} {}", table.family, table.name)),
        family: match table.family.as_str() {
            "ip" => Some(Family::V4),
            "ip6" => Some(Family::V6),
            _ => None,
        },
        is_shared_with_orlop: false,
        base_chains: listing.chains().filter_map(base_chain).collect(),
        chains,
    })
}

/// Translates the statements of a rule. A verdict map becomes one rule for each element.
fn rules(statements: &[Term], listing: &Listing) -> Vec<Rule> {
    let mut conditions = Vec::new();
    for statement in statements {
        if let Some(verdict) = verdict(statement) {
            return vec![Rule { conditions, verdict }];
        }

        match statement.form() {
            Some(Form::Match { left, op, right }) => {
                let patterns = elements(right, listing).iter().map(pattern).collect();
                conditions.extend(comparison(left, op, patterns));
            }
            Some(Form::Vmap { key, data }) => {
                let rule = |element: &Term| {
                    let [value, outcome] = element.list() else { return None };
                    let key = comparison(key, "==", vec![pattern(value)]);
                    Some(Rule { conditions: [conditions.clone(), key].concat(), verdict: verdict(outcome)? })
                };
                return elements(data, listing).iter().filter_map(rule).collect();
            }
            Some(Form::Counter(_) | Form::Log(_)) => {}
            _ => conditions.push(Condition::unknown()),
        }
    }
    Vec::new()
}

fn verdict(statement: &Term) -> Option<Verdict> {
    match statement.form()? {
        // The program behind a queue may accept the packet.
        Form::Accept(_) | Form::Queue(_) => Some(Verdict::Accept),
        Form::Drop(_) | Form::Reject(_) => Some(Verdict::Drop),
        Form::Return(_) => Some(Verdict::Return),
        Form::Jump { target } => Some(Verdict::Jump(target.clone())),
        Form::Goto { target } => Some(Verdict::Goto(target.clone())),
        _ => None,
    }
}

/// Returns the elements of a named set or map, of an anonymous one, or of a list.
fn elements<'a>(value: &'a Term, listing: &'a Listing) -> &'a [Term] {
    if let Some(Form::Set(anonymous)) = value.form() {
        return anonymous.list();
    }
    let Some(name) = value.text().and_then(|it| it.strip_prefix('@')) else { return value.list() };

    let named = listing.nftables.iter().filter_map(|entry| entry.set.as_ref()).find(|set| set.name == name);
    named.and_then(|set| set.elem.as_ref()).map_or(&[], Term::list)
}

/// Returns the condition of a match, after the one that its header implies, such as the protocol of `tcp dport`.
fn comparison(left: &Term, operator: &str, patterns: Vec<Pattern>) -> Vec<Condition> {
    let header = if let Some(Form::Payload { protocol, .. }) = left.form() { protocol.as_str() } else { "" };
    let implied = match header {
        "ip" => Some(Condition::named(Field::Family, "ipv4")),
        "ip6" => Some(Condition::named(Field::Family, "ipv6")),
        "tcp" | "udp" | "sctp" | "icmp" | "icmpv6" | "igmp" => {
            Some(Condition::named(Field::Protocol, header))
        }
        _ => None,
    };

    let condition = match (field(left), operator) {
        (Some(field), "==" | "in" | "!=") => Condition { field, patterns, is_negated: operator == "!=" },
        _ => Condition::unknown(),
    };
    implied.into_iter().chain([condition]).collect()
}

fn field(expression: &Term) -> Option<Field> {
    match expression.form()? {
        Form::Meta { key } => match key.as_str() {
            "nfproto" => Some(Field::Family),
            "iif" | "iifname" => Some(Field::InInterface),
            "oif" | "oifname" => Some(Field::OutInterface),
            "pkttype" => Some(Field::PacketType),
            "l4proto" => Some(Field::Protocol),
            _ => None,
        },
        Form::Payload { field, .. } => match field.as_str() {
            "protocol" | "nexthdr" => Some(Field::Protocol),
            "saddr" => Some(Field::Source),
            "daddr" => Some(Field::Destination),
            "sport" => Some(Field::SourcePort),
            "dport" => Some(Field::Port),
            _ => None,
        },
        Form::Ct { key } if key == "state" || key == "status" => Some(Field::Connection),
        Form::Fib { result, flags } if result == "type" => {
            matches!(flags.list(), [only] if only.text() == Some("daddr")).then_some(Field::DestinationType)
        }
        _ => None,
    }
}

fn number(value: &Term) -> Option<u128> {
    match value {
        Term::Number(number) => Some((*number).into()),
        address => Some(to_number(address.text()?.parse().ok()?)),
    }
}

fn pattern(value: &Term) -> Pattern {
    let known = match (number(value), value.form()) {
        (Some(number), _) => Some(Pattern::Range(number..=number)),
        (_, Some(Form::Elem { val })) => Some(pattern(val)),
        (_, Some(Form::Range(first, last))) => {
            number(first).zip(number(last)).map(|(first, last)| Pattern::Range(first..=last))
        }
        (_, Some(Form::Prefix { addr, len })) => Pattern::network(addr, *len),
        _ => value.text().map(|name| Pattern::Name(name.to_owned())),
    };
    known.unwrap_or(Pattern::Unknown)
}
