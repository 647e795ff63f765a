//! Parses the output of `iptables-save -t filter`. Pure.

use super::chains::{BaseChain, Condition, Family, Field, Hook, Pattern, Rule, Table, Tool, Verdict};
use std::collections::BTreeMap;

pub(super) fn parse(program: &str, family: Family, saved: &str) -> Table {
    let mut base_chains = Vec::new();
    let mut chains: BTreeMap<String, Vec<Rule>> = BTreeMap::new();

    for line in saved.lines() {
        let mut base = |name: &str, hook, policy| {
            base_chains.push(BaseChain { name: name.to_owned(), hook, drops_by_default: policy == "DROP" });
        };
        match words(line).as_slice() {
            [":INPUT", policy, ..] => base("INPUT", Hook::Input, *policy),
            [":FORWARD", policy, ..] => base("FORWARD", Hook::Forward, *policy),
            [":OUTPUT", policy, ..] => base("OUTPUT", Hook::Output, *policy),
            [declaration, "-", ..] => {
                chains.entry(declaration.trim_start_matches(':').to_owned()).or_default();
            }
            ["-A", chain, arguments @ ..] => {
                chains.entry((*chain).to_owned()).or_default().extend(rule(arguments))
            }
            _ => {}
        }
    }

    let tool = Tool::Iptables(program.to_owned());
    Table { tool, family: Some(family), is_shared_with_orlop: false, base_chains, chains }
}

/// Splits a line at the spaces outside of quotes. A word keeps its quotes, so a comment never looks like an option.
fn words(line: &str) -> Vec<&str> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let is_separator = |letter| {
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        letter == ' ' && !is_quoted
    };
    line.split(is_separator).filter(|word| !word.is_empty()).collect()
}

/// Returns `None` for a rule without a target.
fn rule(arguments: &[&str]) -> Option<Rule> {
    let mut conditions = Vec::new();
    let mut is_negated = false;
    let mut arguments = arguments.iter().copied().peekable();

    while let Some(option) = arguments.next() {
        if option == "!" {
            is_negated = true;
            continue;
        }

        let value = arguments.next_if(|word| option == "--comment" || !word.starts_with(['-', '!']));
        match (option, value) {
            ("-j", Some(target)) => return Some(Rule { conditions, verdict: verdict(target) }),
            ("-g", Some(chain)) => {
                return Some(Rule { conditions, verdict: Verdict::Goto(chain.to_owned()) });
            }
            ("-m" | "--comment", _) => {}
            _ => conditions.push(
                value
                    .and_then(|value| condition(option, value, is_negated))
                    .unwrap_or_else(Condition::unknown),
            ),
        }
        is_negated = false;
    }
    None
}

fn verdict(target: &str) -> Verdict {
    match target {
        // The program behind a queue may accept the packet.
        "ACCEPT" | "QUEUE" | "NFQUEUE" => Verdict::Accept,
        "DROP" | "REJECT" => Verdict::Drop,
        "RETURN" => Verdict::Return,
        chain => Verdict::Jump(chain.to_owned()),
    }
}

fn condition(option: &str, value: &str, is_negated: bool) -> Option<Condition> {
    let field = match option {
        "-i" => Field::InInterface,
        "-o" => Field::OutInterface,
        "-s" => Field::Source,
        "-d" => Field::Destination,
        "-p" => Field::Protocol,
        "--sport" | "--sports" => Field::SourcePort,
        "--dport" | "--dports" => Field::Port,
        "--ctstate" | "--state" => Field::Connection,
        "--dst-type" => Field::DestinationType,
        "--pkt-type" => Field::PacketType,
        _ => return None,
    };

    let patterns = value.split(',').map(|value| pattern(field, value)).collect::<Option<_>>()?;
    Some(Condition { field, patterns, is_negated })
}

fn pattern(field: Field, value: &str) -> Option<Pattern> {
    match field {
        Field::Source | Field::Destination => {
            let (address, length) = value.split_once('/')?;
            Pattern::network(address, Some(length.parse().ok()?))
        }
        Field::SourcePort | Field::Port => {
            let (first, last) = value.split_once(':').unwrap_or((value, value));
            Some(Pattern::Range(first.parse().ok()?..=last.parse().ok()?))
        }
        Field::InInterface | Field::OutInterface => Some(Pattern::Name(
            value.strip_suffix('+').map_or_else(|| value.to_owned(), |it| format!("{it}*")),
        )),
        _ => Some(Pattern::Name(value.to_ascii_lowercase())),
    }
}
