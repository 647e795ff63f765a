//! Errors of `orlop cluster` and `orlop upgrade`. The operator must act; every command can then be run again.

use crate::ssh::SshError;
use crate::version::Version;
use orlop_apimachinery::ErrorChain;
use std::io;
use std::path::PathBuf;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// A command failed, on one machine or as a whole.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A script could not be run, or failed.
    #[error(transparent)]
    Ssh(#[from] SshError),
    /// The machines are not in a state that `apply` can change safely.
    #[error(transparent)]
    Plan(#[from] PlanError),
    /// The machines cannot be upgraded.
    #[error(transparent)]
    Upgrade(#[from] UpgradeError),
    /// Says which step or machine `source` is about.
    #[error("{step}")]
    During { step: Stage, source: Box<Self> },
    /// The operator did not confirm a deletion.
    #[error(transparent)]
    NotConfirmed(Box<dyn std::error::Error + Send + Sync>),
    #[error(
        "nothing was changed: {name} would not start as `orlop {role}`; correct its configuration and apply again"
    )]
    Configuration { name: String, role: &'static str, source: Box<dyn std::error::Error + Send + Sync> },
    #[error("the machine printed an invalid list of its configuration files")]
    InvalidConfigurationListing,
    #[error("nothing was changed: {master} is in use by {holder}")]
    Locked { master: String, holder: String },
    #[error("{0} and {1} belong to different clusters; nothing was changed")]
    DifferentClusters(String, String),
    #[error("{name}: this machine is the node {other}; nothing was changed")]
    WrongNode { name: String, other: String },
    #[error("there is no master")]
    NoMaster,
    #[error("no master is running")]
    NoMasterRunning,
    #[error("the cluster lists no API server endpoint")]
    NoEndpoint,
    #[error("it is the last master")]
    LastMaster,
    #[error("the machine did not run the script; it needs a shell and dd")]
    ScriptNotRun,
    #[error("the machine printed the invalid time `{text}`")]
    InvalidTime { text: String, source: jiff::Error },
    #[error("cannot encode the request")]
    Request(#[source] serde_json::Error),
    #[error("invalid response from {master}")]
    Response { master: String, source: serde_json::Error },
    #[error("cannot read the binary {}", path.display())]
    ReadBinary { path: PathBuf, source: io::Error },
    #[error("{} is neither a Linux binary nor a Debian package; for a tarball, use its bin/orlop", .0.display())]
    NotABinary(PathBuf),
    /// `missing` is the cluster's last description of what was being waited for.
    #[error("after {seconds} s {missing}")]
    Timeout { seconds: u64, missing: String },
    /// The value is the last error in the node's log.
    #[error("the node has exited: {0}")]
    NodeFailed(String),
    /// The value is the end of the node's log, which contains no error.
    #[error("the node has exited; the end of its log:{0}")]
    NodeExited(String),
    /// New settings failed, and the old ones work.
    #[error("{}; it is running with its old settings again", ErrorChain(&**.0))]
    SettingsRestored(Box<Self>),
    /// Both the new and the old settings failed.
    #[error("{}; with its old settings: {}", ErrorChain(&**error), ErrorChain(&**again))]
    RestoreFailed { error: Box<Self>, again: Box<Self> },
    /// A new version failed, and the old one works.
    #[error("{}; it is running {from} again", ErrorChain(&**error))]
    RolledBack { error: Box<Self>, from: Version },
    /// Both the new and the old version failed.
    #[error("{}; rolling back to {from} also failed: {}", ErrorChain(&**error), ErrorChain(&**again))]
    RollbackFailed { error: Box<Self>, from: Version, again: Box<Self> },
    #[error("{}\n{done} of {total} machines are done; run the same command again to continue", ErrorChain(&**error))]
    UpgradeInterrupted { error: Box<Self>, done: usize, total: usize },
    #[error("{0} failed, and the remaining steps were not started; fix the problem and apply again")]
    Aborted(String),
    #[error("these machines do not match the file: {}; fix the problem and apply again", .0.join(", "))]
    NotApplied(Vec<String>),
    #[error("these machines were not cleaned: {}; fix the problem and run the command again", .0.join(", "))]
    NotCleaned(Vec<String>),
}

/// What a command was doing when it failed.
#[derive(Debug, thiserror::Error)]
pub enum Stage {
    #[error("{0}")]
    Machine(String),
    #[error("querying {0}")]
    Querying(String),
    #[error("the cluster is not responding; see `orlop doctor`")]
    ReadingCluster,
    #[error("a master cannot be stopped while another one is unavailable; see `orlop doctor`")]
    WaitingForMasters,
    #[error("the node could not be drained")]
    Draining,
    #[error("the `prepare` script failed")]
    Preparing,
    #[error("nothing was changed (use --only to skip machines): {0}")]
    Checking(String),
    #[error("nothing was changed: {0}")]
    Staging(String),
}

impl Error {
    pub(crate) fn during(self, step: Stage) -> Self {
        Self::During { step, source: Box::new(self) }
    }

    /// Returns whether a script's standard error contains `text`.
    fn script_printed(&self, text: &str) -> bool {
        match self {
            Self::Ssh(SshError::Script { stderr }) => stderr.contains(text),
            Self::During { source, .. } => source.script_printed(text),
            _ => false,
        }
    }

    /// Returns whether `stage_previous` in `machine.sh` found nothing to roll back to.
    pub(crate) fn is_no_previous_version(&self) -> bool {
        self.script_printed("no earlier version is kept")
    }
}

/// A machine is not what the file describes, so `apply` changes nothing.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error("{name}: {data} contains unrelated files; choose an empty `dataDir`")]
    ForeignData { name: String, data: String },
    #[error(
        "{name}: this machine is the node {other}; to rename it, remove it from the file, apply, and add it again"
    )]
    Renamed { name: String, other: String },
    #[error(
        "{name}: its data is in {data}; to move it, remove the machine from the file, apply, and add it again"
    )]
    Moved { name: String, data: String },
    #[error("cannot create a cluster while its master {0} is unreachable")]
    MasterUnreachable(String),
    #[error(
        "{0} belongs to a cluster, but no master in the file has that cluster's store; add a master that has it, \
         restore a backup on one, or start over after `orlop cluster down`"
    )]
    NoStore(String),
    #[error(
        "{name} has the settings or volumes of a node, but {data} has no keys, so no cluster is created; mount its data \
         disk, restore a backup on a master, or delete both with `orlop cluster down`"
    )]
    DataMissing { name: String, data: String },
    #[error("{0}: another machine is a node of this name; choose another name")]
    NameTaken(String),
}

/// An upgrade or rollback was refused before any machine was restarted.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    #[error("--only: the file has no machine {0}")]
    UnknownMachine(String),
    #[error("it is not the node that the file describes; see `orlop cluster apply --dry-run`")]
    NotApplied,
    #[error("its node is not running as a service; `orlop cluster apply` starts it")]
    NotRunning,
    #[error("its binary belongs to the package manager; pass a Debian package with --to")]
    NeedsPackage,
    #[error("that binary is not Orlop")]
    NotOrlop,
    #[error(
        "{oldest} would run {from} while {newest} runs {to}; nodes may be at most one release apart, so bring \
         all to one version first, and go one release at a time"
    )]
    Skew { oldest: String, from: Version, newest: String, to: Version },
    #[error("no machine has kept an earlier version than it runs; pass one with --to")]
    NoPreviousVersion,
}
