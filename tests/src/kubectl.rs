//! Settings that halve the CPU time of starting kubectl, which the tests do thousands of times.

use std::process::Command;

/// Applies the settings to a command that runs kubectl.
pub(crate) fn with_fast_start(mut kubectl: Command) -> Command {
    // It exits before it needs much memory or a second CPU.
    kubectl.env("GOGC", "off").env("GOMAXPROCS", "1");
    // Each start parses the catalog of help texts, and the French one is nearly empty. Results and errors stay English.
    kubectl.env("LC_ALL", "fr_FR.UTF-8");
    kubectl
}
