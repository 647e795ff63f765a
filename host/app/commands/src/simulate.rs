//! `orlop simulate`: runs the scheduler on a workload in virtual time, and compares variants.

mod progress;
mod what_if;

use super::{ApiAccess, Effect, block_on, terminal};
use crate::plugin::module;
use anyhow::{Context, Result};
use bytes::Bytes;
use http::Method;
use orlop_responses::plugins::PluginModule;
use orlop_simulator::{Experiment, Format, Input, Modules, PluginChange, Snapshot, Span, Variant};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use what_if::WhatIf;

#[derive(clap::Args, Debug)]
#[command(
    group = clap::ArgGroup::new("input").required(true),
    after_help = "Needs no cluster and no root, except that --history reads from a cluster. The same inputs and seed give \
                  the same output."
)]
pub(crate) struct SimulateArgs {
    /// Workload: a scenario in YAML, a file from `orlop attach observe` or --save, a trace in the Standard Workload Format,
    /// sacct output, or the pod list of Alibaba's GPU trace. Text files can be compressed with gzip, xz or zstd
    #[arg(value_name = "FILE", group = "input")]
    file: Option<PathBuf>,
    /// Replay this much of the cluster's own history, such as 30d or 12h, with its current scheduler configuration
    #[arg(long, value_name = "DURATION", group = "input")]
    history: Option<Span>,
    /// Also save the history and the configuration in a file, which can be simulated without the cluster
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    save: Option<PathBuf>,
    /// Format of the workload [default: detected from the contents]
    #[arg(long, value_name = "FORMAT", conflicts_with = "history")]
    format: Option<InputFormat>,
    /// Nodes for the workload: YAML with a list `nodes`, the output of `kubectl get nodes -o yaml`, or Alibaba's node list
    #[arg(long, value_name = "FILE", conflicts_with = "history")]
    nodes: Option<PathBuf>,
    /// Manifests of further objects that plugins watch, such as the output of `kubectl get configmap NAME -o yaml`
    #[arg(long, value_name = "FILE")]
    objects: Option<PathBuf>,
    /// Measure how full the cluster gets: jobs arrive in random order and never end, until they request this percentage
    /// of the GPUs, or of the CPUs if no job requests a GPU
    #[arg(long, value_name = "PERCENT", conflicts_with = "history", value_parser = clap::value_parser!(u16).range(1..=1000))]
    fill: Option<u16>,
    /// Divide the submit times by this number, from 0.01 to 100; 1.25 is 25 % more load
    #[arg(long, value_name = "FACTOR", conflicts_with_all = ["history", "fill"])]
    load_factor: Option<f64>,
    /// KubeSchedulerConfiguration of the baseline [default: the cluster's with --history, otherwise the built-in one]
    #[arg(long, value_name = "FILE")]
    scheduler_config: Option<PathBuf>,
    /// Source file, directory or module of a plugin that the baseline's configuration enables; can be repeated
    #[arg(long = "module", value_name = "FILE")]
    modules: Vec<PathBuf>,
    /// First seed for generated workloads and for ties between nodes; a cluster breaks ties with 0
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    seed: u32,
    /// Run this many seeds, and report their mean
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    runs: u32,
    /// Maximum number of simulations at a time [default: the number of CPUs]
    #[arg(long, value_name = "COUNT")]
    threads: Option<NonZeroUsize>,
    /// Cache directory for compiled plugins [default: ~/.cache/orlop/plugins]
    #[arg(long, value_name = "DIR")]
    plugin_cache: Option<PathBuf>,
    #[command(flatten)]
    api: ApiAccess,
    #[command(flatten, next_help_heading = "Variants")]
    what_if: WhatIf,
    /// Output format
    #[arg(long, short, value_name = "FORMAT", default_value = "table", help_heading = "Output")]
    output: OutputFormat,
    /// Also write a self-contained report with charts
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    html: Option<PathBuf>,
    /// Also write every binding as CSV
    #[arg(long, value_name = "FILE", help_heading = "Output")]
    placements: Option<PathBuf>,
    /// Also print how much real time the planner's passes took, to standard error
    #[arg(long, help_heading = "Output")]
    timing: bool,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
enum InputFormat {
    Scenario,
    History,
    Swf,
    Sacct,
    Alibaba,
}

impl From<InputFormat> for Format {
    fn from(format: InputFormat) -> Self {
        match format {
            InputFormat::Scenario => Self::Scenario,
            InputFormat::History => Self::History,
            InputFormat::Swf => Self::Swf,
            InputFormat::Sacct => Self::Sacct,
            InputFormat::Alibaba => Self::Alibaba,
        }
    }
}

#[derive(clap::ValueEnum, Clone, Copy, Debug)]
enum OutputFormat {
    Table,
    Json,
    Yaml,
}

pub(crate) fn run(args: &SimulateArgs) -> Result<()> {
    [&args.html, &args.placements, &args.save]
        .into_iter()
        .flatten()
        .try_for_each(|path| check_output(path, args))?;
    let mut variants = args.what_if.variants()?;
    let mut built = BTreeMap::new();
    build_projects(args, &variants, &mut built)?;
    let mut input = match &args.file {
        Some(file) => {
            let fill = args.fill.map(|percent| f64::from(percent) / 100.0);
            Input::read(file, args.format.map(Into::into), args.nodes.as_deref(), fill)?
        }
        None => Input::from_snapshot(block_on(fetch(args, &variants, &built))?)?,
    };
    if let Some(factor) = args.load_factor {
        input.set_load_factor(factor)?;
    }
    if let Some(file) = &args.objects {
        input.add_objects(file)?;
    }
    variants.splice(0..0, input.variants().iter().cloned());
    if !args.what_if.no_baseline {
        variants.insert(0, Variant { name: "baseline".to_owned(), ..Variant::default() });
        if input.is_observed() {
            variants.insert(0, Variant::observed());
        }
    }
    let builtins = orlop_roles::embedded::plugins()?.iter().map(|(_, wasm)| *wasm);
    let cache = args.plugin_cache.clone().or_else(orlop_roles::user_cache::plugins);
    let mut modules = Modules::new(builtins, orlop_roles::embedded::get().precompiled, cache)?;
    build_projects(args, &variants, &mut built)?;
    modules.built = built.into();

    let experiment = Experiment {
        input,
        modules,
        module_files: args.modules.clone(),
        scheduler_config: args.scheduler_config.clone(),
        variants,
        seeds: u64::from(args.seed)..u64::from(args.seed) + u64::from(args.runs),
        keeps_placements: args.placements.is_some(),
        threads: args
            .threads
            .or_else(|| std::thread::available_parallelism().ok())
            .unwrap_or(NonZeroUsize::MIN),
    };
    let report = progress::show_during(|progress| experiment.run(progress))?;
    let output = match args.output {
        OutputFormat::Table => report.table(),
        OutputFormat::Json => report.json(),
        OutputFormat::Yaml => orlop_yaml::to_string(&serde_json::from_str(&report.json())?),
    };
    terminal::print(&output)?;
    if args.timing {
        eprint!("{}", report.timing());
    }
    write(args.html.as_deref(), |file| file.write_all(report.html().as_bytes()))?;
    write(args.placements.as_deref(), |file| report.placements_csv(file))
}

fn plugin_files<'a>(args: &'a SimulateArgs, variants: &'a [Variant]) -> impl Iterator<Item = &'a Path> {
    let files = variants.iter().flat_map(|variant| &variant.plugins).filter_map(PluginChange::file);
    files.chain(args.modules.iter().map(PathBuf::as_path))
}

/// Builds the source files and projects that are not in `built` yet.
fn build_projects(
    args: &SimulateArgs,
    variants: &[Variant],
    built: &mut BTreeMap<PathBuf, Vec<u8>>,
) -> Result<()> {
    for path in plugin_files(args, variants) {
        if module::is_project(path) && !built.contains_key(path) {
            built.insert(path.to_owned(), module::load(path)?.0);
        }
    }
    Ok(())
}

/// Finds a mistake in an output path before the simulation rather than after it.
fn check_output(path: &Path, args: &SimulateArgs) -> Result<()> {
    let directory = path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    anyhow::ensure!(directory.is_dir(), "cannot write {}: its directory does not exist", path.display());
    anyhow::ensure!(!path.is_dir(), "cannot write {}: it is a directory", path.display());
    let inputs = [&args.file, &args.nodes, &args.objects, &args.scheduler_config].into_iter().flatten();
    let is_input = path
        .canonicalize()
        .is_ok_and(|path| inputs.flat_map(|input| input.canonicalize()).any(|input| input == path));
    anyhow::ensure!(!is_input, "cannot write {}: it is also an input", path.display());
    Ok(())
}

fn write(
    path: Option<&Path>,
    contents: impl FnOnce(&mut BufWriter<File>) -> std::io::Result<()>,
) -> Result<()> {
    let Some(path) = path else { return Ok(()) };
    let written = File::create(path)
        .map(BufWriter::new)
        .and_then(|mut file| contents(&mut file).and_then(|()| file.flush()));
    written.with_context(|| format!("cannot write {}", path.display()))
}

/// Reads the cluster's history, with the modules and objects that the variants need.
async fn fetch(
    args: &SimulateArgs,
    variants: &[Variant],
    built: &BTreeMap<PathBuf, Vec<u8>>,
) -> Result<Snapshot> {
    let read = |file: &Path| match built.get(file) {
        Some(wasm) => Ok(wasm.clone()),
        None => std::fs::read(file).with_context(|| format!("cannot read {}", file.display())),
    };
    let modules = plugin_files(args, variants).map(read).collect::<Result<_>>()?;
    let client = args.api.kubeconfigs(Effect::Read).await?.https_client().await?;
    let snapshot = Snapshot::fetch(&client, args.history.unwrap_or_default(), jiff::Timestamp::now()).await;
    let mut snapshot = snapshot.context("cannot read the cluster's history")?;
    for plugin in snapshot.plugins.iter_mut().filter(|plugin| !plugin.builtin && plugin.module.is_none()) {
        // If no master serves it, the simulator asks for --module, and only if a profile enables the plugin.
        let path = format!("/dashboard/api/module?digest={}", plugin.digest);
        let Ok(body) = client.raw(Method::GET, &path, Bytes::new()).await else { continue };
        let response: PluginModule =
            serde_json::from_slice(&body).with_context(|| format!("invalid response to {path}"))?;
        plugin.module = Some(response.module);
    }
    snapshot.fetch_watched(&client, modules).await?;
    write(args.save.as_deref(), |file| Ok(serde_json::to_writer(file, &snapshot)?))?;
    Ok(snapshot)
}
