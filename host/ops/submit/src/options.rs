//! The options of a job. The command line and `#SBATCH` lines share these definitions.

use crate::Error;
use crate::array::Array;
use crate::constraint::Constraint;
use crate::hostlist::Hostlist;
use crate::pattern::Pattern;
use crate::site_options::SiteOptions;
use crate::values::{self, Gpus, Signal, TimeLimit};
use orlop_batch::Dependency;

// The options of both scripts and shells. A doc comment would become the help text of the command.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct JobOptions {
    /// Name of the job, to which its ID is appended [default: the script's name, or `shell`]
    #[arg(long, short = 'J', value_name = "NAME")]
    pub(crate) job_name: Option<String>,
    /// Queue to wait in [default: the namespace's queue]
    #[arg(long, short = 'p', visible_alias = "partition")]
    pub(crate) queue: Option<String>,
    /// Container image [default: the queue's default image]
    #[arg(long)]
    pub(crate) image: Option<String>,
    /// Time limit, such as 4h, 90 (minutes), 04:00:00 or 2-12 (days and hours) [default: the queue's]
    #[arg(long, short, value_parser = values::time_limit)]
    pub(crate) time: Option<TimeLimit>,
    /// CPUs for each task [default: 1]
    #[arg(long, short, visible_alias = "cpus", value_name = "N", value_parser = values::count, group = "cpu")]
    pub(crate) cpus_per_task: Option<u32>,
    /// CPUs for each GPU
    #[arg(long, value_name = "N", value_parser = values::count, group = "cpu")]
    pub(crate) cpus_per_gpu: Option<u32>,
    /// Memory on each node, such as 16G; the default unit is M, and 0 is all of it
    #[arg(long, alias = "memory", value_name = "SIZE", value_parser = values::mebibytes, group = "ram")]
    pub(crate) mem: Option<u64>,
    /// Memory for each CPU
    #[arg(long, value_name = "SIZE", value_parser = values::mebibytes, group = "ram")]
    pub(crate) mem_per_cpu: Option<u64>,
    /// Memory for each GPU
    #[arg(long, value_name = "SIZE", value_parser = values::mebibytes, group = "ram")]
    pub(crate) mem_per_gpu: Option<u64>,
    /// GPUs on all nodes together
    #[arg(long, short = 'G', value_name = "[TYPE:]N", value_parser = values::gpus)]
    pub(crate) gpus: Option<Gpus>,
    /// GPUs on each node
    #[arg(long, value_name = "[TYPE:]N", value_parser = values::gpus)]
    pub(crate) gpus_per_node: Option<Gpus>,
    /// GPUs for each task
    #[arg(long, value_name = "[TYPE:]N", value_parser = values::gpus)]
    pub(crate) gpus_per_task: Option<Gpus>,
    /// GPUs on each node, in Slurm's syntax
    #[arg(long, value_name = "gpu:[TYPE:]N", value_parser = values::gres)]
    pub(crate) gres: Option<Gpus>,
    /// Extended resource that stands for a GPU [default: nvidia.com/gpu]
    #[arg(long, value_name = "NAME")]
    pub(crate) gpu_resource: Option<String>,
    /// Features of the queue, or LABEL=VALUE, that the nodes must have; join them with & or |
    #[arg(long, short = 'C', value_name = "FEATURES")]
    pub(crate) constraint: Option<Constraint>,
    /// Nodes to run on, such as node1,node2 or node[1-2]
    #[arg(long, short = 'w', value_name = "NODES")]
    pub(crate) nodelist: Option<Hostlist>,
    /// Nodes to avoid
    #[arg(long, short = 'x', value_name = "NODES")]
    pub(crate) exclude: Option<Hostlist>,
    /// Take all CPUs and GPUs of each node, and share it with no other job
    #[arg(long)]
    pub(crate) exclusive: bool,
    /// Working directory, which the job must share with this host [default: the current directory]
    #[arg(long, short = 'D', alias = "workdir", value_name = "DIR")]
    pub(crate) chdir: Option<String>,
    /// Environment variables for the job, separated by commas: ALL, NONE, NAME to copy yours, or NAME=VALUE
    /// [default: ALL]
    #[arg(long, value_name = "NAME[=VALUE]", value_delimiter = ',')]
    pub(crate) export: Vec<String>,
}

// The options of a script.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct BatchOptions {
    #[command(flatten)]
    pub(crate) job: JobOptions,
    /// Number of nodes, which start together [default: 1]
    #[arg(long, short = 'N', value_name = "N", value_parser = values::nodes)]
    pub(crate) nodes: Option<u32>,
    /// Number of tasks, such as MPI ranks, on all nodes together [default: one on each node]
    #[arg(long, value_name = "N", value_parser = values::count)]
    pub(crate) ntasks: Option<u32>,
    /// Number of tasks on each node
    #[arg(long, alias = "tasks-per-node", value_name = "N", value_parser = values::count)]
    pub(crate) ntasks_per_node: Option<u32>,
    /// How many copies of the script run, with the variables of PyTorch's launchers [default: once, without them]
    #[arg(long, value_name = "MODE")]
    pub(crate) launch: Option<Launch>,
    /// Run the script for each of these task IDs, such as 0-99, 1,5,7 or 0-20:4; append %N to run at most N at a time
    #[arg(long, short, value_name = "IDS")]
    pub(crate) array: Option<Array>,
    /// Jobs that must finish first: afterok:JOB, afternotok:JOB or afterany:JOB, separated by commas
    #[arg(long, short, value_name = "LIST", value_parser = values::dependencies)]
    pub(crate) dependency: Option<Box<[Dependency]>>,
    /// Signal to send before the time limit, such as USR1@120; with B:, only the script itself receives it
    #[arg(long, value_name = "[B:]SIGNAL[@SECONDS]", value_parser = values::signal)]
    pub(crate) signal: Option<Signal>,
    /// File for the output [default: slurm-%j.out, or slurm-%A_%a.out for an array]
    #[arg(long, short, value_name = "PATTERN")]
    pub(crate) output: Option<Pattern>,
    /// File for standard error [default: the output file]
    #[arg(long, short, value_name = "PATTERN")]
    pub(crate) error: Option<Pattern>,
    /// How to open existing output files [default: `append` after a requeue or if the name has the job's ID, otherwise
    /// `truncate`]
    #[arg(long, value_name = "MODE")]
    pub(crate) open_mode: Option<OpenMode>,
    /// Fail instead of running the script again after an eviction or the loss of a node
    #[arg(long, overrides_with = "requeue")]
    pub(crate) no_requeue: bool,
    /// Override --no-requeue
    #[arg(long)]
    pub(crate) requeue: bool,
    /// Print only the name of the Job, for use in --dependency
    #[arg(long)]
    pub(crate) parsable: bool,
    /// Wait until the job has finished, and exit with its exit code
    #[arg(long, short = 'W')]
    pub(crate) wait: bool,
    /// Do not print that the job was submitted
    #[arg(long, short = 'Q', hide = true)]
    pub(crate) quiet: bool,
    /// Treat #PBS and #BSUB lines as comments
    #[arg(long, hide = true)]
    pub(crate) ignore_pbs: bool,
    #[command(flatten)]
    pub(crate) site: SiteOptions,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Launch {
    Once,
    PerNode,
    PerTask,
}

impl Launch {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Once => "once",
            Self::PerNode => "per-node",
            Self::PerTask => "per-task",
        }
    }
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpenMode {
    Append,
    Truncate,
}

impl JobOptions {
    /// Returns the GPU type that the options name.
    pub(crate) fn gpu_type(&self) -> Result<Option<&str>, Error> {
        let requests = [&self.gpus, &self.gpus_per_node, &self.gpus_per_task, &self.gres];
        let mut names = requests.into_iter().flatten().filter_map(|gpus| gpus.gpu_type.as_deref());

        let first = names.next();
        if names.any(|other| Some(other) != first) {
            return Err(Error::Conflict("a job can have GPUs of only one type"));
        }
        Ok(first)
    }

    /// Whether the size of the job depends on that of its nodes.
    pub(crate) fn fills_nodes(&self) -> bool {
        self.exclusive || self.memory_request() == Some(0)
    }

    pub(crate) fn names_nodes(&self) -> bool {
        self.nodelist.iter().chain(&self.exclude).any(|list| !list.0.is_empty())
    }

    fn memory_request(&self) -> Option<u64> {
        self.mem.or(self.mem_per_cpu).or(self.mem_per_gpu)
    }

    /// One way to request CPUs or memory replaces the others.
    fn or(self, earlier: Self) -> Self {
        let cpu = if self.cpus_per_task.or(self.cpus_per_gpu).is_some() { &self } else { &earlier };
        let memory = if self.memory_request().is_some() { &self } else { &earlier };

        Self {
            cpus_per_task: cpu.cpus_per_task,
            cpus_per_gpu: cpu.cpus_per_gpu,
            mem: memory.mem,
            mem_per_cpu: memory.mem_per_cpu,
            mem_per_gpu: memory.mem_per_gpu,
            gpus: self.gpus.or(earlier.gpus),
            gpus_per_node: self.gpus_per_node.or(earlier.gpus_per_node),
            gpus_per_task: self.gpus_per_task.or(earlier.gpus_per_task),
            gres: self.gres.or(earlier.gres),
            job_name: self.job_name.or(earlier.job_name),
            queue: self.queue.or(earlier.queue),
            image: self.image.or(earlier.image),
            time: self.time.or(earlier.time),
            gpu_resource: self.gpu_resource.or(earlier.gpu_resource),
            constraint: self.constraint.or(earlier.constraint),
            nodelist: self.nodelist.or(earlier.nodelist),
            exclude: self.exclude.or(earlier.exclude),
            exclusive: self.exclusive || earlier.exclusive,
            chdir: self.chdir.or(earlier.chdir),
            export: if self.export.is_empty() { earlier.export } else { self.export },
        }
    }
}

impl BatchOptions {
    /// Whether `-o` has a value that it has in kubectl.
    #[must_use]
    pub fn has_format_as_output(&self) -> bool {
        self.output.as_ref().is_some_and(|file| matches!(&*file.text, "json" | "yaml"))
    }

    /// Like [`Self::or`], but a number of GPUs also replaces those of other options, as `--gpus` does a script's `--gres`.
    /// It keeps their GPU type, unless it has its own.
    pub(crate) fn overriding(mut self, mut earlier: Self) -> Self {
        let counts = [&mut self.job.gpus, &mut self.job.gpus_per_node, &mut self.job.gres];
        if let Some(gpus) = counts.into_iter().flatten().next() {
            let replaced =
                [earlier.job.gpus.take(), earlier.job.gpus_per_node.take(), earlier.job.gres.take()];
            let earlier_type = replaced.into_iter().flatten().find_map(|gpus| gpus.gpu_type);
            gpus.gpu_type = gpus.gpu_type.take().or(earlier_type.filter(|_| gpus.count > 0));
        }
        self.or(earlier)
    }

    /// Takes the options that are not set from `earlier`.
    pub(crate) fn or(self, earlier: Self) -> Self {
        Self {
            job: self.job.or(earlier.job),
            nodes: self.nodes.or(earlier.nodes),
            ntasks: self.ntasks.or(earlier.ntasks),
            ntasks_per_node: self.ntasks_per_node.or(earlier.ntasks_per_node),
            launch: self.launch.or(earlier.launch),
            array: self.array.or(earlier.array),
            dependency: self.dependency.or(earlier.dependency),
            signal: self.signal.or(earlier.signal),
            output: self.output.or(earlier.output),
            error: self.error.or(earlier.error),
            open_mode: self.open_mode.or(earlier.open_mode),
            no_requeue: self.no_requeue || earlier.no_requeue && !self.requeue,
            requeue: self.requeue,
            parsable: self.parsable || earlier.parsable,
            wait: self.wait || earlier.wait,
            quiet: self.quiet || earlier.quiet,
            ignore_pbs: self.ignore_pbs || earlier.ignore_pbs,
            site: self.site.or(earlier.site),
        }
    }
}
