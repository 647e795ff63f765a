//! `orlop plugin catalog`: lists, installs and copies the ready plugins.

use super::connection::connect;
use super::{ApplyArgs, Output, Verdict, apply, block_on, module, show};
use anyhow::{Context, Result};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Arg, Args, Subcommand};
use orlop_plugin_admin::catalog::{CATALOG, Entry};
use serde_json::json;
use std::path::PathBuf;

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct CatalogArgs {
    #[command(subcommand)]
    command: Option<CatalogCommand>,
    #[command(flatten)]
    output: Output,
}

#[derive(Subcommand, Debug)]
enum CatalogCommand {
    /// Install or update a plugin of the catalog, as `orlop plugin apply --grant` does
    ///
    /// A scheduler plugin that is in no profile is enabled in the default one.
    #[command(mut_arg("file", as_name), mut_arg("grant", |arg| arg.hide(true)))]
    Install(Box<ApplyArgs>),
    /// Write a plugin's source to NAME.py and its golden tests to tests/NAME/, unless either exists
    Copy {
        /// Name of the plugin in the catalog
        #[arg(value_parser = names())]
        name: String,
        /// Directory in which to write the files
        #[arg(long = "in", value_name = "DIR", default_value = ".")]
        directory: PathBuf,
    },
}

fn names() -> PossibleValuesParser {
    PossibleValuesParser::new(CATALOG.iter().map(|entry| entry.name))
}

/// Makes the file argument of `apply` take a name instead.
fn as_name(file: Arg) -> Arg {
    file.value_name("NAME").help("Name of the plugin in the catalog").value_parser(names().map(PathBuf::from))
}

pub(super) fn run(args: CatalogArgs) -> Result<Verdict> {
    match args.command {
        None => list(args.output),
        Some(CatalogCommand::Install(args)) => block_on(install(*args)),
        Some(CatalogCommand::Copy { name, directory }) => {
            let source = Entry::find(&name)?.copy(&directory)?;
            println!("wrote {0} and its tests; run them with `orlop plugin test {0}`", source.display());
            Ok(Verdict::Success)
        }
    }
}

fn list(output: Output) -> Result<Verdict> {
    let items = CATALOG.iter().map(|entry| json!({ "name": entry.name, "description": entry.summary() }));
    let rows = CATALOG.iter().map(|entry| [entry.name, entry.summary()].map(str::to_owned));

    output.print(&json!({ "items": Vec::from_iter(items) }), || {
        show::table(["NAME", "DESCRIPTION"], &Vec::from_iter(rows))
    })?;
    Ok(Verdict::Success)
}

async fn install(mut args: ApplyArgs) -> Result<Verdict> {
    let entry = Entry::find(&args.file.to_string_lossy())?;
    let directory = tempfile::tempdir().context("cannot create a temporary directory")?;
    let (wasm, found) = module::load_local(&entry.copy(directory.path())?).await?;

    if args.config.is_none() {
        let connect = args.dry_run.is_none().then(|| connect(&args.connection));
        entry.check_without_config(&found.manifest, args.name.as_deref(), connect).await?;
    }

    args.grant = true;
    args.enables = true;
    apply::apply_module(args, &wasm, &found).await
}
