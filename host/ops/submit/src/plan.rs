//! Combines the command line, the script and the queue's defaults, and checks the result.

use crate::allocation::Allocation;
use crate::array::Array;
use crate::context::Queue;
use crate::options::{Launch, OpenMode};
use crate::placement::Placement;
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
    /// What the user may not expect. The job is the same as under Slurm.
    pub notes: Vec<String>,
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
    pub(crate) placement: Placement,
    pub(crate) directory: PathBuf,
    pub(crate) exports: BTreeMap<String, String>,
    /// `None` for a shell.
    pub(crate) script: Option<Script>,
    pub(crate) arguments: Vec<String>,
}

impl Plan {
    /// Plans a script. `flags` override the `SBATCH_*` variables, which override its `#SBATCH` lines.
    ///
    /// # Errors
    /// A line is invalid, options conflict, or the queue does not accept the job.
    pub fn batch(
        context: Context,
        flags: BatchOptions,
        script: Script,
        arguments: Vec<String>,
    ) -> Result<Self, Error> {
        let mut notes = Vec::new();
        let directives = directives::read(&script.text, &mut notes)?;
        let options =
            flags.overriding(directives::read_variables(&context.variables)?.overriding(directives));
        if !options.ignore_pbs {
            directives::refuse_foreign(&script.text)?;
        }

        let mut plan = Self { notes, arguments, ..Self::new(context, options, &script.name)? };
        plan.check_nodes()?;
        plan.check_size(&script)?;
        plan.check_files()?;
        plan.add_notes();

        Ok(Self { script: Some(script), ..plan })
    }

    /// Plans an interactive shell, or a command in a terminal.
    ///
    /// # Errors
    /// Options conflict, or the queue does not accept the job.
    pub fn shell(context: Context, job: JobOptions, has_command: bool) -> Result<Self, Error> {
        let mut options = BatchOptions { job, ..BatchOptions::default() };
        let mut notes = Vec::new();

        // The user sees where a shell is before any command runs.
        if !has_command && options.job.chdir.is_none() && context.working_directory(None).is_err() {
            notes.push("the job cannot see the current directory, so it starts in your home".to_owned());
            options.job.chdir = Some("~".to_owned());
        }
        let plan = Self::new(context, options, "shell")?;

        // Without a limit of its own, the queue would take the shell's lease for one.
        Ok(Self { notes, time_limit: plan.time_limit.or(Some(SHELL_TIME_LIMIT)), ..plan })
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

    /// Whether the submitter waits until the job has finished.
    #[must_use]
    pub const fn waits(&self) -> bool {
        self.options.wait
    }

    /// Returns the line that reports the submission. `sbatch` prints the job's ID, which scripts take for a number.
    #[must_use]
    pub fn confirmation(&self) -> Option<String> {
        let job =
            if self.context.enclosing.is_some() { self.context.id.to_string() } else { self.name.clone() };
        match self.options.parsable {
            true => Some(job),
            false => (!self.options.quiet).then(|| format!("Submitted batch job {job}")),
        }
    }

    fn add_notes(&mut self) {
        let options = &self.options;
        let is_set = |entry: &String| {
            entry.contains('=')
                || environment::is_keyword(entry)
                || self.context.variables.contains_key(entry)
        };
        let wants_mail =
            options.site.mail_type.as_ref().is_some_and(|kinds| !kinds.eq_ignore_ascii_case("NONE"));

        let notes = [
            (
                self.context.working_directory(None).is_err(),
                "the job cannot see the current directory, its SLURM_SUBMIT_DIR",
            ),
            (
                options.signal.is_some() && self.time_limit.is_none(),
                "the job has no time limit, so --signal is never due; add --time",
            ),
            (!options.job.export.iter().all(is_set), "--export names a variable that is not set"),
            (wants_mail, "this cluster sends no mail"),
        ];
        self.notes.extend(notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned()));
    }

    fn check_nodes(&self) -> Result<(), Error> {
        if self.allocation.nodes > 1 && self.options.array.is_some() {
            return Err(Error::Conflict(
                "a task of an array has one node; submit a job for each task instead",
            ));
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
        let enclosing_image = context.enclosing.as_ref().map(|job| &job.image);
        let image = options.job.image.as_ref().or(enclosing_image).or(queue.default_image.as_ref()).cloned();
        let (allocation, placement) = allocate(&context, &options, &queue)?;
        let job_name = options.job.job_name.get_or_insert_with(|| default_name.to_owned());

        Ok(Self {
            name: format!("{}-{}", name_prefix(job_name), context.id),
            notes: Vec::new(),
            dependencies: options.dependency.take().unwrap_or_default().into(),
            predecessors: Vec::new(),
            image: image.ok_or_else(|| Error::NoImage { queue: queue.name.clone() })?,
            time_limit: queue.time_limit(options.job.time)?,
            allocation,
            placement,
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
        self.allocation.nodes > 1 && self.launch() == Launch::Once
    }

    pub(crate) fn launch(&self) -> Launch {
        self.options.launch.unwrap_or(Launch::Once)
    }
}

fn allocate(
    context: &Context,
    options: &BatchOptions,
    queue: &Queue,
) -> Result<(Allocation, Placement), Error> {
    let job = &options.job;
    let mut allocation = Allocation::new(options)?;
    let mut placement = Placement::new(job, queue)?;
    if !job.names_nodes() && !job.fills_nodes() {
        return Ok((allocation, placement));
    }

    let nodes =
        context.nodes.as_ref().ok_or_else(|| Error::NeedsNodes { selectors: placement.selectors() })?;
    placement.select_by_name(job, nodes)?;
    if job.fills_nodes() {
        let size = placement.select_size(&allocation, nodes)?;
        allocation.fill(job, size);
    }
    Ok((allocation, placement))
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
