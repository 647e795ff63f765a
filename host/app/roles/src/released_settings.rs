//! Settings that 0.2.0 ran with, and that are errors now.
//!
//! A package upgrade restarts the node, so one that has run before starts with a warning and a safe value. A new node and
//! a dry run still fail.

use crate::flags::{NodeArgs, ServerArgs};
use crate::{log, validation};
use clap::Arg;
use orlop_client::LeaderConfig;

/// The flags with a text value that 0.2.0 did not check. It checked no path either.
const UNCHECKED: [&str; 3] = ["backup-to", "insecure-registry", "resolv-conf"];

/// Removes the check of a flag's value, if 0.2.0 had none.
pub fn accept_any_text(arg: Arg) -> Arg {
    if arg.get_long().is_some_and(|name| UNCHECKED.contains(&name)) {
        arg.value_parser(clap::value_parser!(String))
    } else {
        arg
    }
}

/// Records `warning` and returns `true`, if the node starts in spite of it.
pub fn tolerate(args: &mut NodeArgs, warning: String) -> bool {
    let is_tolerated = !args.dry_run && args.directories.data_dir.join("pki").exists();
    args.warnings.extend(is_tolerated.then_some(warning));
    is_tolerated
}

pub(crate) fn repair_node(args: &mut NodeArgs) {
    if let Err(error) = log::filter(&args.log)
        && tolerate(args, format!("{error}. The default is in effect"))
    {
        log::DEFAULT_FILTER.clone_into(&mut args.log);
    }

    if let Err(error) = validation::node_ip(args)
        && tolerate(args, format!("{error}. The detected address is in effect"))
    {
        args.node_ip = None;
    }
}

pub(crate) fn repair_master(args: &mut ServerArgs) {
    repair_node(&mut args.node);

    if let Err(error) = validation::leader_election(args)
        && tolerate(&mut args.node, format!("{error}. The defaults are in effect"))
    {
        let defaults = LeaderConfig::new("", "", "");
        args.leader_elect_lease_duration = defaults.lease_duration;
        args.leader_elect_renew_deadline = defaults.renew_deadline;
        args.leader_elect_retry_period = defaults.retry_period;
    }
}
