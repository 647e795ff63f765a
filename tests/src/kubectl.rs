//! Settings that halve the CPU time of starting kubectl, which the tests do thousands of times.

use std::process::Command;

pub(crate) const FAST_START: [(&str, &str); 3] = [
    // It exits before it needs much memory or a second CPU.
    ("GOGC", "off"),
    ("GOMAXPROCS", "1"),
    // Each start parses the catalog of help texts, and the French one is nearly empty. Results and errors stay English.
    ("LC_ALL", "fr_FR.UTF-8"),
];

/// Applies the settings to a command that runs kubectl.
pub(crate) fn with_fast_start(mut kubectl: Command) -> Command {
    kubectl.envs(FAST_START);
    kubectl
}
