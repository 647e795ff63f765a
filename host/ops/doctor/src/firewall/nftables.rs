//! Parses the output of `nft --json`, whose format is in libnftables-json(5). Pure.

use super::chains::{
    BaseChain, Condition, Family, Field, Hook, Pattern, Rule, Table, Tool, Verdict, to_number,
};
use orlop_apimachinery::json::{items, pointer::text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Orlop's own tables, which grow with the cluster and drop only what a Service or a NetworkPolicy excludes.
const OWN_TABLES: [&str; 2] = ["orlop-proxy", "orlop-guard"];

/// Returns the objects of one kind, such as `chain`.
fn objects<'a>(listing: &'a Value, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    items(&listing["nftables"]).filter_map(move |object| object.get(kind))
}

/// Returns the hook of a chain that filters IP packets, unless iptables owns the chain.
fn hook(chain: &Value) -> Option<Hook> {
    let is_of_iptables = ["INPUT", "FORWARD", "OUTPUT"].contains(&text(chain, "/name"))
        && ["filter", "mangle", "raw", "security"].contains(&text(chain, "/table"));
    let is_native = match text(chain, "/family") {
        "inet" => true,
        "ip" | "ip6" => !is_of_iptables,
        _ => false,
    };
    if !is_native || chain["type"] != "filter" || OWN_TABLES.contains(&text(chain, "/table")) {
        return None;
    }

    match text(chain, "/hook") {
        "input" => Some(Hook::Input),
        "forward" => Some(Hook::Forward),
        "output" => Some(Hook::Output),
        _ => None,
    }
}

/// Returns the family and name of each table in `nft list chains` that filters packets.
pub(super) fn filtering_tables(chains: &Value) -> BTreeSet<(&str, &str)> {
    let filtering = objects(chains, "chain").filter(|chain| hook(chain).is_some());
    filtering.map(|chain| (text(chain, "/family"), text(chain, "/table"))).collect()
}

/// Parses `nft list table`. Returns `None` for a dormant table.
pub(super) fn parse(listing: &Value) -> Option<Table> {
    let table = objects(listing, "table").next()?;
    if list(&table["flags"]).iter().any(|flag| flag == "dormant") {
        return None;
    }

    let base_chain = |chain: &Value| {
        let name = text(chain, "/name").to_owned();
        Some(BaseChain { name, hook: hook(chain)?, drops_by_default: chain["policy"] == "drop" })
    };
    let mut chains: BTreeMap<String, Vec<Rule>> = BTreeMap::new();
    for rule in objects(listing, "rule") {
        chains.entry(text(rule, "/chain").to_owned()).or_default().extend(rules(&rule["expr"], listing));
    }

    Some(Table {
        tool: Tool::Nftables(format!("{} {}", text(table, "/family"), text(table, "/name"))),
        family: match text(table, "/family") {
            "ip" => Some(Family::V4),
            "ip6" => Some(Family::V6),
            _ => None,
        },
        is_shared_with_orlop: false,
        base_chains: objects(listing, "chain").filter_map(base_chain).collect(),
        chains,
    })
}

/// nft writes a list of one value as that value.
fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Translates the statements of a rule. A verdict map becomes one rule for each element.
fn rules(statements: &Value, listing: &Value) -> Vec<Rule> {
    let mut conditions = Vec::new();
    for statement in items(statements) {
        if let Some(verdict) = verdict(statement) {
            return vec![Rule { conditions, verdict }];
        }

        match statement.as_object().and_then(|it| it.iter().next()).map(|(kind, body)| (&**kind, body)) {
            Some(("match", body)) => {
                let patterns = elements(&body["right"], listing).iter().map(pattern).collect();
                conditions.extend(comparison(&body["left"], text(body, "/op"), patterns));
            }
            Some(("vmap", body)) => {
                let rule = |element: &Value| {
                    let key = comparison(&body["key"], "==", vec![pattern(&element[0])]);
                    Some(Rule {
                        conditions: [conditions.clone(), key].concat(),
                        verdict: verdict(&element[1])?,
                    })
                };
                return elements(&body["data"], listing).iter().filter_map(rule).collect();
            }
            Some(("counter" | "log", _)) => {}
            _ => conditions.push(Condition::unknown()),
        }
    }
    Vec::new()
}

fn verdict(statement: &Value) -> Option<Verdict> {
    let (kind, body) = statement.as_object()?.iter().next()?;
    match kind.as_str() {
        // The program behind a queue may accept the packet.
        "accept" | "queue" => Some(Verdict::Accept),
        "drop" | "reject" => Some(Verdict::Drop),
        "return" => Some(Verdict::Return),
        "jump" => Some(Verdict::Jump(text(body, "/target").to_owned())),
        "goto" => Some(Verdict::Goto(text(body, "/target").to_owned())),
        _ => None,
    }
}

/// Returns the elements of a named set or map, of an anonymous one, or of a list.
fn elements<'a>(value: &'a Value, listing: &'a Value) -> &'a [Value] {
    let Some(name) = value.as_str().and_then(|it| it.strip_prefix('@')) else {
        return list(value.get("set").unwrap_or(value));
    };

    let named = objects(listing, "set").chain(objects(listing, "map")).find(|set| set["name"] == name);
    named.and_then(|set| set.get("elem")).map_or(&[], list)
}

/// Returns the condition of a match, after the one that its header implies, such as the protocol of `tcp dport`.
fn comparison(left: &Value, operator: &str, patterns: Vec<Pattern>) -> Vec<Condition> {
    let implied = match text(left, "/payload/protocol") {
        "ip" => Some(Condition::named(Field::Family, "ipv4")),
        "ip6" => Some(Condition::named(Field::Family, "ipv6")),
        protocol @ ("tcp" | "udp" | "sctp" | "icmp" | "icmpv6" | "igmp") => {
            Some(Condition::named(Field::Protocol, protocol))
        }
        _ => None,
    };

    let condition = match (field(left), operator) {
        (Some(field), "==" | "in" | "!=") => Condition { field, patterns, is_negated: operator == "!=" },
        _ => Condition::unknown(),
    };
    implied.into_iter().chain([condition]).collect()
}

fn field(expression: &Value) -> Option<Field> {
    let (kind, body) = expression.as_object()?.iter().next()?;
    let key = ["key", "field", "result"].iter().find_map(|name| body[name].as_str())?;

    match (kind.as_str(), key) {
        ("meta", "nfproto") => Some(Field::Family),
        ("meta", "iif" | "iifname") => Some(Field::InInterface),
        ("meta", "oif" | "oifname") => Some(Field::OutInterface),
        ("meta", "pkttype") => Some(Field::PacketType),
        ("meta", "l4proto") | ("payload", "protocol" | "nexthdr") => Some(Field::Protocol),
        ("payload", "saddr") => Some(Field::Source),
        ("payload", "daddr") => Some(Field::Destination),
        ("payload", "sport") => Some(Field::SourcePort),
        ("payload", "dport") => Some(Field::Port),
        ("ct", "state" | "status") => Some(Field::Connection),
        ("fib", "type") if list(&body["flags"]) == ["daddr"] => Some(Field::DestinationType),
        _ => None,
    }
}

fn number(value: &Value) -> Option<u128> {
    value.as_u64().map(u128::from).or_else(|| Some(to_number(value.as_str()?.parse().ok()?)))
}

fn pattern(element: &Value) -> Pattern {
    // An element with a comment, a counter or a timeout is wrapped.
    let value = element.pointer("/elem/val").unwrap_or(element);

    let known = if let Some(number) = number(value) {
        Some(Pattern::Range(number..=number))
    } else if let Some(range) = value.get("range") {
        number(&range[0]).zip(number(&range[1])).map(|(first, last)| Pattern::Range(first..=last))
    } else if let Some(prefix) = value.get("prefix") {
        Pattern::network(text(prefix, "/addr"), prefix["len"].as_u64().and_then(|it| it.try_into().ok()))
    } else {
        value.as_str().map(|name| Pattern::Name(name.to_owned()))
    };
    known.unwrap_or(Pattern::Unknown)
}
