//! The options of `sbatch` that describe a job to a site's accounting, mail or topology plugins, or that permit what
//! the queue never does. A Slurm without those plugins accepts them and runs the job in the same way, and so does Orlop.
//!
//! An option belongs here only if that holds for every value that its parser accepts.

use crate::error::Expected;

// A doc comment would become the help text of the command.
#[derive(clap::Args, Clone, Debug, Default)]
pub(crate) struct SiteOptions {
    /// Becomes SLURM_JOB_ACCOUNT
    #[arg(long, short = 'A', hide = true)]
    pub(crate) account: Option<String>,
    /// Needs a mail program
    #[arg(long, hide = true)]
    pub(crate) mail_type: Option<String>,
    /// Needs a mail program
    #[arg(long, hide = true)]
    mail_user: Option<String>,
    /// Needs accounting
    #[arg(long, short, hide = true)]
    qos: Option<String>,
    /// Needs accounting
    #[arg(long, hide = true)]
    wckey: Option<String>,
    /// Appears in `scontrol show job`
    #[arg(long, hide = true)]
    pub(crate) comment: Option<String>,
    /// Needs accounting
    #[arg(long, hide = true)]
    acctg_freq: Option<String>,
    /// Needs accounting
    #[arg(long, hide = true)]
    profile: Option<String>,
    /// Needs a topology of switches
    #[arg(long, hide = true)]
    switches: Option<String>,
    /// Needs a topology of cores and GPUs
    #[arg(long, hide = true, value_parser = ["enforce-binding", "disable-binding"])]
    gres_flags: Option<String>,
    /// Needs a topology of cores and GPUs
    #[arg(long, hide = true, value_parser = ["none", "closest"])]
    gpu_bind: Option<String>,
    /// Each CPU counts as a core
    #[arg(long, hide = true, value_parser = ["nomultithread", "multithread", "compute_bound", "memory_bound"])]
    hint: Option<String>,
    /// Each CPU counts as a core
    #[arg(long, hide = true, value_parser = ["1"])]
    threads_per_core: Option<String>,
    /// Each CPU counts as a core
    #[arg(long, hide = true, value_parser = ["1"])]
    ntasks_per_core: Option<String>,
    /// Tasks are always distributed in blocks
    #[arg(long, short = 'm', hide = true, value_parser = block_distribution)]
    distribution: Option<String>,
    /// A job with a failed dependency always keeps waiting
    #[arg(long, hide = true, value_parser = ["no"])]
    kill_on_invalid_dep: Option<String>,
    /// The script always starts when all nodes are ready
    #[arg(long, hide = true, value_parser = ["0", "1"])]
    wait_all_nodes: Option<String>,
    /// Permits a shorter time limit
    #[arg(long, hide = true)]
    time_min: Option<String>,
    /// Permits sharing CPUs
    #[arg(long, short = 's', hide = true)]
    oversubscribe: bool,
    /// A range of nodes always gives its minimum
    #[arg(long, hide = true)]
    use_min_nodes: bool,
    /// The job has the variables of the submitter's login anyway
    #[arg(long, hide = true)]
    get_user_env: bool,
    /// There is no further output
    #[arg(long, short, hide = true, action = clap::ArgAction::Count)]
    verbose: u8,
}

impl SiteOptions {
    /// Takes the options that are read later from `earlier`, if they are not set.
    pub(crate) fn or(self, earlier: Self) -> Self {
        Self {
            account: self.account.or(earlier.account),
            comment: self.comment.or(earlier.comment),
            mail_type: self.mail_type.or(earlier.mail_type),
            ..Self::default()
        }
    }
}

/// The parts after the first are about sockets and cores.
fn block_distribution(text: &str) -> Result<String, Expected> {
    match text.split(':').next() {
        Some("block") if !text.contains(',') => Ok(text.to_owned()),
        _ => Err(Expected("block, which is the only distribution of tasks")),
    }
}
