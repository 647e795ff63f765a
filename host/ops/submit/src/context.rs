//! What a submission needs to know about the cluster and the client, and the choice of a queue.

use crate::Error;
use crate::constraint::Labels;
use crate::values::TimeLimit;
use orlop_batch::{DEFAULT_RETENTION, GpuType, QueueSpec, Span};
use orlop_responses::queues::QueueNode;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;

/// Job IDs are numbers, because scripts and libraries calculate ports and seeds from `SLURM_JOB_ID`.
pub const JOB_IDS: Range<u32> = 100_000_000..999_000_000;

/// The inputs of a submission other than the script and the options.
#[derive(Clone, Debug, Default)]
pub struct Context {
    /// A random number in [`JOB_IDS`].
    pub id: u32,
    /// The namespace of the Job.
    pub namespace: String,
    /// The queue that the namespace's label names.
    pub mandatory_queue: Option<String>,
    /// The login name that the namespace's pods have.
    pub user: Option<String>,
    /// The home directory that the namespace's pods have.
    pub home: Option<PathBuf>,
    /// The other directories that an administrator has shared with the namespace.
    pub projects: Vec<PathBuf>,
    /// All queues, by name.
    pub queues: BTreeMap<String, QueueSpec>,
    /// The client's working directory.
    pub directory: PathBuf,
    /// The client's environment.
    pub variables: BTreeMap<String, String>,
    /// The client's file mode creation mask.
    pub umask: u32,
    /// The client's host name.
    pub host: String,
    /// How the client has reached the cluster. `sbatch` and `scancel` in the job do the same.
    pub credentials: Credentials,
    /// The job in which the client runs as `sbatch`.
    pub enclosing: Option<Enclosing>,
    /// All nodes. They are read only after [`Error::NeedsNodes`], because most jobs do not depend on them.
    pub nodes: Option<Vec<QueueNode>>,
}

/// Where a user's credentials are. The Job contains only these names.
#[derive(Clone, Debug, Default)]
pub struct Credentials {
    /// The kubeconfig files, at the paths that they have in the job.
    pub files: Vec<PathBuf>,
    /// The name of the context in them.
    pub context: String,
}

/// The defaults that a job passes on to those that it submits. Under Slurm, both would run on the same system.
#[derive(clap::Args, Clone, Debug)]
pub struct Enclosing {
    /// Queue of the enclosing job
    #[arg(long)]
    pub(crate) queue: String,
    /// Image of the enclosing job
    #[arg(long)]
    pub(crate) image: String,
}

/// A queue with its inherited settings.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) name: String,
    pub(crate) default_image: Option<String>,
    pub(crate) retention: Span,
    /// These include the GPU types that select nodes.
    pub(crate) features: BTreeMap<String, Labels>,
    gpu_types: BTreeMap<String, GpuType>,
    default_time_limit: Option<Span>,
    max_time_limit: Option<Span>,
}

impl Context {
    fn usable(&self) -> Vec<String> {
        if let Some(queue) = &self.mandatory_queue {
            return vec![queue.clone()];
        }
        let admitting = self.queues.iter().filter(|(_, spec)| spec.admits(&self.namespace));
        admitting.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the first queue of a comma-separated list that the namespace may use.
    fn first_usable(&self, list: &str) -> Option<String> {
        let usable = self.usable();
        list.split(',').map(str::to_owned).find(|name| usable.contains(name))
    }

    fn choose(&self, wanted: Option<&str>) -> Result<String, Error> {
        let usable = self.usable();
        if usable.is_empty() {
            return Err(Error::NoQueue { namespace: self.namespace.clone() });
        }
        if let Some(list) = wanted {
            return self.first_usable(list).ok_or(Error::UnusableQueue { queue: list.to_owned(), usable });
        }

        let own: Vec<_> =
            self.queues.iter().filter(|(_, spec)| spec.namespaces.contains(&self.namespace)).collect();
        match (&usable[..], &own[..]) {
            ([only], _) | (_, &[(only, _)]) => Ok(only.clone()),
            _ => self.first_usable("default").ok_or(Error::SeveralQueues { usable }),
        }
    }

    /// Returns a queue and its ancestors, which can form a cycle.
    pub(crate) fn ancestry(&self, name: &str) -> impl Iterator<Item = &QueueSpec> + use<'_> {
        std::iter::successors(self.queues.get(name), |spec| self.queues.get(&spec.parent))
            .take(self.queues.len())
    }

    pub(crate) fn queue(&self, wanted: Option<&str>) -> Result<Queue, Error> {
        let name = self.choose(wanted.or(self.enclosing.as_ref().map(|job| &*job.queue)))?;
        let ancestry: Vec<_> = self.ancestry(&name).collect();

        // A queue's own entry replaces that of an ancestor, and a feature replaces a GPU type of the same name.
        let gpu_types: BTreeMap<_, _> =
            ancestry.iter().rev().flat_map(|spec| spec.gpu_types.clone()).collect();
        let of_types = gpu_types.iter().map(|(name, it)| (name.clone(), it.node_selector.clone()));
        let features = ancestry.iter().rev().flat_map(|spec| &spec.features);
        let features = features.map(|(name, it)| (name.clone(), it.node_selector.clone()));

        Ok(Queue {
            name,
            features: of_types.chain(features).filter(|(_, labels)| !labels.is_empty()).collect(),
            gpu_types,
            default_image: ancestry.iter().find_map(|spec| spec.default_image.clone()),
            retention: ancestry.iter().find_map(|spec| spec.retention).unwrap_or(DEFAULT_RETENTION),
            default_time_limit: ancestry.iter().find_map(|spec| spec.default_time_limit),
            max_time_limit: ancestry.iter().filter_map(|spec| spec.max_time_limit).min(),
        })
    }
}

impl Queue {
    pub(crate) fn gpu_type(&self, name: &str) -> Result<&GpuType, Error> {
        self.gpu_types.get(name).ok_or_else(|| Error::UnknownName {
            queue: self.name.clone(),
            kind: "GPU type",
            name: name.to_owned(),
            known: self.gpu_types.keys().cloned().collect(),
            field: "gpuTypes",
        })
    }

    /// Returns the limit that a job gets.
    pub(crate) fn time_limit(&self, wanted: Option<TimeLimit>) -> Result<Option<Span>, Error> {
        match (wanted, self.max_time_limit) {
            (Some(TimeLimit::Limited(limit)), Some(maximum)) if limit > maximum => {
                Err(Error::TimeLimit { queue: self.name.clone(), maximum })
            }
            (Some(TimeLimit::Limited(limit)), _) => Ok(Some(limit)),
            (Some(TimeLimit::Maximum), None) if self.default_time_limit.is_some() => {
                Err(Error::Conflict("every job of this queue has a time limit; specify one with --time"))
            }
            (Some(TimeLimit::Maximum), maximum) => Ok(maximum),
            (None, maximum) => Ok(self.default_time_limit.into_iter().chain(maximum).min()),
        }
    }
}
