//! The options of `cargo xtask bench versus`, `start`, `rego`, `attach` and `many-policies`. xtask includes this file,
//! to reject bad options before it builds anything.

use anyhow::{Result, ensure};
use clap::{ValueEnum, value_parser};
use std::path::{Path, PathBuf};

pub(crate) const KUBERNETES_PROGRAMS: [&str; 4] =
    ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Comma-separated workloads, each of which runs on a new cluster
    #[arg(long, value_name = "NAME", value_delimiter = ',', default_value = "identical,distinct,general")]
    pub(crate) workloads: Vec<Workload>,
    /// Number of rounds; the table shows their medians
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    pub(crate) rounds: u16,
    /// Percentage of the nodes and objects to create, for a quick try
    #[arg(long, value_name = "PERCENT", default_value_t = 100, value_parser = value_parser!(u8).range(1..=100))]
    pub(crate) scale: u8,
    /// A module that replaces the Python one. Its plugin must be named labels, resources, limit-python or policy
    #[arg(long, value_name = "FILE", value_parser = |text: &str| Path::new(text).canonicalize())]
    pub(crate) module: Option<PathBuf>,
    /// Measure only this system
    #[arg(long, value_name = "SYSTEM")]
    pub(crate) only: Option<System>,
    /// Directory with etcd, kube-apiserver, kube-controller-manager and kube-scheduler, instead of conda-forge's
    #[arg(long, value_name = "DIR", value_parser = kubernetes_directory)]
    pub(crate) kubernetes: Option<PathBuf>,
}

impl Options {
    pub(crate) fn measures(&self, system: System) -> bool {
        self.only.is_none_or(|only| only == system)
    }

    pub(crate) fn validate(&self) -> Result<()> {
        use Workload::{LimitGo, LimitPython, LimitRust, LimitTypescript};
        let is_limit = |it: &Workload| matches!(it, LimitPython | LimitTypescript | LimitGo | LimitRust);

        ensure!(
            !self.measures(System::Kubernetes) || !self.workloads.iter().any(is_limit),
            "the limit-* workloads have no rule for Kubernetes; add --only orlop"
        );
        Ok(())
    }
}

#[derive(clap::Args)]
pub(crate) struct StartOptions {
    /// Number of rounds; the tables show their medians and ranges
    #[arg(long, value_name = "COUNT", default_value_t = 5, value_parser = value_parser!(u16).range(1..))]
    pub(crate) rounds: u16,
    /// Use this plugin cache for every start of Orlop, instead of an empty one
    #[arg(long, value_name = "DIR")]
    pub(crate) plugin_cache: Option<PathBuf>,
    /// Directory with etcd, kube-apiserver, kube-controller-manager and kube-scheduler, instead of conda-forge's
    #[arg(long, value_name = "DIR", value_parser = kubernetes_directory)]
    pub(crate) kubernetes: Option<PathBuf>,
}

#[derive(clap::Args)]
pub(crate) struct RegoOptions {
    /// Number of rounds; the table covers the requests of all of them
    #[arg(long, value_name = "COUNT", default_value_t = 5, value_parser = value_parser!(u16).range(1..))]
    pub(crate) rounds: u16,
    /// Number of allowed pods, and of denied pods, in each turn
    #[arg(long, value_name = "COUNT", default_value_t = 1000, value_parser = value_parser!(u16).range(1..))]
    pub(crate) pods: u16,
}

#[derive(clap::Args)]
pub(crate) struct AttachOptions {
    /// Number of rounds; the table shows their medians and ranges
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    pub(crate) rounds: u16,
    /// Percentage of the nodes and pods to create, for a quick try
    #[arg(long, value_name = "PERCENT", default_value_t = 100, value_parser = value_parser!(u8).range(1..=100))]
    pub(crate) scale: u8,
    /// Directory with etcd, kube-apiserver, kube-controller-manager and kube-scheduler, instead of conda-forge's
    #[arg(long, value_name = "DIR", value_parser = kubernetes_directory)]
    pub(crate) kubernetes: Option<PathBuf>,
}

#[derive(clap::Args)]
pub(crate) struct ManyPoliciesOptions {
    /// Comma-separated variants, each of which runs on a new cluster
    #[arg(long, value_name = "NAME", value_delimiter = ',', default_value = "none,shared-image,own-image")]
    pub(crate) variants: Vec<Variant>,
    /// Number of policies
    #[arg(long, value_name = "COUNT", default_value_t = 50, value_parser = value_parser!(u16).range(1..))]
    pub(crate) policies: u16,
    /// Number of pods to create
    #[arg(long, value_name = "COUNT", default_value_t = 600, value_parser = value_parser!(u16).range(1..))]
    pub(crate) pods: u16,
    /// Measure only Orlop
    #[arg(long, conflicts_with = "kubernetes")]
    pub(crate) only_orlop: bool,
    /// Directory with etcd, kube-apiserver, kube-controller-manager and kube-scheduler, instead of conda-forge's
    #[arg(long, value_name = "DIR", value_parser = kubernetes_directory)]
    pub(crate) kubernetes: Option<PathBuf>,
}

impl ManyPoliciesOptions {
    pub(crate) fn measures_kubernetes(&self, variant: Variant) -> bool {
        use Variant::{LargePod, LargePodNone, None, OwnImage, SharedImage};
        !self.only_orlop && matches!(variant, None | SharedImage | OwnImage | LargePodNone | LargePod)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Variant {
    /// Distinct pods that share an image, without a policy
    None,
    /// Those pods under policies that read a label and the images: in Python on Orlop, and in CEL on Kubernetes
    SharedImage,
    /// The same, but every pod has its own image
    OwnImage,
    /// Pods of 52 KB, without a policy
    LargePodNone,
    /// Those pods under one policy that reads one label
    LargePod,
    /// Like shared-image, in CEL. This variant and the following ones run only on Orlop
    Cel,
    /// Like shared-image, in TypeScript
    Typescript,
    /// Like shared-image, in Go
    Go,
    /// Like shared-image, in Rego
    Rego,
    /// Python policies that each add a label
    Mutate,
    /// Python policies that each look up a ConfigMap
    Lookup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum System {
    Orlop,
    Kubernetes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// Create, list and bind pods that are like the replicas of a Deployment
    Identical,
    /// The same with pods that all differ, like the jobs of many users
    Distinct,
    /// Identical pods with a topology spread constraint by zone
    Spread,
    /// Identical pods with required pod affinity by zone
    Affinity,
    /// Distinct pods with a Python rule that reads labels: a plugin, or a scheduler extender
    LabelRule,
    /// The same with a rule that reads free CPUs, and with kube-scheduler's sampling of nodes
    ResourceRule,
    /// Bind replicas and single pods on nodes that each have ten pods, without a rule
    NoLimit,
    /// The same with a Python rule that allows two pods of an app on a node. Needs `--only orlop`
    LimitPython,
    /// That rule in TypeScript
    LimitTypescript,
    /// That rule in Go
    LimitGo,
    /// That rule in Rust
    LimitRust,
    /// Create distinct pods under a Python policy: a plugin, or a webhook
    Policy,
    /// Apply Deployments and custom objects, and delete their namespace
    General,
}

fn kubernetes_directory(text: &str) -> Result<PathBuf> {
    let directory = Path::new(text).canonicalize()?;
    for program in KUBERNETES_PROGRAMS {
        ensure!(directory.join(program).is_file(), "the directory does not contain {program}");
    }
    Ok(directory)
}
