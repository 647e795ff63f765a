//! `orlop plugin catalog`: lists, installs and copies the plugins in `plugins/catalog`, which `build.rs` embeds.

use super::api::plugins;
use super::{ApplyArgs, Output, Verdict, apply, block_on, registry, show};
use anyhow::{Context, Result, bail, ensure};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Arg, Args, Subcommand};
use serde_json::json;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

static CATALOG: &[Entry] = include!(concat!(env!("OUT_DIR"), "/catalog.rs"));

/// A plugin of the catalog.
struct Entry {
    name: &'static str,
    source: &'static str,
    /// The names and contents of the files of its golden tests.
    tests: &'static [(&'static str, &'static str)],
}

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
    let (wasm, found) = registry::load(&entry.copy(directory.path())?).await?;

    // The cluster would refuse the plugin too, but only after its object was created.
    let required = found.manifest.config_schema.as_ref().and_then(|schema| schema["required"][0].as_str());
    if let Some(setting) = required
        && args.config.is_none()
        && !is_installed(entry, &args).await?
    {
        bail!("{} needs --config with the setting `{setting}`\n\n{}", entry.name, entry.docstring());
    }

    args.grant = true;
    args.enables = true;
    apply::apply_module(args, wasm, found).await
}

/// Whether this is an update, which keeps the configuration.
async fn is_installed(entry: &Entry, args: &ApplyArgs) -> Result<bool> {
    if args.dry_run.is_some() {
        return Ok(false);
    }

    let name = args.name.as_deref().unwrap_or(entry.name);
    Ok(plugins(&args.connection).await?.get_opt(name).await?.is_some())
}

// === impl Entry ===

impl Entry {
    fn find(name: &str) -> Result<&'static Self> {
        CATALOG
            .iter()
            .find(|entry| entry.name == name)
            .with_context(|| format!("{name} is not in the catalog"))
    }

    fn docstring(&self) -> &'static str {
        self.source.split(r#"""""#).nth(1).unwrap_or_default().trim()
    }

    fn summary(&self) -> &'static str {
        self.docstring().lines().next().unwrap_or_default()
    }

    /// Writes the source and the tests, and returns the path of the source.
    fn copy(&self, directory: &Path) -> Result<PathBuf> {
        let source = directory.join(format!("{}.py", self.name));
        let tests = directory.join("tests").join(self.name);
        for path in [&source, &tests] {
            let exists = path.symlink_metadata().is_ok();
            ensure!(
                !exists,
                "{} already exists; move it, or pass another directory with --in",
                path.display()
            );
        }

        fs::create_dir_all(&tests).with_context(|| format!("cannot create {}", tests.display()))?;
        for (name, text) in self.tests {
            create(&tests.join(name), text)?;
        }
        create(&source, self.source)?;
        Ok(source)
    }
}

fn create(path: &Path, text: &str) -> Result<()> {
    let written = File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes()));
    written.with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_plugin_has_a_summary_and_tests() {
        for entry in CATALOG {
            assert!(entry.source.starts_with(r#"""""#) && entry.summary().ends_with('.'), "{}", entry.name);
            assert!(entry.tests.iter().any(|(name, _)| name.ends_with(".expected.json")), "{}", entry.name);
        }
    }

    #[test]
    fn a_copy_writes_nothing_if_the_source_or_the_tests_exist() {
        let entry = Entry::find("no-latest").unwrap();
        for (existing, absent) in [("no-latest.py", "tests/no-latest"), ("tests/no-latest", "no-latest.py")] {
            let directory = tempfile::tempdir().unwrap();
            let path = |name: &str| directory.path().join(name);
            fs::create_dir(path("tests")).unwrap();
            fs::write(path(existing), "mine").unwrap();

            let error = entry.copy(directory.path()).unwrap_err().to_string();
            assert!(error.contains(existing), "{error}");
            assert_eq!(fs::read_to_string(path(existing)).unwrap(), "mine");
            assert!(!path(absent).exists());
        }
    }
}
