//! `orlop plugin apply` for a directory of policies, and the builds that `orlop plugin check` shares with it.

use super::connection::{connect, environment};
use super::{ClusterFlags, Output, Verdict, author, dry_run, format_error, inspect, module};
use anyhow::{Context, Result, ensure};
use orlop_plugin::Inspection;
use orlop_plugin_admin::apply::{self, Options};
use orlop_plugin_admin::directory::{self, Module, PolicyObjects, SharedInterpreters};
use orlop_plugin_admin::dry_run::Objects;
use orlop_plugin_set::program;
use orlop_plugin_tools::policy_directory::PolicyDirectory;
use orlop_plugin_tools::project::CONFIG_FILE;
use orlop_plugin_tools::workbench::Workbench;
use std::collections::BTreeSet;
use std::num::NonZero;
use std::path::{Path, PathBuf};

/// Each build holds several copies of an interpreter.
const MAX_THREADS: usize = 8;

/// Builds all policies, and then applies them.
pub(super) async fn install(
    policies: PolicyDirectory,
    options: Options,
    path: &Path,
    connection: &ClusterFlags,
) -> Result<Verdict> {
    let build = move || {
        let objects = PolicyObjects::new(&policies.objects, &options)?;
        let interpreters = SharedInterpreters::default();
        let modules = build_all(&policies, |path, wasm, found| {
            Module::new(path, module::is_project(path), (wasm, found), &options, &interpreters)
        })?;

        objects.check_names(&modules)?;
        anyhow::Ok((options, objects, modules))
    };

    let (options, objects, modules) = tokio::task::spawn_blocking(build).await??;
    directory::install(&connect(connection).await?, options, path, &objects, &modules).await
}

/// Prints the objects of all policies.
pub(super) async fn print(policies: PolicyDirectory, options: Options, output: Output) -> Result<Verdict> {
    let build = move || {
        let environment = environment();
        objects(&policies, &options, |options, wasm, found| apply::render(&environment, options, wasm, found))
    };
    dry_run::print_all(tokio::task::spawn_blocking(build).await??, output)
}

/// Builds all policies, and returns their objects.
pub(super) fn objects(
    policies: &PolicyDirectory,
    options: &Options,
    render: impl Fn(&Options, &[u8], &Inspection) -> Result<Option<Objects>> + Sync,
) -> Result<PolicyObjects> {
    let mut objects = PolicyObjects::new(&policies.objects, options)?;
    let rendered = build_all(policies, |path, wasm, found| {
        render(&directory::options_for(path, options), wasm, &found)?
            .context("a cluster would refuse its name")
    })?;

    for (path, rendered) in policies.plugins.iter().zip(rendered) {
        objects.add(path, rendered)?;
    }
    objects.check_names(&[])?;
    Ok(objects)
}

/// What is kept of a plugin's module.
struct Built<T> {
    result: T,
    /// Its source files.
    packed: Vec<PathBuf>,
}

/// Builds the plugins in parallel, and returns what `finish` makes of each module. The error has those of all plugins.
fn build_all<T: Send>(
    policies: &PolicyDirectory,
    finish: impl Fn(&Path, &[u8], Inspection) -> Result<T> + Sync,
) -> Result<Vec<T>> {
    let build_each = |paths: &[PathBuf]| -> Result<Vec<Result<Built<T>>>> {
        let workbench = author::workbench()?;
        Ok(paths.iter().map(|path| build(path, &workbench, &finish)).collect())
    };

    // The first build may have to compile an interpreter, which the others then find in the cache.
    let (first, others) = policies.plugins.split_at(policies.plugins.len().min(1));
    let mut builds = build_each(first)?;

    let threads = std::thread::available_parallelism().map_or(1, NonZero::get).min(MAX_THREADS);
    let build_each = &build_each;
    std::thread::scope(|scope| {
        let shares = others.chunks(others.len().div_ceil(threads).max(1));
        for thread in Vec::from_iter(shares.map(|paths| scope.spawn(move || build_each(paths)))) {
            builds.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        anyhow::Ok(())
    })?;

    let mut results = Vec::new();
    let mut packed = BTreeSet::new();
    let mut errors = Vec::new();
    for (path, build) in policies.plugins.iter().zip(builds) {
        match build {
            Ok(built) => {
                results.push(built.result);
                packed.extend(built.packed);
            }
            Err(error) => errors.push(format!("{}: {}", path.display(), format_error(&error))),
        }
    }

    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    policies.check_unclear(&packed)?;
    Ok(results)
}

fn build<T>(
    path: &Path,
    workbench: &Workbench,
    finish: impl Fn(&Path, &[u8], Inspection) -> Result<T>,
) -> Result<Built<T>> {
    let (wasm, found) = module::load_with(path, workbench)?;
    inspect::warn(&found);
    if path.join(CONFIG_FILE).exists() {
        eprintln!(
            "note: only `orlop dev` reads {}; to apply it, move it to {}",
            path.join(CONFIG_FILE).display(),
            path.with_extension(CONFIG_FILE).display()
        );
    }

    let directory = if path.is_dir() { path } else { path.parent().unwrap_or(path) };
    let names = program::split(&wasm)?.map(|parts| parts.files.files).unwrap_or_default().into_keys();
    let packed = names.map(|name| directory.join(name)).collect();
    Ok(Built { result: finish(path, &wasm, found)?, packed })
}
