//! Combines the command line, the script and the queue's defaults, and checks the result.

use crate::allocation::Allocation;
use crate::array::Array;
use crate::context::Queue;
use crate::options::{Launch, OpenMode};
use crate::{BatchOptions, Context, Error, JobOptions, Script, directives, environment};
use orlop_batch::{Dependency, Span};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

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
    /// The names of those Jobs, which the caller adds. A dependency on a deleted one names its QueuedJob.
    pub predecessors: Vec<String>,
    /// Where the caller has stored [`Plan::environment`].
    pub environment_file: Option<PathBuf>,
    pub(crate) context: Context,
    pub(crate) options: BatchOptions,
    pub(crate) queue: Queue,
    pub(crate) image: String,
    pub(crate) time_limit: Option<Span>,
    pub(crate) allocation: Allocation,
    pub(crate) directory: PathBuf,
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
        let options = flags.or(directives::read(&script.text, &context, &mut warnings)?);

        let mut plan = Self { warnings, arguments, ..Self::new(context, options, &script.name)? };
        plan.choose_launch(&script)?;
        plan.check_size(&script)?;
        plan.check_files()?;

        if plan.context.working_directory(None).is_err() {
            plan.warnings.push("the job cannot see the current directory, its SLURM_SUBMIT_DIR".to_owned());
        }
        plan.warn_about_input_variables();
        if plan.options.signal.is_some() && plan.time_limit.is_none() {
            plan.warnings.push("--signal has no effect without a time limit; add --time".to_owned());
        }

        Ok(Self { script: Some(script), ..plan })
    }

    /// Plans an interactive shell, or a command in a terminal.
    ///
    /// # Errors
    /// Options conflict, or the queue does not accept the job.
    pub fn shell(context: Context, job: JobOptions, has_command: bool) -> Result<Self, Error> {
        let mut options = BatchOptions { job, ..BatchOptions::default() };
        let mut warnings: Vec<_> = options.warnings(&context).into_iter().map(str::to_owned).collect();

        // The user sees where a shell is before any command runs.
        if !has_command && options.job.chdir.is_none() && context.working_directory(None).is_err() {
            warnings.push("the job cannot see the current directory, so it starts in your home".to_owned());
            options.job.chdir = Some("~".to_owned());
        }
        let plan = Self::new(context, options, "shell")?;

        // Without a limit of its own, the queue would take the shell's lease for one.
        Ok(Self { warnings, time_limit: plan.time_limit.or(Some(SHELL_TIME_LIMIT)), ..plan })
    }

    /// Keeps the job from truncating its output files, and returns those whose names are known now. It returns none if
    /// the user has asked to append to them.
    pub fn protect_output(&mut self, output: bool, error: bool) -> Vec<PathBuf> {
        if self.options.open_mode.replace(OpenMode::Append) == Some(OpenMode::Append) {
            return Vec::new();
        }

        let patterns =
            [self.options.output.as_ref().filter(|_| output), self.options.error.as_ref().filter(|_| error)];
        patterns.into_iter().flatten().filter_map(|it| it.literal(&self.context, &self.directory)).collect()
    }

    /// Returns the directories that the job has besides its image.
    pub fn shared_directories(&self) -> impl Iterator<Item = &Path> {
        self.context.shared_directories()
    }

    /// `sbatch` takes options from these.
    fn warn_about_input_variables(&mut self) {
        let names = self.context.variables.keys().map(String::as_str);
        let names: Vec<_> = names.filter(|name| name.starts_with("SBATCH_")).collect();
        if !names.is_empty() {
            self.warnings.push(format!("{}: ignored; use flags or #SBATCH lines", names.join(", ")));
        }
    }

    fn choose_launch(&mut self, script: &Script) -> Result<(), Error> {
        if self.allocation.nodes == 1 {
            self.options.launch = self.options.launch.or(script.launch()).or(Some(Launch::PerNode));
            return Ok(());
        }
        if self.options.array.is_some() {
            return Err(Error::Conflict(
                "a task of an array has one node; submit a job for each task instead",
            ));
        }

        if self.options.launch.is_none() {
            let launch = script.launch();
            let warning = match launch {
                Some(Launch::Once) => None,
                Some(_) => Some("a copy of the script runs on each node, unlike under Slurm; see --launch"),
                None => Some("the script runs only on the first node, as under Slurm; see --launch"),
            };
            self.warnings.extend(warning.map(str::to_owned));
            self.options.launch = launch.or(Some(Launch::Once));
        }
        if self.has_workers() && self.context.home.is_none() {
            return Err(Error::Conflict(
                "srun and mpirun reach the other nodes through your home directory, but this namespace has none; \
                 ask an administrator to run `orlop queue add-user`, or pass --launch=per-node",
            ));
        }
        Ok(())
    }

    fn check_size(&self, script: &Script) -> Result<(), Error> {
        let bytes = script.text.len() + self.arguments.concat().len();
        if bytes.saturating_mul(self.pods() as usize) > MAX_TOTAL_BYTES {
            return Err(Error::LargeTotal { pods: self.pods() });
        }
        Ok(())
    }

    fn check_files(&self) -> Result<(), Error> {
        let mut files = self.options.output.iter().chain(&self.options.error);
        files.try_for_each(|file| file.check_shared(&self.context, &self.directory))
    }

    fn new(context: Context, mut options: BatchOptions, default_name: &str) -> Result<Self, Error> {
        let queue = context.queue(options.job.queue.as_deref())?;
        let image = options.job.image.clone().or_else(|| queue.default_image.clone());
        let job_name = options.job.job_name.get_or_insert_with(|| default_name.to_owned());

        Ok(Self {
            name: format!("{}-{}", name_prefix(job_name), context.id),
            warnings: Vec::new(),
            dependencies: options.dependency.take().unwrap_or_default().into(),
            predecessors: Vec::new(),
            image: image.ok_or_else(|| Error::NoImage { queue: queue.name.clone() })?,
            time_limit: queue.time_limit(options.job.time)?,
            allocation: Allocation::new(&options)?,
            directory: context.working_directory(options.job.chdir.as_deref())?,
            exports: environment::exports(&options.job.export, &context),
            environment_file: None,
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

    /// Whether the job has nodes that only wait for `srun` or `mpirun`.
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
