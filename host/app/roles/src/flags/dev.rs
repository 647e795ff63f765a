//! The flags of `orlop dev`. None is read from the environment or from the configuration of an installed node.

use clap::builder::RangedU64ValueParser;
use orlop_simulated_nodes::MAX_NODES;
use std::ffi::OsString;
use std::path::PathBuf;

/// Zones are named after the letters of the alphabet.
const MAX_ZONES: u64 = 26;

#[derive(clap::Args, Clone, Debug, Default)]
#[command(
    after_help = "Exit code with COMMAND: that of COMMAND, 128 plus the number of a signal that ended it, 125 if \
                        the cluster failed, 126 if COMMAND is not executable, 127 if it was not found."
)]
pub struct DevArgs {
    /// Directory in which the cluster is kept between runs [default: a temporary directory that is removed on exit]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Port of the API server on 127.0.0.1 [default: the previous port of a kept cluster, or any free port]
    #[arg(long, value_name = "PORT")]
    pub(crate) port: Option<u16>,
    /// Number of simulated nodes, each with 32 CPUs, 128Gi of memory and capacity for 110 pods [default: 3; without
    /// any flag for nodes, a kept cluster keeps its nodes]
    #[arg(long, value_name = "COUNT", value_parser = count(0, MAX_NODES as u64))]
    pub(crate) nodes: Option<usize>,
    /// Number of zones over which the nodes are spread [default: 3]
    #[arg(long, value_name = "COUNT", value_parser = count(1, MAX_ZONES))]
    pub(crate) zones: Option<usize>,
    /// Number of GPUs (nvidia.com/gpu) of each node [default: 0]
    #[arg(long, value_name = "COUNT")]
    pub(crate) gpus: Option<u32>,
    /// Scenario file of `orlop simulate` from which to take the nodes
    #[arg(long, value_name = "FILE", conflicts_with_all = ["nodes", "zones", "gpus"])]
    pub(crate) scenario: Option<PathBuf>,
    /// Start pods whose Secrets are missing, such as those that a Helm hook would create
    #[arg(long)]
    pub(crate) ignore_missing_secrets: bool,
    /// What envtest gets when COMMAND starts its API server; if this is set, it is an error to start none [default: api]
    #[arg(long, value_name = "MODE", requires = "command")]
    pub(crate) envtest: Option<Envtest>,
    /// Directory with scheduler.yaml, plugins.yaml and authorization.yaml, which are reloaded when they change
    /// [default: the built-in policies]
    #[arg(long, value_name = "DIR")]
    pub(crate) policies: Option<PathBuf>,
    /// Source file or directory of a plugin to load, and to reload on each save; may be repeated
    #[arg(long, value_name = "PATH")]
    pub(crate) plugin: Vec<PathBuf>,
    /// Cache directory for compiled plugins, accessible only to you [default: ~/.cache/orlop/plugins if it exists,
    /// otherwise DATA_DIR/plugin-cache. With --plugin or a binary from `cargo install`, the first is created]
    #[arg(long, value_name = "DIR")]
    pub(crate) plugin_cache: Option<PathBuf>,
    /// Filter for DATA_DIR/orlop.log, such as `info` or `info,orlop_scheduler=debug`
    #[arg(long, value_name = "FILTER", default_value = crate::log::DEFAULT_FILTER)]
    pub(crate) log: String,
    /// Command to run with KUBECONFIG set; the cluster stops when it exits
    #[arg(last = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Envtest {
    /// a new cluster without controllers, scheduler or nodes, as it expects
    Api,
    /// a new cluster with controllers, the scheduler and three simulated nodes
    Controllers,
    /// its own etcd and kube-apiserver
    Off,
}

fn count(min: u64, max: u64) -> RangedU64ValueParser<usize> {
    (min..=max).into()
}
