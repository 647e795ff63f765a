//! Simulates every variant with every seed, in parallel.

use crate::cluster::{self, Setup};
use crate::error::Error;
use crate::input::{Input, read_file};
use crate::meter::Outcome;
use crate::modules::{FirstFailure, Modules};
use crate::queues::Queued;
use crate::report::{Report, VariantResult};
use crate::variant::{PluginChange, Variant};
use crate::workload::Workload;
use orlop_apimachinery::ErrorChain;
use orlop_history::reduce::POD_FIELDS;
use orlop_plugin::Manifest;
use orlop_scheduler::planner::Role;
use orlop_scheduler::{SchedulerConfig, SchedulerError, standalone};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

/// The plugin that shares GPUs between pods.
const GPU_PACKING: &str = "GpuPacking";
/// The maximum number of variants, which is the number of colours in the charts.
const MAX_VARIANTS: usize = 8;
/// Enough for the WebAssembly stack and the engine.
const STACK_BYTES: usize = 8 << 20;

/// See the module.
pub struct Experiment {
    /// The workload and its nodes.
    pub input: Input,
    /// The built-in plugins.
    pub modules: Modules,
    /// Further modules, which the baseline's configuration can name. They replace the cluster's.
    pub module_files: Vec<PathBuf>,
    /// The KubeSchedulerConfiguration of the baseline. The default is the cluster's, or else the built-in one.
    pub scheduler_config: Option<PathBuf>,
    /// The variants to compare. One without changes is the baseline.
    pub variants: Vec<Variant>,
    /// Each seed is one run of each variant.
    pub seeds: Range<u64>,
    /// Whether to keep every binding for [`Report::placements_csv`].
    pub keeps_placements: bool,
    /// The maximum number of simulations at a time.
    pub threads: NonZeroUsize,
}

/// How far an experiment is. Another thread can read it.
#[derive(Debug, Default)]
pub struct Progress {
    done: AtomicU64,
    total: AtomicU64,
}

impl Progress {
    /// Returns the number of jobs that have started or are gone, and the approximate number of all, over all runs.
    #[must_use]
    pub fn jobs(&self) -> (u64, u64) {
        let done = self.done.load(Ordering::Relaxed);
        (done, self.total.load(Ordering::Relaxed).max(done))
    }
}

/// A variant with its scheduler.
struct Prepared<'a> {
    variant: &'a Variant,
    modules: Modules,
    config: Value,
    profiles: BTreeSet<String>,
    shares_gpus: bool,
    needs_owners: bool,
    queued: Queued,
    planner_args: Value,
    notes: BTreeSet<String>,
}

impl Experiment {
    /// Runs all simulations.
    ///
    /// # Errors
    /// If a variant is invalid, or a plugin fails. Configurations are checked before anything is simulated.
    pub fn run(mut self, progress: &Progress) -> Result<Report, Error> {
        self.check_names()?;
        let mut notes = self
            .input
            .cluster
            .as_ref()
            .map_or(Ok(Vec::new()), |cluster| self.modules.adopt(&cluster.plugins))?;
        if let Some(name) = self.input.cluster.as_ref().and_then(|cluster| cluster.planner.as_ref()) {
            self.modules.planner = Some(name.clone());
        }
        self.module_files.iter().try_for_each(|file| self.modules.add_file(file).map(drop))?;
        let workload =
            self.input.workload(self.seeds.start).map_err(|error| Error::Invalid(error.to_string()))?;
        let has_queued = workload.jobs.iter().any(|job| job.is_queued);
        let prepare = |variant| {
            let prepared = self.prepare(variant, &workload, has_queued)?;
            variant.outages(&variant.nodes(&workload.nodes)?)?;
            Ok(prepared)
        };
        let prepared =
            self.variants.iter().map(|variant| prepare(variant).map_err(|error| in_variant(variant, error)));
        let prepared: Vec<Prepared<'_>> = prepared.collect::<Result<_, _>>()?;

        let runs: Vec<(&Prepared<'_>, u64)> =
            prepared.iter().flat_map(|it| self.seeds.clone().map(move |seed| (it, seed))).collect();
        progress.total.store((workload.jobs.len() * runs.len()) as u64, Ordering::Relaxed);
        notes.splice(0..0, workload.notes.iter().cloned());
        let nodes: BTreeSet<&str> = workload.nodes.iter().map(|event| event.name.as_str()).collect();
        let (jobs, pods, nodes) = (workload.jobs.len(), workload.pods(), nodes.len());
        let is_fill = workload.drops_unschedulable;
        drop(workload);

        let mut outcomes = self.run_all(&runs, progress)?.into_iter();
        let variants = prepared.into_iter().map(|Prepared { variant, mut notes, .. }| {
            let runs: Vec<Outcome> = outcomes.by_ref().take(self.seeds.clone().count()).collect();
            notes.extend(runs.iter().flat_map(|run| run.notes.iter().cloned()));
            VariantResult { name: variant.name.clone(), notes, runs }
        });
        Ok(Report {
            input: self.input.title.clone(),
            is_fill,
            jobs,
            pods,
            nodes,
            notes,
            variants: variants.collect(),
        })
    }

    fn check_names(&self) -> Result<(), Error> {
        if !(1..=MAX_VARIANTS).contains(&self.variants.len()) {
            let count = self.variants.len();
            return Err(Error::Invalid(format!(
                "there are {count} variants with the baseline; expected 1 to {MAX_VARIANTS}"
            )));
        }
        let mut names = BTreeSet::new();
        let is_valid =
            |name: &str| (1..=40).contains(&name.chars().count()) && !name.contains(char::is_control);
        match self
            .variants
            .iter()
            .map(|variant| &variant.name)
            .find(|name| !is_valid(name) || !names.insert(*name))
        {
            Some(name) => Err(Error::Invalid(format!(
                "variants need different names of 1 to 40 characters, unlike {name:?}"
            ))),
            None => Ok(()),
        }
    }

    fn prepare<'a>(
        &self,
        whole: &'a Variant,
        workload: &Workload,
        has_queued: bool,
    ) -> Result<Prepared<'a>, Error> {
        let mut modules = self.modules.clone();
        let name = |change: &PluginChange| {
            change.file().map_or_else(|| Ok(change.name.clone()), |file| modules.add_file(file))
        };
        let mut names: Vec<String> = whole.plugins.iter().map(name).collect::<Result<_, _>>()?;
        let mut variant = whole.clone();
        let (queued, planner_args) = take_planner(&mut variant, &mut names, &mut modules, has_queued)?;
        let known = modules.names();
        if let Some(name) = names.iter().chain(&variant.disable).find(|name| !known.contains(name)) {
            let hint =
                orlop_plugin::did_you_mean(name, known.iter().map(String::as_str).chain(modules.planners()));
            return Err(Error::Invalid(format!("there is no scheduler plugin {name:?}{hint}")));
        }
        let configured = variant.plugins.iter().zip(&names).filter(|(change, _)| change.config.is_some());
        configured.for_each(|(_, name)| modules.reset_config(name));

        let mut config = self
            .base_config(variant.scheduler_config.as_deref().or(self.scheduler_config.as_deref()), &known)?;
        let parse = |config: &Value| {
            SchedulerConfig::parse(&config.to_string(), &known).map_err(SchedulerError::from)
        };
        let is_enabled = |config: &SchedulerConfig, name: &str| {
            config.profiles.iter().flat_map(|p| &p.plugins).any(|p| p.name == name)
        };
        let before = parse(&config)?;
        if let Some(name) = variant.disable.iter().find(|name| !is_enabled(&before, name)) {
            return Err(Error::Invalid(format!("{name} cannot be disabled, because no profile enables it")));
        }
        variant.configure(&mut config, &names)?;
        let parsed = parse(&config)?;
        // This also compiles the modules, so that the simulations do not wait for each other.
        let (_, effective) = standalone::engine(&config, &modules.factory().0, 0)?;
        let mut notes: BTreeSet<String> =
            effective.uncalled.into_values().flatten().map(|note| note + ".").collect();
        notes.extend(
            known
                .iter()
                .filter(|name| is_enabled(&parsed, name))
                .filter_map(|name| self.caveat(&modules, name)),
        );
        let enabled = known.iter().filter(|name| is_enabled(&parsed, name));
        if self.input.is_observed() {
            let custom = enabled.clone().filter(|name| !modules.is_builtin(name));
            notes.extend(custom.filter_map(|name| missing_objects(modules.manifest(name)?, workload)));
            if queued == Queued::All && workload.jobs.iter().all(|job| job.submission.is_none()) {
                notes.insert("The recording has no batch jobs, so nothing is queued.".to_owned());
            }
        }
        let needs_owners = enabled.filter_map(|name| modules.manifest(name)).any(sees_owners);
        let shares_gpus = is_enabled(&parsed, GPU_PACKING);
        let profiles = parsed.profiles.into_iter().map(|profile| profile.scheduler_name).collect();
        if queued != Queued::None {
            modules.open_planner(&planner_args, &FirstFailure::default())?;
        }
        Ok(Prepared {
            variant: whole,
            modules,
            config,
            profiles,
            shares_gpus,
            needs_owners,
            queued,
            planner_args,
            notes,
        })
    }

    /// Returns the configuration in `file`, or else the cluster's or the built-in one.
    fn base_config(&self, file: Option<&Path>, known: &[String]) -> Result<Value, Error> {
        if let Some(file) = file {
            let text = read_file(file)?;
            let config =
                SchedulerConfig::parse(&text, known).and_then(|_| standalone::merge(Some(&text), [], known));
            return config
                .map_err(|error| Error::Invalid(format!("{}: {}", file.display(), ErrorChain(&error))));
        }
        let Some(cluster) = &self.input.cluster else {
            return Ok(standalone::merge(None, [], known).map_err(SchedulerError::from)?);
        };
        let profiles = cluster.profiles.iter().map(|(name, spec)| (name.as_str(), spec));
        let mut config = standalone::merge(cluster.scheduler_config.as_deref(), profiles, known)
            .map_err(SchedulerError::from)?;
        // As in the cluster, profiles omit plugins that are turned off or not active.
        let (_, missing) = SchedulerConfig::parse_omitting_missing(&config.to_string(), known)
            .map_err(SchedulerError::from)?;
        let disable = missing.into_iter().chain(cluster.disabled.iter().cloned()).collect();
        Variant { disable, ..Variant::default() }.configure(&mut config, &[])?;
        Ok(config)
    }

    /// Returns a note if a custom plugin depends on something that the simulation does not have.
    fn caveat(&self, modules: &Modules, name: &str) -> Option<String> {
        let manifest = modules.manifest(name).filter(|_| !modules.is_builtin(name))?;
        if manifest.wasi.time {
            return Some(format!("{name} reads the real clock, so its results may not repeat."));
        }
        let declared = manifest.scheduler.as_ref().filter(|_| self.input.cluster.is_some())?;
        let is_recorded = |field: &&str| {
            field.starts_with("computed") || POD_FIELDS.iter().any(|kept| field.starts_with(kept))
        };
        let fields = declared.pod_fields.iter().chain(&declared.placed_pod_fields).map(String::as_str);
        let missing: BTreeSet<&str> = fields.filter(|field| !is_recorded(field)).collect();
        let missing: Vec<&str> = missing.into_iter().collect();
        (!missing.is_empty())
            .then(|| format!("{name} reads {}, which the history may not have.", missing.join(", ")))
    }

    fn run_all(&self, runs: &[(&Prepared<'_>, u64)], progress: &Progress) -> Result<Vec<Outcome>, Error> {
        let (next, has_failed) = (AtomicUsize::new(0), AtomicBool::new(false));
        let results = Mutex::new(BTreeMap::new());
        let work = || {
            while !has_failed.load(Ordering::Relaxed)
                && let at = next.fetch_add(1, Ordering::Relaxed)
                && let Some((prepared, seed)) = runs.get(at)
            {
                let result = self
                    .simulate(prepared, *seed, progress)
                    .map_err(|error| in_variant(prepared.variant, error));
                has_failed.fetch_or(result.is_err(), Ordering::Relaxed);
                results.lock().insert(at, result);
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..self.threads.get().min(runs.len()) {
                // With fewer threads, the others do the work.
                _ = std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work);
            }
            work();
        });
        results.into_inner().into_values().collect()
    }

    fn simulate(&self, prepared: &Prepared<'_>, seed: u64, progress: &Progress) -> Result<Outcome, Error> {
        let mut workload = self.input.workload(seed).map_err(|error| Error::Invalid(error.to_string()))?;
        let nodes = prepared.variant.nodes(&workload.nodes)?;
        let notes = match self.input.is_observed() {
            true => prepared.variant.adapt(workload.to_mut(), &nodes, &prepared.profiles),
            false => Vec::new(),
        };

        let (factory, failure) = prepared.modules.factory();
        let (mut engine, _) = standalone::engine(&prepared.config, &factory, seed)?;
        if prepared.queued != Queued::None {
            engine.batch_mut().set_planner(
                Role::Active,
                Some(prepared.modules.open_planner(&prepared.planner_args, &failure)?),
            );
        }
        // A cluster's pods are replayed as they were. A trace's would have asked for whole GPUs.
        let has_fractions = workload.templates.iter().any(|template| template.gpu_fraction > 0);
        let rounds_up_fractions = has_fractions && !prepared.shares_gpus && self.input.cluster.is_none();
        let setup = Setup {
            workload: &workload,
            nodes: &nodes,
            outages: prepared.variant.outages(&nodes)?,
            profiles: prepared.profiles.clone(),
            rounds_up_fractions,
            needs_owners: prepared.needs_owners,
            queued: prepared.queued,
            queues: &prepared.variant.queues,
            keeps_placements: self.keeps_placements,
            progress: &progress.done,
        };
        let mut outcome = Outcome { seed, ..cluster::run(setup, engine, failure)? };
        outcome.notes.extend(notes);
        if prepared.variant.is_observed {
            let recorded = workload.jobs.iter().filter_map(|job| job.recorded.as_ref());
            outcome.preemptions = recorded.filter(|it| it.was_preempted).count() as u64;
            outcome.never_started_reasons.clear();
        }
        if rounds_up_fractions {
            outcome.notes.insert(format!(
                "Without {GPU_PACKING}, a pod that needs a fraction of a GPU takes a whole one."
            ));
        }
        Ok(outcome)
    }
}

/// Takes the planner out of a variant's changes, whose plugins have these `names`. Returns which jobs are queued, and the
/// planner's arguments.
fn take_planner(
    variant: &mut Variant,
    names: &mut Vec<String>,
    modules: &mut Modules,
    has_queued: bool,
) -> Result<(Queued, Value), Error> {
    let invalid = |problem: &str| Err(Error::Invalid(problem.to_owned()));
    let is_disabled = variant.disable.extract_if(.., |name| modules.is_planner(name)).count() > 0;
    let named = names.iter().position(|name| modules.is_planner(name));
    let named = named.map(|at| (names.remove(at), variant.plugins.remove(at)));
    if names.iter().any(|name| modules.is_planner(name)) {
        return invalid("only one planner can be in use; compare planners in separate variants");
    }
    let (queued, args) = match named {
        Some(_) if is_disabled => return invalid("the planner is both enabled and disabled"),
        Some((_, PluginChange { weight: Some(_), .. })) => return invalid("a planner has no weight"),
        Some((_, PluginChange { config: Some(config), .. })) if !config.is_object() => {
            return invalid("the configuration of a planner must be an object");
        }
        Some((name, PluginChange { config, .. })) => {
            config.iter().for_each(|_| modules.reset_config(&name));
            modules.planner = Some(name);
            (if has_queued { Queued::AsSpecified } else { Queued::All }, config.unwrap_or_default())
        }
        None if is_disabled && !has_queued => {
            return invalid("the planner cannot be disabled, because no job is queued");
        }
        None => (if has_queued && !is_disabled { Queued::AsSpecified } else { Queued::None }, Value::Null),
    };
    if queued == Queued::None && !variant.queues.is_empty() {
        return invalid("`queues` has no effect without a planner; add BatchPlanner to `plugins`");
    }
    Ok((queued, args))
}

/// Returns a note if a plugin watches resources of which the workload has no objects.
fn missing_objects(manifest: &Manifest, workload: &Workload) -> Option<String> {
    let is_present = |resource: &str| {
        matches!(resource, "pods" | "nodes") || workload.objects.iter().any(|it| it.resource == resource)
    };
    let watched = manifest.scheduler.as_ref()?.watches.iter().map(|watch| watch.resource.as_str());
    let missing: Vec<&str> = watched.filter(|resource| !is_present(resource)).collect();
    (!missing.is_empty()).then(|| {
        format!(
            "{} watches {}, which the recording does not have; pass them with --objects.",
            manifest.name,
            missing.join(", ")
        )
    })
}

/// Whether a plugin's decisions can depend on the owner of a pod.
fn sees_owners(manifest: &Manifest) -> bool {
    let Some(declared) = &manifest.scheduler else { return false };
    let mut fields = declared.pod_fields.iter().chain(&declared.placed_pod_fields);
    fields.any(|field| field == "metadata" || field.starts_with("metadata.ownerReferences"))
        || declared.hooks.iter().any(|hook| hook == "rebalance")
        || declared.watches.iter().any(|watch| watch.resource == "pods")
}

fn in_variant(variant: &Variant, error: Error) -> Error {
    Error::Variant { name: variant.name.clone(), source: Box::new(error) }
}
