//! Filter rules in a form that iptables and nftables share, and the way of a packet through them. Pure.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::ops::RangeInclusive;

/// The source port of every sample packet.
const EPHEMERAL_PORT: u128 = 49152;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Family {
    V4,
    V6,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hook {
    Input,
    Forward,
    Output,
}

/// A sample packet. `None` stands for a value that is unknown.
#[derive(Clone, Debug)]
pub(super) struct Packet {
    pub(super) hook: Hook,
    pub(super) family: Family,
    pub(super) in_interface: Option<String>,
    pub(super) out_interface: Option<String>,
    pub(super) source: Option<IpAddr>,
    pub(super) destination: Option<IpAddr>,
    pub(super) protocol: &'static str,
    pub(super) port: u16,
    /// The conntrack state and status, in nftables' words.
    pub(super) connection: &'static [&'static str],
}

/// The program that manages a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Tool {
    /// A command such as `ip6tables-legacy`, for its table `filter`.
    Iptables(String),
    /// A table such as `inet filter`.
    Nftables(String),
}

#[derive(Debug)]
pub(super) struct Table {
    pub(super) tool: Tool,
    /// `None` for both families.
    pub(super) family: Option<Family>,
    /// Whether Orlop writes its own rules to this table.
    pub(super) is_shared_with_orlop: bool,
    pub(super) base_chains: Vec<BaseChain>,
    pub(super) chains: BTreeMap<String, Vec<Rule>>,
}

#[derive(Debug)]
pub(super) struct BaseChain {
    pub(super) name: String,
    pub(super) hook: Hook,
    pub(super) drops_by_default: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Rule {
    pub(super) conditions: Vec<Condition>,
    pub(super) verdict: Verdict,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Accept,
    /// Also a rejection.
    Drop,
    Return,
    /// A target that is no chain, such as `LOG`, acts as an empty one.
    Jump(String),
    Goto(String),
}

/// Holds if the field matches any pattern, or none if it is negated.
#[derive(Clone, Debug)]
pub(super) struct Condition {
    pub(super) field: Field,
    pub(super) patterns: Vec<Pattern>,
    pub(super) is_negated: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Family,
    InInterface,
    OutInterface,
    Source,
    Destination,
    DestinationType,
    PacketType,
    Protocol,
    SourcePort,
    Port,
    Connection,
}

#[derive(Clone, Debug)]
pub(super) enum Pattern {
    /// A final `*` matches any suffix.
    Name(String),
    /// Ports, or addresses in their IPv6 form.
    Range(RangeInclusive<u128>),
    Unknown,
}

/// How the possible paths of a packet through a chain end, other than in a drop.
#[derive(Default)]
struct Exits {
    accepts: bool,
    returns: bool,
}

pub(super) fn to_number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

pub(super) fn to_address(number: u128) -> IpAddr {
    Ipv6Addr::from_bits(number).to_canonical()
}

impl Pattern {
    pub(super) fn network(address: &str, length: Option<u32>) -> Option<Self> {
        let address: IpAddr = address.parse().ok()?;
        let width: u32 = if address.is_ipv4() { 32 } else { 128 };
        let host_bits = width.checked_sub(length.unwrap_or(width))?;

        let hosts = u128::MAX.checked_shr(128 - host_bits).unwrap_or(0);
        let number = to_number(address);
        Some(Self::Range(number & !hosts..=number | hosts))
    }

    fn matches_name(&self, value: &str) -> Option<bool> {
        let Self::Name(name) = self else { return None };
        Some(name.strip_suffix('*').map_or(name == value, |prefix| value.starts_with(prefix)))
    }

    fn matches_number(&self, value: u128) -> Option<bool> {
        let Self::Range(range) = self else { return None };
        Some(range.contains(&value))
    }

    fn matches(&self, field: Field, packet: &Packet) -> Option<bool> {
        let is_input = packet.hook == Hook::Input;
        match field {
            Field::Family => self.matches_name(if packet.family == Family::V4 { "ipv4" } else { "ipv6" }),
            Field::InInterface if packet.hook == Hook::Output => Some(false),
            Field::InInterface => self.matches_name(packet.in_interface.as_deref()?),
            Field::OutInterface if is_input => Some(false),
            Field::OutInterface => self.matches_name(packet.out_interface.as_deref()?),
            Field::Source => self.matches_number(to_number(packet.source?)),
            Field::Destination => self.matches_number(to_number(packet.destination?)),
            Field::DestinationType => self.matches_name(if is_input { "local" } else { "unicast" }),
            Field::PacketType => any(["host", "unicast"].iter().map(|name| self.matches_name(name))),
            Field::Protocol => self.matches_name(packet.protocol),
            Field::SourcePort => self.matches_number(EPHEMERAL_PORT),
            Field::Port => self.matches_number(packet.port.into()),
            Field::Connection => any(packet.connection.iter().map(|name| self.matches_name(name))),
        }
    }
}

/// The disjunction of answers, where `None` is unknown.
fn any(answers: impl Iterator<Item = Option<bool>>) -> Option<bool> {
    let mut result = Some(false);
    for answer in answers {
        match answer {
            Some(true) => return answer,
            Some(false) => {}
            None => result = None,
        }
    }
    result
}

impl Condition {
    pub(super) fn named(field: Field, name: &str) -> Self {
        Self { field, patterns: vec![Pattern::Name(name.to_owned())], is_negated: false }
    }

    /// A match that is not understood, or that depends on more than the packet, such as a rate limit.
    pub(super) fn unknown() -> Self {
        Self { field: Field::Family, patterns: vec![Pattern::Unknown], is_negated: false }
    }

    fn fails(&self, packet: &Packet) -> Option<bool> {
        let matches = any(self.patterns.iter().map(|pattern| pattern.matches(self.field, packet)))?;
        Some(matches == self.is_negated)
    }
}

impl Rule {
    /// Returns the first value that the rule requires of a field.
    pub(super) fn required(&self, field: Field) -> Option<&Pattern> {
        self.conditions.iter().find(|it| it.field == field && !it.is_negated)?.patterns.first()
    }
}

impl Table {
    pub(super) fn rules(&self, chain: &str) -> &[Rule] {
        self.chains.get(chain).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the packet is certain to be dropped in this base chain.
    pub(super) fn drops(&self, base: &BaseChain, packet: &Packet) -> bool {
        if base.hook != packet.hook || self.family.is_some_and(|family| family != packet.family) {
            return false;
        }

        let exits = self.walk(&base.name, packet);
        !exits.accepts && (base.drops_by_default || !exits.returns)
    }

    /// The recursion ends, because the kernel rejects loops between chains.
    fn walk(&self, chain: &str, packet: &Packet) -> Exits {
        let mut exits = Exits::default();
        for rule in self.rules(chain) {
            let is_skipped = any(rule.conditions.iter().map(|condition| condition.fails(packet)));
            if is_skipped == Some(true) {
                continue;
            }

            let mut goes_on = is_skipped.is_none();
            match &rule.verdict {
                Verdict::Accept => exits.accepts = true,
                Verdict::Drop => {}
                Verdict::Return => exits.returns = true,
                Verdict::Jump(target) => {
                    let inner = self.walk(target, packet);
                    exits.accepts |= inner.accepts;
                    goes_on |= inner.returns;
                }
                Verdict::Goto(target) => {
                    let inner = self.walk(target, packet);
                    exits.accepts |= inner.accepts;
                    exits.returns |= inner.returns;
                }
            }
            if !goes_on {
                return exits;
            }
        }
        Exits { returns: true, ..exits }
    }
}
