//! Assembles the launcher: the shell script that prepares a pod and supervises the user's script.
//!
//! It runs in the user's image, so it needs only a POSIX shell and the programs that BusyBox and coreutils both have.
//! Every pod has a copy, so comments and unused parts are left out.

use crate::options::{Launch, OpenMode};
use crate::pattern::Pattern;
use crate::script::SLURM_COMMANDS;
use crate::{Plan, Script};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The main process of an interactive job.
pub(crate) const IDLE: &str = "trap 'exit 0' TERM; while :; do sleep 3600 & wait; done";

/// Returns the files of `/orlop/job`, by name.
pub(crate) fn files(plan: &Plan) -> BTreeMap<&'static str, String> {
    let mut files = BTreeMap::new();
    let mut launcher = settings(plan) + &compact(include_str!("launcher/environment.sh"));

    if let Some(script) = &plan.script {
        launcher += &batch(plan, script);
        files.insert("script", script.text.clone());
        files.insert("commands", commands(plan, script));
        files.insert("bashrc", compact(include_str!("launcher/bashrc.sh")));
        files.insert("shrc", compact(include_str!("launcher/shrc.sh")));
    } else {
        launcher += &compact(include_str!("launcher/shell.sh"));
    }
    files.insert("launcher", launcher);

    // Open MPI needs an agent even on one node, where it does not call it.
    let agent = if plan.has_workers() { include_str!("launcher/agent.sh") } else { "exit 255" };
    files.insert("agent", format!("#!/bin/sh\n{}", compact(agent)));
    files
}

/// Returns the program that stands for Slurm's commands.
fn commands(plan: &Plan, script: &Script) -> String {
    const SRUN: [&str; 4] = [
        include_str!("commands/options.sh"),
        include_str!("commands/placement.sh"),
        include_str!("commands/tasks.sh"),
        include_str!("commands/srun.sh"),
    ];

    // Thousands of pods would each store it.
    let srun = match plan.options.array.is_none() || script.text.contains("srun") {
        true => SRUN.concat(),
        false => "srun() { abort 'an array has srun only if its script contains that word'; }\n".to_owned(),
    };
    let parts = [
        include_str!("commands/abort.sh"),
        include_str!("commands/directory.sh"),
        &path_tests(plan),
        &srun,
        include_str!("commands/main.sh"),
    ];
    format!("#!/bin/sh\n{}", compact(&parts.concat()))
}

/// Returns the functions `is_shared PATH` and `is_absent PATH`.
fn path_tests(plan: &Plan) -> String {
    let pattern = |path: &PathBuf| format!("{}/*", quote(&path.to_string_lossy()));
    let function = |name: &str, patterns: Vec<String>| {
        let cases: String = patterns.iter().flat_map(|pattern| [pattern, ") return 0 ;; "]).collect();
        format!("{name}() {{ case $1/ in {cases}esac; return 1; }}\n")
    };

    // Without a home, no path of the script is meant for the client.
    let shared = match plan.context.home {
        Some(_) => plan.context.shared_directories().map(pattern).collect(),
        None => vec!["*".to_owned()],
    };

    function("is_shared", shared) + &function("is_absent", Vec::new())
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

    if plan.allocation.nodes > 1 {
        text += &compact(include_str!("launcher/peers.sh"));
    }
    if plan.has_workers() {
        text += &compact(include_str!("launcher/workers.sh"));
    }

    text += &provide_commands(plan, script);
    text += &start_script(plan, script);

    if let Some(signal) = options.signal {
        text += &compact(include_str!("launcher/signal.sh"));
        text += &format!(
            "send_warning {} {} {} {} &\n",
            signal.name, signal.number, signal.seconds, signal.is_script_only
        );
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

fn fence(plan: &Plan) -> String {
    let jobs: Vec<_> = plan.dependencies.iter().map(|dependency| quote(&dependency.job)).collect();

    format!("{}fence {}\n", compact(include_str!("launcher/fence.sh")), jobs.join(" "))
}

fn provide_commands(plan: &Plan, script: &Script) -> String {
    let copies = match plan.options.launch {
        Some(Launch::Once) => 1,
        Some(Launch::PerTask) => plan.allocation.tasks,
        Some(Launch::PerNode) | None => plan.allocation.nodes,
    };

    // A script that tests for `module` can do without it.
    let modules = if script.probes("module") { "" } else { " module ml" };
    let uses_modules = if script.calls("module") || script.calls("ml") { "1" } else { "" };
    format!(
        "{}provide_commands {copies} {}{modules}\n_modules={uses_modules}\n",
        compact(include_str!("launcher/commands.sh")),
        SLURM_COMMANDS.join(" ")
    )
}

fn start_script(plan: &Plan, script: &Script) -> String {
    let mut interpreter: Vec<_> = script.interpreter().into_iter().map(quote).collect();
    if interpreter.is_empty() {
        interpreter.push("\"$(command -v bash || echo /bin/sh)\"".to_owned());
    }
    let mode = match plan.options.launch {
        Some(Launch::Once) => "once",
        Some(Launch::PerTask) => "per-task",
        Some(Launch::PerNode) | None => "per-node",
    };

    let guard = if plan.has_workers() { "[ $_node != 0 ] || " } else { "" };
    let arguments: Vec<_> = plan.arguments.iter().map(|argument| quote(argument)).collect();
    format!(
        "{guard}start_script {mode} {} /orlop/job/script {}\n",
        interpreter.join(" "),
        arguments.join(" ")
    )
}

/// Returns the arguments FILE and TRUNCATE of `copy_output`.
fn output_file(pattern: &Pattern, mode: Option<OpenMode>) -> String {
    // A file with the job's ID exists only if the job was requeued, and its earlier output is then worth keeping.
    let truncate = match mode.map_or(pattern.is_per_job, |mode| mode == OpenMode::Append) {
        true => "0",
        false if pattern.is_per_node => "1",
        false => "$((_node == 0))",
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
