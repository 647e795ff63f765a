//! The order in which the kernel's OOM killer chooses: containers (-997 and above), then shims, then Orlop.
//!
//! A child inherits its parent's value, so every container's specification sets one of its own.

use std::{fs, io};

/// The `oom_score_adj` of Orlop itself, the same as the kubelet's.
const HOST: i32 = -999;
/// `oom_score_adj` of shims and pause processes, as with containerd.
pub(crate) const SHIM: i32 = -998;

/// Sets the `oom_score_adj` of a process.
pub(crate) fn set(process: impl std::fmt::Display, value: i32) -> io::Result<()> {
    fs::write(format!("/proc/{process}/oom_score_adj"), value.to_string())
}

/// Protects this process, unless its service manager has chosen a value other than 0. A failure is logged.
pub fn protect_host() {
    if fs::read_to_string("/proc/self/oom_score_adj").is_ok_and(|value| value.trim() == "0")
        && let Err(error) = set("self", HOST)
    {
        tracing::warn!(
            %error,
            "cannot lower oom_score_adj without CAP_SYS_RESOURCE; the kernel may kill Orlop before a Guaranteed pod"
        );
    }
}
