//! Adds headings and examples to the derived command line.
//!
//! The flags of a node come from many structs, whose order is not the order in which a reader looks for them. The
//! headings are therefore assigned here, in one table.

mod examples;
mod leading_flags;
#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;

use super::Args;
use super::config::{self, ConfigError};
use clap::{Command, CommandFactory, FromArgMatches};
use orlop_roles::flags::path::require_local;

/// Headings in display order, each with its flags. A name that ends in `*` is a prefix. The first match wins.
type Headings = &'static [(&'static str, &'static [&'static str])];

/// The commands of `orlop --help`, by what a person wants to do.
const COMMAND_GROUPS: Headings = &[
    ("Start a cluster", &["dev", "server", "agent", "cluster", "attach", "check"]),
    ("Connect to a cluster", &["kubeconfig", "login", "dashboard"]),
    ("Run and explain workloads", &["queue", "why"]),
    ("Change how the cluster decides", &["plugin", "simulate"]),
    (
        "Maintain a cluster",
        &["doctor", "upgrade", "backup", "volume", "token", "master", "certs", "store", "supervisor"],
    ),
    ("Maintain this node", &["image", "stop", "rejoin", "reset"]),
    ("Other commands", &["version", "completion"]),
];

/// The headings of `orlop server` and `orlop agent`.
const NODE_HEADINGS: Headings = &[
    (
        "Node",
        &[
            "config",
            "data-dir",
            "dry-run",
            "node-*",
            "dedicated",
            "kubelet-port",
            "kubelet-dir",
            "local-path-dir",
            "disable",
        ],
    ),
    ("Joining a cluster", &["server", "join", "token", "existing-cluster"]),
    (
        "API server",
        &["listen", "tls-san", "cluster-manifests", "max-events", "kubelet-certificate-authority"],
    ),
    ("High availability", &["virtual-ip", "peer-port", "leader-elect-*"]),
    (
        "Networking",
        &[
            "pod-cidr",
            "cluster-cidr",
            "service-cidr",
            "network",
            "pod-mtu",
            "behind-nat",
            "proxy-mode",
            "nodeport-addresses",
            "cni*",
        ],
    ),
    ("DNS", &["cluster-dns", "cluster-domain", "resolv-conf"]),
    ("Datastore", &["store-*", "encryption-provider-config", "etcd-*"]),
    ("Backups", &["backup-*"]),
    ("Plugins and policies", &["policies", "plugin-cache", "history-size"]),
    ("Authentication", &["token-auth-file", "authentication-*", "oidc-*", "requestheader-*"]),
    ("Authorization", &["authorization-*"]),
    ("Audit logging", &["audit-*"]),
    (
        "Container runtime",
        &["runtime*", "cdi-spec-dirs", "registry-mirror", "insecure-registry", "allowed-unsafe-sysctls"],
    ),
    ("Static pods", &["manifest*"]),
    ("Container logs and images", &["container-log-*", "image-gc-*", "minimum-image-ttl-duration"]),
    (
        "Resources",
        &[
            "max-pods",
            "pod-max-pids",
            "system-reserved",
            "cpu-manager-policy",
            "memory-manager-policy",
            "topology-manager-*",
            "reserved-*",
        ],
    ),
    ("Eviction and shutdown", &["eviction-*", "shutdown-*"]),
    ("Logging and tracing", &["log", "tracing-*"]),
];

const SUPERVISOR_HEADINGS: Headings = &[
    ("Joining a cluster", &["server", "token"]),
    ("Serving", &["listen", "host", "tls-*"]),
    ("OpenID Connect", &["oidc-*"]),
    ("Backups", &["backup-*"]),
];

/// Returns the complete command line definition.
pub(crate) fn command() -> Command {
    decorate(Args::command(), "")
}

/// Parses the arguments of the process and the configuration file. On an error in the arguments or `--help`, prints
/// the text and exits.
///
/// # Errors
/// Fails if the configuration file is unreadable or invalid.
pub(crate) fn parse() -> Result<Args, ConfigError> {
    let mut command = command();
    let line = leading_flags::move_to_subcommand(&command, crate::secret_args::original());
    let line = crate::queue::separate_arguments(&command, line).unwrap_or_else(|error| error.exit());
    let line = config::complete(&mut command, line)?;

    let matches = command.try_get_matches_from_mut(line).unwrap_or_else(|error| error.exit());
    Ok(Args::from_arg_matches(&matches).unwrap_or_else(|error| error.format(&mut command).exit()))
}

/// `path` is the command's name without `orlop`, such as `token create`.
fn decorate(mut command: Command, path: &str) -> Command {
    command = match path {
        "" => with_command_groups(command),
        "server" | "agent" => with_headings(command.mut_args(require_local), NODE_HEADINGS),
        "supervisor" => with_headings(command.mut_args(require_local), SUPERVISOR_HEADINGS),
        "dev" => command.mut_args(require_local),
        _ => command,
    };
    if let Some(examples) = examples::of(path) {
        let note = command.get_after_help().map(|note| format!("{note}\n\n")).unwrap_or_default();
        let lines: Vec<_> = examples.lines().map(|line| format!("  {line}").trim_end().to_owned()).collect();
        command = command.after_help(format!("{note}Examples:\n{}", lines.join("\n")));
    }
    command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        decorate(subcommand, path.trim_start())
    })
}

/// clap has only one heading for all subcommands.
fn with_command_groups(root: Command) -> Command {
    let heading = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();

    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in COMMAND_GROUPS {
        template += &format!("\n{heading}{title}:{heading:#}\n");
        for name in *names {
            let about = root.find_subcommand(name).and_then(Command::get_about).cloned().unwrap_or_default();
            template += &format!("  {literal}{name:12}{literal:#}{about}\n");
        }
    }
    root.help_template(format!("{template}\n{heading}Options:{heading:#}\n{{options}}{{after-help}}"))
}

fn with_headings(mut command: Command, headings: Headings) -> Command {
    for (heading, patterns) in headings {
        let matches = |flag: &str| {
            patterns
                .iter()
                .any(|pattern| pattern.strip_suffix('*').map_or(flag == *pattern, |it| flag.starts_with(it)))
        };
        let flags = command.get_arguments().filter(|arg| arg.get_help_heading().is_none());
        let ids: Vec<_> =
            flags.filter(|arg| arg.get_long().is_some_and(matches)).map(|arg| arg.get_id().clone()).collect();
        // clap orders headings by their first flag, and `mut_arg` moves a flag to the end.
        for id in ids {
            command = command.mut_arg(id, |arg| arg.help_heading(*heading));
        }
    }
    command
}
