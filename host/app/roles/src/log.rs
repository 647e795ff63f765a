//! Logs to standard error or a file, one line per event.

use anyhow::{Context, Result, anyhow, bail};
use std::fs::File;
use std::path::Path;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::BoxMakeWriter;

pub(crate) const DEFAULT_FILTER: &str = "info,openraft=off,fjall=warn,lsm_tree=warn";

/// The log targets of 0.2.1 that have moved, with their current names.
const RELEASED_TARGETS: [(&str, &str); 4] = [
    ("orlop::roles", "orlop_roles"),
    ("orlop::image_service", "orlop_roles::image_service"),
    ("orlop::cli::backup", "orlop_roles::flags::backup"),
    ("orlop::cli::client", "orlop_kubeconfig"),
];

/// The log target of the plugin manager, which in 0.3.0 included the crates of [`PLUGIN_CRATES`].
const PLUGIN_MANAGER: &str = "orlop_plugin_manager";

/// Those crates, each with the module that it was.
const PLUGIN_CRATES: [(&str, &str); 4] = [
    ("orlop_plugin_set", ""),
    ("orlop_admission_adapter", "::admission"),
    ("orlop_controller_adapter", "::controller"),
    ("orlop_scheduler_adapter", "::scheduler"),
];

/// Parses a filter such as `info,orlop_scheduler=debug`.
pub(crate) fn filter(text: &str) -> Result<EnvFilter> {
    // `warning` is syslog's name for the level, and earlier releases start with it.
    let directives = || {
        let all = text.split(',').map(str::trim).filter(|directive| !directive.is_empty());
        all.map(|directive| if directive.eq_ignore_ascii_case("warning") { "warn" } else { directive })
    };

    // Any unknown word is a valid target, and without a default level everything else is not logged.
    let has_default = directives().any(|directive| directive.parse::<LevelFilter>().is_ok());
    if !has_default && let Some(other) = directives().find(|directive| !directive.starts_with("orlop")) {
        bail!(
            "--log: `{other}` is not a level; begin the filter with off, error, warn, info, debug or trace"
        );
    }

    // A later directive for the same target wins, so one that the user wrote replaces a derived one.
    let mut all: Vec<String> = directives().flat_map(for_plugin_crates).collect();
    all.extend(directives().map(str::to_owned));
    let filter = all.join(",");
    let filter = RELEASED_TARGETS.iter().fold(filter, |filter, (old, new)| filter.replace(old, new));
    EnvFilter::try_new(filter).map_err(|e| anyhow!("--log `{text}`: {e}"))
}

/// Repeats a directive for the plugin manager for each of the [`PLUGIN_CRATES`] that it selects.
fn for_plugin_crates(directive: &str) -> impl Iterator<Item = String> {
    PLUGIN_CRATES.iter().filter_map(move |(name, module)| {
        let rest = directive.strip_prefix(PLUGIN_MANAGER)?;
        let rest = if rest.starts_with("::") { rest.strip_prefix(module)? } else { rest };
        Some(format!("{name}{rest}"))
    })
}

/// Starts logging with a [`filter`].
pub fn init(text: &str) -> Result<()> {
    let has_colors = std::io::IsTerminal::is_terminal(&std::io::stderr());
    install(filter(text)?, BoxMakeWriter::new(std::io::stderr), has_colors)
}

/// Starts logging to the end of a file.
pub(super) fn init_file(filter: EnvFilter, path: &Path) -> Result<()> {
    let file = File::options().create(true).append(true).open(path);
    let file = file.with_context(|| format!("cannot open {}", path.display()))?;
    install(filter, BoxMakeWriter::new(file), false)
}

fn install(filter: EnvFilter, writer: BoxMakeWriter, has_colors: bool) -> Result<()> {
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(writer)
        .with_ansi(has_colors)
        // On a full disk, each lost line would print an error.
        .log_internal_errors(false)
        .try_init()
        .map_err(|e| anyhow!("cannot start logging: {e}"))
}

#[cfg(test)]
mod tests {
    use super::filter;

    #[test]
    fn a_misspelled_level_is_not_taken_for_a_target() {
        for text in ["warnings", "verbose,orlop_scheduler=debug", "level=info", "info,orlop=warning"] {
            assert!(filter(text).is_err(), "{text}");
        }
        for text in ["", "WARN", "off,openraft=debug", "orlop_scheduler=debug", "hyper,info"] {
            assert!(filter(text).is_ok(), "{text}");
        }
        assert_eq!(filter("Warning").unwrap().to_string(), "warn");
    }

    #[test]
    fn released_targets_select_the_same_modules() {
        assert_eq!(filter("orlop::roles::dns=debug").unwrap().to_string(), "orlop_roles::dns=debug");

        let whole = filter("orlop_plugin_manager=debug,orlop_plugin_set=off").unwrap().to_string();
        assert!(whole.contains("orlop_scheduler_adapter=debug") && whole.contains("orlop_plugin_set=off"));

        let part = filter("orlop_plugin_manager::admission::worker=trace").unwrap().to_string();
        assert!(part.contains("orlop_admission_adapter::worker=trace") && !part.contains("scheduler"));
    }
}
