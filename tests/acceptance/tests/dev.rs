//! Helm and kopf's own end-to-end tests, run by `orlop dev -- COMMAND` without privileges.

use anyhow::{Result, ensure};
use orlop_tests::install::{cached, conda};
use orlop_tests::{binary, plugin_cache, succeed};
use std::path::{Path, PathBuf};
use std::process::Command;

const KOPF_VERSION: &str = "1.45.2";
/// The number of tests that need a cluster. pytest also succeeds if it skips some.
const KOPF_TESTS: usize = 17;

/// Runs its arguments in a network that has only loopback, as a user without capabilities. That user is mapped to the
/// caller, so that it can read a checkout in root's home directory.
const UNPRIVILEGED: &str = r#"ip link set lo up && exec unshare --map-user=1000 --map-group=1000 "$@""#;

/// The directory of Helm, kubectl and Python.
fn programs() -> Result<PathBuf> {
    // kopf's webhook server uses oscrypto, which rejects OpenSSL versions with a two-digit patch number.
    let packages =
        ["kubernetes-helm=4.2", "kubernetes-client=1.34", "python=3.11", "pip", "openssl>=3.6,<3.6.10"];
    Ok(conda("dev-programs-1", &packages)?.join("bin"))
}

/// `orlop dev --`, to which the caller appends a command.
fn orlop_dev(home: &Path) -> Result<Command> {
    let path = format!("{}:{}", programs()?.display(), std::env::var("PATH")?);

    let mut command = Command::new("unshare");
    command.env_clear().env("PATH", path).env("HOME", home).current_dir(home);
    command.args(["--net", "sh", "-c", UNPRIVILEGED, "sh"]);
    command.arg(binary()?).args(["dev", "--plugin-cache"]).arg(plugin_cache()?).arg("--");
    Ok(command)
}

#[test]
fn helm_installs_tests_upgrades_rolls_back_and_uninstalls() -> Result<()> {
    let home = tempfile::tempdir()?;
    std::fs::write(home.path().join("database.yaml"), include_str!("dev/database.yaml"))?;
    succeed(orlop_dev(home.path())?.args(["bash", "-c", include_str!("dev/helm.sh")])).map(drop)
}

#[test]
fn kopf_passes_its_own_end_to_end_tests() -> Result<()> {
    let python = programs()?.join("python");
    let kopf = cached(&format!("dev-kopf-{KOPF_VERSION}"), |directory| {
        let mut install = Command::new("sh");
        install.args(["-c", include_str!("dev/install-kopf.sh")]).current_dir(directory);
        succeed(install.env("PYTHON", &python).env("VERSION", KOPF_VERSION)).map(drop)
    })?;

    let home = tempfile::tempdir()?;
    let mut command = orlop_dev(home.path())?;
    command.current_dir(kopf.join("source")).arg(kopf.join("venv/bin/python"));
    let output =
        succeed(command.args(["-m", "pytest", "--only-e2e", "--timeout=60", "tests/e2e", "examples"]))?;

    ensure!(output.contains(&format!(" {KOPF_TESTS} passed")), "{output}");
    Ok(())
}
