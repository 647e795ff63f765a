//! Runs tests as on a host that has crun and no runc.

use std::env;
use std::io;
use std::process::Command;

const HIDDEN: &str = "ORLOP_TEST_WITHOUT_RUNC";

/// crun refuses the hybrid cgroup layout, so only the v1 hierarchies stay, on a tmpfs of their own.
const SCRIPT: &str = r#"
    PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
    crun --version
    for directory in $(echo "$PATH" | tr : ' '); do
        if [ -f "$directory/runc" ]; then mount --bind /dev/null "$directory/runc"; fi
    done
    if mountpoint --quiet /sys/fs/cgroup/unified; then (
        cd /sys/fs/cgroup
        umount unified
        mount -t tmpfs none /sys/fs/cgroup
        for name in *; do
            if [ -L "$name" ]; then cp -P "$name" /sys/fs/cgroup
            elif mountpoint --quiet "./$name"; then
                mkdir "/sys/fs/cgroup/$name"
                mount --no-canonicalize --move "./$name" "/sys/fs/cgroup/$name"
            fi
        done
    ) fi
    exec "$0" "$@"
"#;

/// Returns the OCI runtime that the embedded driver finds in this process.
pub fn expected_runtime() -> &'static str {
    if env::var_os(HIDDEN).is_some() { "crun" } else { "runc" }
}

/// Runs the tests of this executable again, in a mount namespace without runc. The caller must have `with_crun` in its
/// name, which excludes it.
///
/// # Errors
/// If crun is missing or a test fails. The output goes to that of the caller.
pub fn run_other_tests() -> io::Result<()> {
    let status = Command::new("unshare")
        .args(["--mount", "--propagation=private", "sh", "-ec", SCRIPT])
        .arg(env::current_exe()?)
        .args(["--skip", "with_crun", "--test-threads=1"])
        .env(HIDDEN, "1")
        .status()?;
    if status.success() { Ok(()) } else { Err(io::Error::other(format!("the tests with crun: {status}"))) }
}
