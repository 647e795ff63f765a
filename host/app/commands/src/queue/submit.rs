//! `orlop queue submit`

pub(super) mod arguments;
mod dependency;
mod trailing;

use super::Scope;
use super::submitter::{
    JOBS, PODS, Submitter, condition, is_transient, missing_environment, pods_of, report, warn,
};
use crate::terminal;
use anyhow::{Context, Result, bail, ensure};
use orlop_apimachinery::json::pointer::{number, text};
use orlop_apimachinery::{Gvr, Reason};
use orlop_client::{ApiClient, WriteOptions};
use orlop_submit::{BatchOptions, MAX_SCRIPT_BYTES, Plan, Script};
use serde_json::Value;
use std::fs::File;
use std::io::{IsTerminal, Read, stdin};
use std::path::{Path, PathBuf};
use std::time::Duration;
use trailing::TrailingOptions;

static SERVICES: Gvr = Gvr::new("", "v1", "services");

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(250);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);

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
    let submitter = Submitter::connect(&args.scope).await?;
    let mut plan = plan(&submitter, &args.options, &script, &args.arguments).await?;
    protect_files(&args.trailing, &mut plan)?;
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

    create(&submitter, &mut plan).await?;
    finish(&submitter, &plan).await
}

pub(super) async fn plan(
    submitter: &Submitter,
    options: &BatchOptions,
    script: &Script,
    arguments: &[String],
) -> Result<Plan> {
    let make = |context| Plan::batch(context, options.clone(), script.clone(), arguments.to_vec());
    let mut plan = submitter.plan(make).await?;

    for dependency in &mut plan.dependencies {
        let found = dependency::find(submitter, &dependency.job).await;
        let found = found.context("--dependency, which takes whole jobs and not the tasks of an array")?;
        dependency.job = found.name;
        plan.predecessors.push(found.job);
    }
    Ok(plan)
}

pub(super) async fn create(submitter: &Submitter, plan: &mut Plan) -> Result<()> {
    if let Some(service) = plan.service() {
        ensure_service(submitter, &service).await.context("cannot give the job's nodes DNS names")?;
    }

    let created = submitter.create_job(plan, |error| bail!(missing_environment(&error))).await?;
    warn(&created.warnings);
    Ok(())
}

/// Reports the submission. With `--wait`, it exits with the job's code.
pub(super) async fn finish(submitter: &Submitter, plan: &Plan) -> Result<()> {
    if let Some(line) = plan.confirmation() {
        terminal::print(&format!(
            "{line}
"
        ))?;
    }

    if plan.waits() {
        let code = wait(submitter, &plan.name).await;
        submitter.remove_files(&plan.name).await;
        std::process::exit(code?);
    }
    Ok(())
}

/// An `--output` or `--error` that was meant for the script can name its input.
fn protect_files(trailing: &TrailingOptions, plan: &mut Plan) -> Result<()> {
    let output = trailing.has("output");
    let error = trailing.has("error");
    if !output && !error {
        return Ok(());
    }

    for file in plan.protect_output(output, error) {
        ensure!(
            !file.is_file(),
            "the job's output would go to {}, which exists; write `--` before options that are for the script, or \
             put the job's options before the script",
            file.display()
        );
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

async fn ensure_service(submitter: &Submitter, service: &Value) -> Result<()> {
    let name = text(service, "/metadata/name");
    if let Some(existing) = submitter.get(&SERVICES, name).await? {
        let is_same =
            ["clusterIP", "selector"].iter().all(|field| existing["spec"][field] == service["spec"][field]);
        ensure!(is_same, "another Service has the name {name}; delete or rename it");
        return Ok(());
    }

    let at = submitter.at(&SERVICES, name);
    match submitter.api.0.create(at, service.to_string().into(), &WriteOptions::default()).await {
        Err(error) if !error.is(Reason::AlreadyExists) => Err(error.into()),
        _ => Ok(()),
    }
}

async fn wait(submitter: &Submitter, name: &str) -> Result<i32> {
    let mut interval = MIN_POLL_INTERVAL;
    let mut is_connected = true;
    let mut reported: Option<String> = None;
    loop {
        match exit_code(submitter, name).await {
            Ok(Some(code)) => return Ok(code),
            Ok(None) => {
                is_connected = true;
                let blocked = why_blocked(submitter, name).await;
                if blocked != reported
                    && let Some(message) = &blocked
                {
                    report(&format!("warning: still waiting, but {name} cannot start: {message}"));
                }
                reported = blocked;
            }
            Err(error) if !is_transient(&error) => return Err(error),
            Err(error) if is_connected => {
                report(&format!("warning: {error:#}; still waiting"));
                is_connected = false;
            }
            Err(_) => {}
        }

        tokio::time::sleep(interval).await;
        interval = MAX_POLL_INTERVAL.min(interval + interval / 4);
    }
}

/// Returns the scheduler's message if the job cannot start unless something changes.
async fn why_blocked(submitter: &Submitter, name: &str) -> Option<String> {
    let job = submitter.get(&JOBS, name).await.ok()??;
    let record_name = job["metadata"]["labels"][orlop_batch::JOB_LABEL].as_str()?;
    let record = submitter.get(&orlop_batch::QUEUED_JOBS, record_name).await.ok()??;
    (text(&record, "/status/phase") == "Blocked").then(|| text(&record, "/status/message").to_owned())
}

/// Returns the highest exit code of a Job's pods, once it has finished.
async fn exit_code(submitter: &Submitter, name: &str) -> Result<Option<i32>> {
    let job = submitter.get(&JOBS, name).await?.with_context(|| format!("the Job {name} was deleted"))?;
    if condition(&job, "Complete").is_some() {
        return Ok(Some(0));
    }
    if condition(&job, "Failed").is_none() {
        return Ok(None);
    }

    // Pods that were stopped from outside do not show why the script failed.
    let pods = submitter.list(&PODS, &pods_of(name), "status.phase=Failed").await?;
    let codes = pods
        .iter()
        .filter(|pod| {
            pod["metadata"]["deletionTimestamp"].is_null() && condition(pod, "DisruptionTarget").is_none()
        })
        .map(|pod| number(pod, "/status/containerStatuses/0/state/terminated/exitCode"));
    let cause = condition(&job, "Failed").map_or("", |failed| text(failed, "/message"));
    report(&format!("{name} failed; see `orlop queue explain {name}`. {cause}"));
    Ok(Some(codes.fold(1, i64::max).min(255).try_into()?))
}
