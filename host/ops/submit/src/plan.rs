//! Combines the command line, the script and the queue's defaults, and checks the result.

use crate::allocation::Allocation;
use crate::array::Array;
use crate::context::Queue;
use crate::options::Launch;
use crate::{BatchOptions, Context, Error, JobOptions, Script, environment};
use orlop_batch::{Dependency, Span};
use std::collections::BTreeMap;

/// Leaves room in a pod's name for the ID, the index and a random suffix.
const MAX_NAME_PREFIX: usize = 32;
/// The size of the script and its arguments in all pods together.
const MAX_TOTAL_BYTES: usize = 128 << 20;
/// The time limit of a shell if the queue sets none.
const SHELL_TIME_LIMIT: Span = Span(8 * 3_600_000);

/// A job that is ready to be created.
#[derive(Debug)]
pub struct Plan {
    /// The name of the Job.
    pub name: String,
    /// What the user requested and does not get.
    pub warnings: Vec<String>,
    /// The Jobs that must finish first. The caller replaces job IDs with names.
    pub dependencies: Vec<Dependency>,
    pub(crate) context: Context,
    pub(crate) options: BatchOptions,
    pub(crate) queue: Queue,
    pub(crate) image: String,
    pub(crate) time_limit: Option<Span>,
    pub(crate) allocation: Allocation,
    pub(crate) exports: BTreeMap<String, String>,
    /// `None` for a shell.
    pub(crate) script: Option<Script>,
    pub(crate) arguments: Vec<String>,
}

impl Plan {
    /// Plans a script. `flags` override its `#SBATCH` lines.
    ///
    /// # Errors
    /// A line is invalid, options conflict, or the queue does not accept the job.
    pub fn batch(
        context: Context,
        flags: BatchOptions,
        script: Script,
        arguments: Vec<String>,
    ) -> Result<Self, Error> {
        let mut warnings = flags.warnings(&context).into_iter().map(str::to_owned).collect();
        let mut options = flags.or(script.options(&context, &mut warnings)?);
        options.launch.get_or_insert(if script.calls_mpirun() { Launch::Once } else { Launch::PerNode });

        let plan = Self::new(context, options, &script.name)?;
        let bytes = script.text.len() + arguments.concat().len();
        if bytes.saturating_mul(plan.pods() as usize) > MAX_TOTAL_BYTES {
            return Err(Error::LargeTotal { pods: plan.pods() });
        }
        if plan.allocation.nodes > 1 && plan.options.array.is_some() {
            return Err(Error::Conflict(
                "a task of an array has one node; submit a job for each task instead",
            ));
        }
        if plan.has_workers() && plan.context.home.is_none() {
            return Err(Error::Conflict(
                "mpirun reaches the other nodes through your home directory, but this namespace has none; \
                 ask an administrator to run `orlop queue add-user`, or pass --launch=per-node",
            ));
        }

        if plan.options.signal.is_some() && plan.time_limit.is_none() {
            warnings.push("--signal has no effect without a time limit; add --time".to_owned());
        }
        Ok(Self { warnings, script: Some(script), arguments, ..plan })
    }

    /// Plans an interactive shell.
    ///
    /// # Errors
    /// Options conflict, or the queue does not accept the job.
    pub fn shell(context: Context, job: JobOptions) -> Result<Self, Error> {
        let options = BatchOptions { job, ..BatchOptions::default() };
        let warnings = options.warnings(&context).into_iter().map(str::to_owned).collect();
        let plan = Self::new(context, options, "shell")?;

        // Without a limit of its own, the queue would take the shell's lease for one.
        Ok(Self { warnings, time_limit: plan.time_limit.or(Some(SHELL_TIME_LIMIT)), ..plan })
    }

    fn new(context: Context, mut options: BatchOptions, default_name: &str) -> Result<Self, Error> {
        let queue = context.queue(options.job.queue.as_deref())?;
        let image = options.job.image.clone().or_else(|| queue.default_image.clone());
        let job_name = options.job.job_name.get_or_insert_with(|| default_name.to_owned());

        Ok(Self {
            name: format!("{}-{}", name_prefix(job_name), context.id),
            warnings: Vec::new(),
            dependencies: options.dependency.take().unwrap_or_default().into(),
            image: image.ok_or_else(|| Error::NoImage { queue: queue.name.clone() })?,
            time_limit: queue.time_limit(options.job.time)?,
            allocation: Allocation::new(&options)?,
            exports: environment::exports(&options.job.export, &context)?,
            script: None,
            arguments: Vec::new(),
            context,
            options,
            queue,
        })
    }

    pub(crate) fn pods(&self) -> u32 {
        self.options.array.as_ref().map_or(self.allocation.nodes, Array::count)
    }

    /// Whether the job has nodes that only wait for `mpirun`.
    pub(crate) fn has_workers(&self) -> bool {
        self.allocation.nodes > 1 && self.options.launch == Some(Launch::Once)
    }
}

/// Converts any text to the start of a DNS label.
fn name_prefix(job_name: &str) -> String {
    let stem =
        [".sh", ".sbatch", ".slurm", ".py"].into_iter().find_map(|suffix| job_name.strip_suffix(suffix));
    let words = stem.unwrap_or(job_name).split(|c: char| !c.is_ascii_alphanumeric());
    let mut prefix = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
    prefix.truncate(MAX_NAME_PREFIX);
    if prefix.is_empty() { "job".to_owned() } else { prefix.trim_end_matches('-').to_ascii_lowercase() }
}
