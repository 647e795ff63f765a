//! Why a job cannot be submitted.

use crate::MAX_SCRIPT_BYTES;
use orlop_batch::Span;
use std::path::PathBuf;

/// An error in the script or the options. The user must correct it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the script is empty")]
    EmptyScript,
    #[error("the script is larger than {} KiB; keep it in your home directory, and run it with --wrap", MAX_SCRIPT_BYTES >> 10)]
    LargeScript,
    #[error("line {line} is not UTF-8 text; convert the script, or run a binary with --wrap")]
    NotText { line: usize },
    #[error("line {line} has a carriage return within it; save the script with Unix line endings")]
    CarriageReturn { line: usize },
    #[error(
        "the job cannot see {}, but only {}; {advice}, or ask an administrator to add it to the queue's \
         fileSystems",
        path.display(), shared.join(", ")
    )]
    NotShared { path: PathBuf, shared: Vec<String>, advice: &'static str },
    #[error("line {line}: {text}: {reason}")]
    Directive { line: usize, text: String, reason: String },
    #[error(
        "the script is too large to be copied into {pods} pods; keep it in your home directory, and run it with --wrap"
    )]
    LargeTotal { pods: u32 },
    #[error(
        "no queue accepts jobs from the namespace {namespace}; select another with -n, or ask an administrator"
    )]
    NoQueue { namespace: String },
    #[error("select a queue with --queue: {}", usable.join(", "))]
    SeveralQueues { usable: Vec<String> },
    #[error("this namespace cannot use the queue {queue}; it can use: {}", usable.join(", "))]
    UnusableQueue { queue: String, usable: Vec<String> },
    #[error(
        "the queue {queue} has no default image; pass --image, or ask an administrator to set its spec.defaultImage"
    )]
    NoImage { queue: String },
    #[error("the queue {queue} allows at most {maximum}; lower --time")]
    TimeLimit { queue: String, maximum: Span },
    #[error(
        "--gpus is the job's total, and {gpus} cannot be divided among {nodes} nodes; use --gpus-per-node"
    )]
    UnevenGpus { gpus: u32, nodes: u32 },
    #[error("the variable {name}: {reason}")]
    Variable { name: String, reason: String },
    #[error("{0}")]
    CommandLine(String),
    #[error(
        "the queue {queue} has no {kind} {name}; it has: {}. An administrator can add one to its spec.{field}",
        if known.is_empty() { "none".to_owned() } else { known.join(", ") }
    )]
    UnknownName { queue: String, kind: &'static str, name: String, known: Vec<String>, field: &'static str },
    #[error("{option}: the cluster has no node {name}")]
    UnknownNode { option: &'static str, name: String },
    #[error("--nodelist: the node {name} is excluded, or lacks the GPU type or a feature")]
    UnsuitableNode { name: String },
    #[error(
        "--exclusive and --mem=0 need equal nodes that are large enough, and the cluster has fewer than {count}"
    )]
    NoWholeNodes { count: usize },
    /// The caller sets [`Context::nodes`](crate::Context::nodes), and plans the job again.
    #[error("the job depends on the cluster's nodes, which were not read")]
    NeedsNodes { selectors: Vec<String> },
    #[error("{0}")]
    Conflict(&'static str),
}

/// The value of an option does not have the described syntax.
#[derive(Debug, thiserror::Error)]
#[error("expected {0}")]
pub struct Expected(pub(crate) &'static str);
