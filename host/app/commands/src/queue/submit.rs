//! `orlop queue submit`

pub(super) mod arguments;
mod trailing;

use super::{Scope, report};
use crate::terminal;
use anyhow::{Context, Result, ensure};
use orlop_queue_admin::{Submitter, submit};
use orlop_submit::{BatchOptions, MAX_SCRIPT_BYTES, Plan, Script};
use std::fs::File;
use std::io::{IsTerminal, Read, stdin};
use std::path::{Path, PathBuf};
use trailing::TrailingOptions;

#[derive(clap::Args, Debug)]
#[command(args_override_self = true)]
pub(crate) struct SubmitArgs {
    // This is first, because the other fields remove their values from the matches.
    #[command(flatten)]
    trailing: TrailingOptions,
    /// Script to run; flags override its #SBATCH lines [default: standard input]
    script: Option<PathBuf>,
    /// Arguments of the script; write `--` before them if one is a long option of this command
    #[arg(value_name = "ARGUMENT")]
    arguments: Vec<String>,
    /// Run this shell command instead of a script
    #[arg(long, value_name = "COMMAND", conflicts_with = "script")]
    wrap: Option<String>,
    #[command(flatten)]
    options: BatchOptions,
    /// Print the objects as YAML, without creating them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    scope: Scope,
}

pub(super) async fn run(args: &SubmitArgs) -> Result<()> {
    let script = read_script(args.wrap.as_deref(), args.script.as_deref())?;
    ensure!(
        !args.dry_run || !args.options.has_format_as_output(),
        "here -o names the job's output file; --dry-run always prints YAML"
    );
    let submitter = args.scope.submitter().await?;
    let mut plan = submit::plan(&submitter, &args.options, &script, &args.arguments).await?;
    submit::protect_files(&mut plan, args.trailing.has("output"), args.trailing.has("error"))?;
    if let Some(note) = args.trailing.note() {
        report(&format!("note: {note}"));
    }

    if args.dry_run {
        if plan.exports_all() {
            report("note: the printed Job has only the variables that --export names");
        }
        let documents: Vec<_> =
            plan.service().iter().chain([&plan.job()]).map(orlop_yaml::to_string).collect();
        return terminal::print(&documents.join("---\n"));
    }

    submit::create(&submitter, &mut plan).await?;
    finish(&submitter, &plan).await
}

/// Reports the submission. With `--wait`, it exits with the job's code.
pub(super) async fn finish(submitter: &Submitter, plan: &Plan) -> Result<()> {
    if let Some(line) = plan.confirmation() {
        terminal::print(&format!("{line}\n"))?;
    }

    if plan.waits() {
        std::process::exit(submit::wait(submitter, &plan.name).await?);
    }
    Ok(())
}

pub(super) fn read_script(wrap: Option<&str>, script: Option<&Path>) -> Result<Script> {
    if let Some(command) = wrap {
        return Ok(Script::new("wrap", command.as_bytes())?);
    }

    let read = |name: &str, source: &mut dyn Read| -> Result<Script> {
        let mut bytes = Vec::new();
        source.take(MAX_SCRIPT_BYTES as u64 + 1).read_to_end(&mut bytes)?;
        Ok(Script::new(name, &bytes)?)
    };
    let Some(path) = script.filter(|path| *path != Path::new("-")) else {
        ensure!(script.is_some() || !stdin().is_terminal(), "name a script, or pass --wrap COMMAND");
        return read("sbatch", &mut stdin()).context("cannot read a script from standard input");
    };

    let failed = || format!("cannot read the script {}", path.display());
    let mut file = File::open(path).with_context(failed)?;
    let script =
        read(&path.file_name().unwrap_or_default().to_string_lossy(), &mut file).with_context(failed)?;
    Ok(script.with_path(std::path::absolute(path).with_context(failed)?))
}
