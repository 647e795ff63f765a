//! A mount namespace for a test process, in which all mounts are shared, as they are under systemd.

use std::env;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

const ENTERED: &str = "ORLOP_TEST_SHARED_MOUNTS";

/// Restarts the test process in its own mount namespace, unless it is already there. Call it before anything else.
///
/// Threads that already exist cannot be moved to another namespace, which is why the process is replaced.
///
/// # Errors
/// If `unshare` cannot be run.
pub fn enter_shared_namespace() -> io::Result<()> {
    if env::var_os(ENTERED).is_some() {
        return Ok(());
    }

    // Private first, so that no mount is a peer of one on the host.
    Err(Command::new("unshare")
        .args(["--mount", "--propagation=private", "sh", "-c", r#"mount --make-rshared / && exec "$0" "$@""#])
        .arg(env::current_exe()?)
        .args(env::args_os().skip(1))
        .env(ENTERED, "1")
        .exec())
}
