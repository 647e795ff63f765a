//! `orlop plugin apply`.

use super::connection::{connect, environment};
use super::{ApplyArgs, ClusterFlags, Output, Verdict, directory, dry_run, inspect, module};
use anyhow::{Result, ensure};
use orlop_plugin::Inspection;
use orlop_plugin_admin::apply::{self, Options};
use orlop_plugin_admin::registry;
use orlop_plugin_admin::spec::ModuleLocation;
use orlop_plugin_tools::policy_directory::{self, Contents, PolicyDirectory};
use orlop_plugin_tools::project::CONFIG_FILE;
use std::path::{Path, PathBuf};

/// Where the objects go.
enum Destination {
    Cluster(ClusterFlags),
    Terminal(Output),
}

pub(super) async fn apply(args: ApplyArgs) -> Result<Verdict> {
    match args.file.is_dir().then(|| policy_directory::read(&args.file)).transpose()? {
        Some(Contents::Policies(policies)) => return apply_policies(args, policies).await,
        Some(Contents::Project { left_out }) if !left_out.is_empty() => {
            eprintln!("warning: {}", describe_left_out(&args.file, &left_out));
        }
        _ => {}
    }

    let (wasm, found) = module::load_or_pull(&args.file).await?;
    inspect::warn(&found);
    if args.config.is_none() && args.file.join(CONFIG_FILE).exists() {
        eprintln!("note: only `orlop dev` reads {CONFIG_FILE}; to apply it, pass it to --config");
    }
    apply_module(args, &wasm, &found).await
}

pub(super) async fn apply_module(args: ApplyArgs, wasm: &[u8], found: &Inspection) -> Result<Verdict> {
    match parse(args)? {
        (options, Destination::Cluster(connection)) => {
            apply::install(&environment(), &options, wasm, found, connect(&connection)).await
        }
        (options, Destination::Terminal(output)) => {
            match apply::render(&environment(), &options, wasm, found)? {
                Some(objects) => dry_run::print(objects, output),
                None => Ok(Verdict::Failure),
            }
        }
    }
}

async fn apply_policies(args: ApplyArgs, policies: PolicyDirectory) -> Result<Verdict> {
    let path = args.file.clone();
    let (options, destination) = parse(args)?;
    orlop_plugin_admin::directory::check_options(&options)?;

    match destination {
        Destination::Cluster(connection) => directory::install(policies, options, &path, &connection).await,
        Destination::Terminal(output) => directory::print(policies, options, output).await,
    }
}

pub(super) fn describe_left_out(project: &Path, left_out: &[PathBuf]) -> String {
    let names = Vec::from_iter(left_out.iter().map(|path| path.display().to_string())).join(", ");
    format!(
        "{} is one plugin, which does not include {names}; to make it a directory of policies, move the plugin's own \
         files into a subdirectory",
        project.display()
    )
}

fn parse(args: ApplyArgs) -> Result<(Options, Destination)> {
    ensure!(args.dry_run.is_some() || args.output.is_text(), "--output requires --dry-run");

    let options = Options {
        location: location(&args),
        is_project: module::is_project(&args.file),
        name: args.name,
        config: args.config,
        signature: args.signature,
        key: args.key,
        endpoints: args.endpoints.into(),
        grant: args.grant,
        roles: args.roles.into(),
        namespaces: args.namespaces,
        all_namespaces: args.all_namespaces,
        policy: args.policy.into(),
        shadow: args.shadow,
        skip_trial: args.skip_trial,
        finalizers: args.finalizers.map(Into::into),
        audit: args.audit.into(),
        enables: args.enables,
        timeout: args.wait.timeout,
    };
    let destination = match args.dry_run {
        Some(_) => Destination::Terminal(args.output),
        None => Destination::Cluster(args.connection),
    };
    Ok((options, destination))
}

fn location(args: &ApplyArgs) -> ModuleLocation {
    let image = args.image.as_deref().or(registry::reference(&args.file));
    match (&args.at, image) {
        (Some(path), _) => ModuleLocation::File(path.clone()),
        (None, Some(reference)) => ModuleLocation::Image(reference.to_owned()),
        (None, None) => ModuleLocation::Cluster,
    }
}
