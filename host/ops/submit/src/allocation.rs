//! Converts requests by task, CPU and GPU into identical pods, one for each node.

use crate::values::MAX_NODES;
use crate::{BatchOptions, Error, JobOptions};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Allocation {
    pub(crate) nodes: u32,
    pub(crate) tasks: u32,
    /// Whether an option has set or implied the number of tasks.
    pub(crate) has_task_count: bool,
    /// The most tasks on one node.
    pub(crate) tasks_per_node: u32,
    pub(crate) cpus_per_node: u64,
    pub(crate) gpus_per_node: u64,
    /// What a step gets by default. An exclusive job can have more.
    pub(crate) requested_gpus_per_node: u64,
    pub(crate) mebibytes_per_node: Option<u64>,
}

/// The resources of one node. Nodes without GPUs sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeSize {
    pub(crate) gpus: u64,
    pub(crate) cpus: u64,
    pub(crate) mebibytes: u64,
}

impl NodeSize {
    pub(crate) fn holds(self, wanted: &Allocation) -> bool {
        self.gpus >= wanted.gpus_per_node
            && self.cpus >= wanted.cpus_per_node
            && self.mebibytes >= wanted.mebibytes_per_node.unwrap_or(1)
    }

    pub(crate) fn smaller(self, other: Self) -> Self {
        Self {
            gpus: self.gpus.min(other.gpus),
            cpus: self.cpus.min(other.cpus),
            mebibytes: self.mebibytes.min(other.mebibytes),
        }
    }
}

/// The GPU options, which Slurm combines.
struct GpuCounts {
    total: Option<u32>,
    per_node: Option<u32>,
    per_task: Option<u32>,
}

impl GpuCounts {
    fn of(job: &JobOptions) -> Self {
        Self {
            total: job.gpus.as_ref().map(|gpus| gpus.count),
            per_node: job.gres.as_ref().or(job.gpus_per_node.as_ref()).map(|gpus| gpus.count),
            per_task: job.gpus_per_task.as_ref().map(|gpus| gpus.count),
        }
    }

    /// Returns how many nodes or tasks share the total, if each has `part`.
    fn parts(&self, part: Option<u32>) -> Option<u32> {
        self.total?.checked_div(part?).filter(|parts| *parts > 0)
    }

    fn on_each_node(&self, nodes: u32, tasks_per_node: u32) -> Result<u64, Error> {
        if let Some(gpus) = self.total.filter(|gpus| gpus % nodes != 0) {
            return Err(Error::UnevenGpus { gpus, nodes });
        }

        let counts = [
            self.total.map(|gpus| u64::from(gpus / nodes)),
            self.per_node.map(u64::from),
            self.per_task.map(|gpus| u64::from(gpus) * u64::from(tasks_per_node)),
        ];
        let mut counts = counts.into_iter().flatten();
        let first = counts.next().unwrap_or(0);
        if counts.any(|other| other != first) {
            return Err(Error::Conflict("the GPU options give different numbers of GPUs; keep one of them"));
        }
        Ok(first)
    }
}

impl Allocation {
    pub(crate) fn new(options: &BatchOptions) -> Result<Self, Error> {
        let job = &options.job;
        let gpus = GpuCounts::of(job);
        let task_count = options.ntasks.or(gpus.parts(gpus.per_task));
        let nodes = count_nodes(options, task_count, &gpus)?;

        let tasks = task_count.unwrap_or(nodes * options.ntasks_per_node.unwrap_or(1));
        if tasks < nodes {
            return Err(Error::Conflict("each node needs a task; raise --ntasks or lower --nodes"));
        }
        let tasks_per_node = tasks.div_ceil(nodes);

        let gpus_per_node = gpus.on_each_node(nodes, tasks_per_node)?;
        if gpus_per_node == 0 && (job.cpus_per_gpu.is_some() || job.mem_per_gpu.is_some()) {
            return Err(Error::Conflict("--cpus-per-gpu and --mem-per-gpu need GPUs; add --gpus"));
        }

        // As in Slurm, --ntasks-per-node reserves its CPUs even if the job has fewer tasks.
        let slots = options.ntasks_per_node.unwrap_or(tasks_per_node);
        let cpus_per_node = match job.cpus_per_gpu {
            Some(cpus) => gpus_per_node.saturating_mul(cpus.into()),
            None => u64::from(job.cpus_per_task.unwrap_or(1)) * u64::from(slots),
        };

        Ok(Self {
            nodes,
            tasks,
            has_task_count: task_count.or(options.ntasks_per_node).or(gpus.per_task).is_some(),
            tasks_per_node,
            cpus_per_node,
            gpus_per_node,
            requested_gpus_per_node: gpus_per_node,
            mebibytes_per_node: mebibytes(job, cpus_per_node, gpus_per_node),
        })
    }

    /// Applies `--exclusive` and `--mem=0`.
    pub(crate) fn fill(&mut self, job: &JobOptions, node: NodeSize) {
        if job.exclusive {
            self.cpus_per_node = node.cpus;
            self.gpus_per_node = node.gpus;
        }

        let mebibytes = mebibytes(job, self.cpus_per_node, self.gpus_per_node);
        self.mebibytes_per_node = Some(mebibytes.map_or(node.mebibytes, |size| size.min(node.mebibytes)));
    }

    /// Returns `SLURM_TASKS_PER_NODE`, such as `3(x2),2`. MPI libraries start this many ranks.
    pub(crate) fn tasks_of_nodes(&self, options: &BatchOptions) -> String {
        if let Some(tasks) = options.ntasks_per_node {
            return repeated(tasks.into(), self.nodes);
        }
        if !self.has_task_count {
            let cpus_per_task = u64::from(options.job.cpus_per_task.unwrap_or(1));
            return repeated(self.cpus_per_node / cpus_per_task, self.nodes);
        }

        let fewer = u64::from(self.tasks / self.nodes);
        match self.tasks % self.nodes {
            0 => repeated(fewer, self.nodes),
            fuller => format!("{},{}", repeated(fewer + 1, fuller), repeated(fewer, self.nodes - fuller)),
        }
    }
}

/// Writes a number that several nodes have in Slurm's notation.
pub(crate) fn repeated(number: u64, nodes: u32) -> String {
    if nodes == 1 { number.to_string() } else { format!("{number}(x{nodes})") }
}

fn count_nodes(options: &BatchOptions, tasks: Option<u32>, gpus: &GpuCounts) -> Result<u32, Error> {
    let listed = options.job.nodelist.as_ref().and_then(|list| u32::try_from(list.0.len()).ok());
    let listed = listed.filter(|count| *count > 0);
    if listed.zip(options.nodes).is_some_and(|(listed, nodes)| listed != nodes) {
        return Err(Error::Conflict(
            "the job gets exactly the nodes of --nodelist; remove or change --nodes",
        ));
    }

    let needed = tasks.zip(options.ntasks_per_node).map_or(1, |(all, each)| all.div_ceil(each));
    let nodes = options.nodes.or(listed).or(gpus.parts(gpus.per_node)).unwrap_or(needed);
    if nodes > MAX_NODES {
        return Err(Error::Conflict("a job can have at most 1024 nodes"));
    }
    if nodes < needed {
        return Err(Error::Conflict("--ntasks exceeds --nodes times --ntasks-per-node"));
    }
    Ok(nodes)
}

/// Returns `None` if no option gives a size.
fn mebibytes(job: &JobOptions, cpus: u64, gpus: u64) -> Option<u64> {
    job.mem
        .or(job.mem_per_cpu.map(|size| size.saturating_mul(cpus)))
        .or(job.mem_per_gpu.map(|size| size.saturating_mul(gpus)))
        .filter(|size| *size > 0)
}
