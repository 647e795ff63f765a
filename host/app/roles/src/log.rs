//! Logs to standard error or a file, one line per event.

use anyhow::{Context, Result, anyhow, bail};
use std::fs::File;
use std::path::Path;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::writer::BoxMakeWriter;

pub(crate) const DEFAULT_FILTER: &str = "info,openraft=off,fjall=warn,lsm_tree=warn";

/// The prefixes of targets that look valid, but match nothing.
const UNUSED_TARGETS: [&str; 4] = [
    "orlop::",
    "orlop_plugin_manager::admission",
    "orlop_plugin_manager::controller",
    "orlop_plugin_manager::scheduler",
];

/// Parses a filter such as `info,orlop_scheduler=debug`.
pub fn filter(text: &str) -> Result<EnvFilter> {
    let directives: Vec<&str> =
        text.split(',').map(str::trim).filter(|directive| !directive.is_empty()).collect();

    // Any unknown word is a valid target, and without a default level everything else is not logged.
    let has_default = directives.iter().any(|directive| directive.parse::<LevelFilter>().is_ok());
    if !has_default && let Some(other) = directives.iter().find(|directive| !directive.starts_with("orlop")) {
        bail!(
            "--log: `{other}` is not a level; begin the filter with off, error, warn, info, debug or trace"
        );
    }

    let is_unused = |directive: &&&str| UNUSED_TARGETS.iter().any(|prefix| directive.starts_with(prefix));
    if let Some(unused) = directives.iter().find(is_unused) {
        bail!(
            "--log: `{unused}` matches nothing; use a target that the log shows, such as orlop_roles or \
             orlop_admission_adapter"
        );
    }

    EnvFilter::try_new(directives.join(",")).map_err(|e| anyhow!("--log `{text}`: {e}"))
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
        for text in ["warning", "verbose,orlop_scheduler=debug", "level=info", "info,orlop=warning"] {
            assert!(filter(text).is_err(), "{text}");
        }
        for text in ["", "WARN", "off,openraft=debug", "orlop_scheduler=debug", "hyper,info"] {
            assert!(filter(text).is_ok(), "{text}");
        }
    }

    #[test]
    fn a_target_that_matches_nothing_is_named() {
        for directive in ["orlop::roles::dns=debug", "orlop_plugin_manager::admission::worker=trace"] {
            let error = filter(&format!("info,{directive}")).unwrap_err().to_string();
            assert!(error.contains(&format!("`{directive}` matches nothing")), "{error}");
        }
        assert!(filter("info,orlop=debug,orlop_plugin_manager::manager=trace").is_ok());
    }
}
