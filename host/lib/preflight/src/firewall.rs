//! Finds nftables chains that drop pod traffic. Orlop accepts it in the chains of iptables, but a packet must pass every
//! chain of a hook, so only the administrator can allow it in another table.

use std::process::Command;

/// The input and forward chains, as `FAMILY TABLE CHAIN`, that drop by default and whose table never names `interface`.
/// Empty without `nft` or the permission to run it.
pub(crate) fn chains_that_drop(interface: &str) -> Vec<String> {
    let listed = crate::which("nft")
        .and_then(|nft| Command::new(nft).args(["--terse", "list", "ruleset"]).output().ok());
    listed.map(|out| in_ruleset(&String::from_utf8_lossy(&out.stdout), interface)).unwrap_or_default()
}

fn in_ruleset(ruleset: &str, interface: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (table, body) in blocks(ruleset, "", "table") {
        if names(body, interface) || ["arp ", "ip6 "].iter().any(|family| table.starts_with(family)) {
            continue;
        }
        for (chain, rules) in blocks(body, "\t", "chain") {
            let is_iptables = table == "ip filter" && ["INPUT", "FORWARD"].contains(&chain);
            let is_hooked = rules.contains(" hook forward ") || rules.contains(" hook input ");
            let last = rules.lines().last().unwrap_or_default().trim();
            let verdict = last
                .split_whitespace()
                .find(|word| !["counter", "packets", "bytes"].contains(word) && word.parse::<u64>().is_err());
            let drops = rules.contains("policy drop;") || matches!(verdict, Some("drop" | "reject"));
            if is_hooked && drops && !is_iptables {
                found.push(format!("{table} {chain}"));
            }
        }
    }
    found
}

/// The name and the body of each `KEYWORD NAME { … }` with this indentation.
fn blocks<'a>(text: &'a str, indent: &str, keyword: &str) -> Vec<(&'a str, &'a str)> {
    let (start, end) = (format!("{indent}{keyword} "), format!("\n{indent}}}"));
    let block = |part: &'a str| {
        let head = part.lines().find(|line| line.starts_with(&start))?;
        Some((head.strip_prefix(&start)?.split(" {").next()?, part.split_once(head)?.1))
    };
    text.split(&end).filter_map(block).collect()
}

/// Returns whether the text contains the quoted interface name or a wildcard that matches it.
fn names(text: &str, interface: &str) -> bool {
    let matches = |name: &str| {
        name == interface || name.strip_suffix('*').is_some_and(|prefix| interface.starts_with(prefix))
    };
    text.split('"').skip(1).step_by(2).any(matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(table: &str, chain: &str, hook: &str, policy: &str, rule: &str) -> String {
        format!(
            "# Warning: table x is managed\ntable {table} {{ # a note\n\tflags owner\n\tset s {{\n\t\ttype ipv4_addr\n\t}}\n\n\tchain {chain} {{\n\
             \t\ttype filter hook {hook} priority filter; policy {policy};\n\t\t{rule}\n\t}}\n}}\n"
        )
    }

    #[test]
    fn finds_the_chains_that_orlop_cannot_open() {
        let ruleset = [
            table("inet default", "forward", "forward", "accept", "tcp dport 23 drop"),
            table("inet strict", "forward", "forward", "drop", "iifname \"docker0\" accept"),
            table("ip filter", "FORWARD", "forward", "drop", "counter"),
            table(
                "inet zones",
                "in",
                "input",
                "accept",
                "counter packets 1 bytes 60 reject with icmpx no-route",
            ),
            table("inet open", "forward", "forward", "drop", "iifname \"orlop0\" accept"),
            table("inet wildcard", "input", "input", "drop", "iifname \"orlop*\" accept"),
            table("inet egress", "output", "output", "drop", "accept"),
        ];
        assert_eq!(in_ruleset(&ruleset.concat(), "orlop0"), ["inet strict forward", "inet zones in"]);
        assert!(in_ruleset("", "orlop0").is_empty());
    }
}
