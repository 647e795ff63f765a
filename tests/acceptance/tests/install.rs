//! `cargo install --git` of the repository's last commit. It makes a full release build.

use anyhow::Result;
use orlop_acceptance::DEV_AS_USER;
use orlop_tests::{repository, succeed};
use std::process::Command;

const JOB: &str = r#"
install bin/orlop "$home/bin/"
deploy_with orlop
as_user orlop plugin new first --kind scheduler --raw
test -s "$home/first/src/lib.rs"
test -s "$home/first/sdk/src/lib.rs"
"#;

#[test]
fn a_binary_from_git_runs_a_cluster_and_creates_a_plugin_without_root() -> Result<()> {
    let prefix = tempfile::Builder::new().prefix("orlop-test-").tempdir()?;
    let url = format!("file://{}", repository().canonicalize()?.display());

    // A user has neither the artifacts of `cargo xtask` nor its settings.
    let mut cargo = Command::new("cargo");
    for (name, _) in std::env::vars_os() {
        if ["ORLOP_", "CARGO_TARGET_DIR", "CARGO_PROFILE_"]
            .iter()
            .any(|start| name.to_string_lossy().starts_with(start))
        {
            cargo.env_remove(name);
        }
    }
    cargo.args(["install", "--locked", "--git", &url, "orlop", "--root"]).arg(prefix.path());
    succeed(cargo.current_dir(&prefix))?;

    succeed(Command::new("bash").args(["-euxc", &format!("{DEV_AS_USER}{JOB}")]).current_dir(&prefix))?;
    Ok(())
}
