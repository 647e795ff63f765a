//! Assembles the launcher: the shell script that prepares a pod and supervises the user's script.
//!
//! It runs in the user's image, so it needs only a POSIX shell and the programs that BusyBox and coreutils both have.
//! Every pod has a copy, so comments and unused parts are left out.

use crate::options::{Launch, OpenMode};
use crate::pattern::Pattern;
use crate::{Plan, Script, description};
use std::collections::BTreeMap;

/// The main process of an interactive job.
pub(crate) const IDLE: &str = "trap 'exit 0' TERM; while :; do sleep 3600 & wait; done";

/// The commands of Slurm that a script finds even if it replaces its PATH. `commands/main.sh` says what each does.
pub(crate) const COMMANDS: [&str; 8] =
    ["srun", "sbatch", "scancel", "scontrol", "squeue", "salloc", "sbcast", "sinfo"];
/// These are only on the job's own PATH.
const RARE_COMMANDS: &str =
    "sacct sacctmgr sattach scrontab sdiag sgather sprio sreport sshare sstat strigger";

/// The program that stands for all of them.
const PROGRAM: [&str; 13] = [
    include_str!("commands/abort.sh"),
    include_str!("commands/directory.sh"),
    include_str!("commands/queries.sh"),
    include_str!("commands/signals.sh"),
    include_str!("commands/control.sh"),
    include_str!("commands/options.sh"),
    include_str!("commands/placement.sh"),
    include_str!("commands/lines.sh"),
    include_str!("commands/task_environment.sh"),
    include_str!("commands/tasks.sh"),
    include_str!("commands/mpi.sh"),
    include_str!("commands/srun.sh"),
    include_str!("commands/main.sh"),
];

/// Returns the files of `/orlop/job`, by name.
pub(crate) fn files(plan: &Plan) -> BTreeMap<&'static str, String> {
    let mut files = BTreeMap::new();
    let mut launcher = settings(plan) + &compact(include_str!("launcher/environment.sh"));
    files.insert("inherit", compact(include_str!("launcher/inherit.sh")));

    if let Some(script) = &plan.script {
        launcher += &batch(plan, script);
        // Scripts test for this name to learn that they are a copy.
        files.insert("slurm_script", script.text.clone());
    } else {
        launcher += &read_environment(plan);
        launcher += &provide_commands(plan);
        launcher += &compact(include_str!("launcher/shell.sh"));
    }
    files.insert("launcher", launcher);
    files.insert("commands", format!("#!/bin/sh\n{}{}", quoted_settings(plan), compact(&PROGRAM.concat())));
    files.insert("description", description::lines(plan));
    files.insert("bashrc", compact(include_str!("launcher/bashrc.sh")));
    files.insert("shrc", compact(include_str!("launcher/shrc.sh")));

    // Open MPI needs an agent even on one node, where it does not call it.
    let agent = if plan.has_workers() { include_str!("launcher/agent.sh") } else { "exit 255" };
    files.insert("agent", format!("#!/bin/sh\n{}", compact(agent)));
    files
}

fn settings(plan: &Plan) -> String {
    let ranges = plan.options.array.iter().flat_map(|array| &array.ranges);
    let ranges: Vec<_> =
        ranges.map(|range| format!("{}:{}:{}", range.first, range.step, range.count())).collect();

    format!(
        "_id={} _tasks={} _array='{}' _umask={:04o} _directory={}\n",
        plan.context.id,
        plan.allocation.tasks,
        ranges.join(" "),
        plan.context.umask,
        quote(&plan.directory.to_string_lossy()),
    )
}

/// The settings that can contain any text. With most of them, `commands/control.sh` reaches the cluster as the submitter.
fn quoted_settings(plan: &Plan) -> String {
    let credentials = &plan.context.credentials;
    let files: Vec<_> = credentials.files.iter().map(|file| file.to_string_lossy()).collect();

    format!(
        "_job_kubeconfig={} _job_context={} _job_namespace={} _job_queue={} _job_image={} _job_gpu_type={}\n",
        quote(&files.join(":")),
        quote(&credentials.context),
        quote(&plan.context.namespace),
        quote(&plan.queue.name),
        quote(&plan.image),
        quote(plan.options.job.gpu_type().ok().flatten().unwrap_or_default()),
    )
}

fn batch(plan: &Plan, script: &Script) -> String {
    let options = &plan.options;
    let mut text = compact(include_str!("launcher/batch.sh"));

    if plan.context.home.is_some() {
        text += &fence(plan);

        let default = if options.array.is_some() { "slurm-%A_%a.out" } else { "slurm-%j.out" };
        let output = options.output.clone().or_else(|| default.parse().ok());
        if let Some(output) = &output {
            text += &format!(
                "copy_output out {}\nexec >/orlop/run/out\n",
                output_file(output, options.open_mode)
            );
        }
        text += &match &options.error {
            Some(error) => format!(
                "copy_output err {} >&2\nexec 2>/orlop/run/err\n",
                output_file(error, options.open_mode)
            ),
            None => "exec 2>&1\n".to_owned(),
        };
    }

    // Its note on variables that do not apply belongs in the output file.
    text += &read_environment(plan);

    if plan.has_workers() {
        text += &compact(include_str!("launcher/workers.sh"));
    }
    if plan.allocation.nodes > 1 {
        text += &compact(include_str!("launcher/peers.sh"));
    }

    text += &provide_commands(plan);
    text += &start_script(plan, script);

    if let Some(signal) = options.signal {
        text += &compact(include_str!("launcher/signal.sh"));
        let target = match plan.launch() {
            _ if signal.is_script_only => "batch",
            Launch::Once => "steps",
            Launch::PerNode | Launch::PerTask => "handlers",
        };
        text += &format!("send_warning {} {} {} {target} &\n", signal.name, signal.number, signal.seconds);
    }

    if plan.has_workers() {
        text += "[ $_node = 0 ] || serve_requests\n";
    }
    text += "wait_for_script\n";
    if plan.allocation.nodes > 1 && !plan.has_workers() {
        text += "keep_name\n";
    }
    text
}

fn read_environment(plan: &Plan) -> String {
    let files = plan.environment_file.iter();
    files.map(|file| format!("read_environment {}\n", quote(&file.to_string_lossy()))).collect()
}

fn fence(plan: &Plan) -> String {
    let jobs: Vec<_> = plan.predecessors.iter().map(|job| quote(job)).collect();

    format!("{}fence {}\n", compact(include_str!("launcher/fence.sh")), jobs.join(" "))
}

fn provide_commands(plan: &Plan) -> String {
    let copies = match plan.launch() {
        Launch::Once => 1,
        Launch::PerNode => plan.allocation.nodes,
        Launch::PerTask => plan.allocation.tasks,
    };

    let limit = plan.time_limit.map(|limit| limit.0.div_ceil(1000).to_string()).unwrap_or_default();
    let flag = |is_set: bool| if is_set { "1" } else { "" };
    let settings = format!(
        "_job_copies={copies} _job_limit={limit} _job_is_shell={} _job_may_requeue={} _job_cpus_per_task={} \
         _job_step_gpus={}",
        flag(plan.script.is_none()),
        flag(!plan.options.no_requeue),
        plan.options.job.cpus_per_task.unwrap_or(1),
        plan.allocation.requested_gpus_per_node,
    );

    format!(
        "{}provide_commands '{settings}' {} {RARE_COMMANDS}\n",
        compact(include_str!("launcher/commands.sh")),
        COMMANDS.join(" ")
    )
}

fn start_script(plan: &Plan, script: &Script) -> String {
    let mut interpreter: Vec<_> = script.interpreter().into_iter().map(quote).collect();
    if interpreter.is_empty() {
        interpreter.push("\"$(command -v bash || echo /bin/sh)\"".to_owned());
    }
    let mode = plan.launch().name();

    let guard = if plan.has_workers() { "[ $_node != 0 ] || " } else { "" };
    let arguments: Vec<_> = plan.arguments.iter().map(|argument| quote(argument)).collect();
    format!(
        "{guard}start_script {mode} {} /orlop/job/slurm_script {}\n",
        interpreter.join(" "),
        arguments.join(" ")
    )
}

/// Returns the arguments FILE and TRUNCATE of `copy_output`.
fn output_file(pattern: &Pattern, mode: Option<OpenMode>) -> String {
    // As on a Slurm with JobFileAppend, the output of an earlier attempt is kept unless the user says otherwise.
    let is_first_writer = if pattern.is_per_node { "1" } else { "_node == 0" };
    let truncate = match mode {
        Some(OpenMode::Append) => "0".to_owned(),
        Some(OpenMode::Truncate) => format!("$(({is_first_writer}))"),
        None if pattern.is_per_job => "0".to_owned(),
        None => format!("$(({is_first_writer} && _restarts == 0))"),
    };
    format!("{} {truncate}", pattern.word)
}

fn compact(source: &str) -> String {
    let lines = source.lines().map(str::trim_start).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// Returns a shell word that expands to `text`.
pub(crate) fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests;
