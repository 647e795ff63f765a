//! Logs to standard error, one line per event.

use anyhow::{Result, anyhow, bail};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

/// Parses a filter such as `info,orlop_scheduler=debug`.
pub(super) fn filter(text: &str) -> Result<EnvFilter> {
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

    EnvFilter::try_new(directives().collect::<Vec<_>>().join(",")).map_err(|e| anyhow!("--log `{text}`: {e}"))
}

/// Starts logging with a [`filter`].
pub(crate) fn init(text: &str) -> Result<()> {
    tracing_subscriber::fmt()
        .with_env_filter(filter(text)?)
        .with_writer(std::io::stderr)
        .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()))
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
}
