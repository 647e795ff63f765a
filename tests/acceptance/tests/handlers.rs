//! The plugins in `plugins/examples/handlers` and the catalog's `reloader` on three masters, with PowerDNS, Pebble,
//! docker-registry and cosign. The checks are shell scripts, because they are the commands that a user would type.

use anyhow::{Context, Result, ensure};
use orlop_tests::install::{apt, conda};
use orlop_tests::{Machines, artifact, binary, repository, succeed};
use std::path::Path;
use std::process::Command;
use std::{env, fs};

const RELOADER: &str = "reloader";
const EXAMPLES: [&str; 5] = ["certificates", RELOADER, "dns-records", "passwords", "pin-images"];
const MASTERS: u8 = 3;
/// The host of the servers and the clients. It does not join the cluster.
const OUTSIDE: u8 = MASTERS;
const SCRIPTS: [&str; 4] = [
    include_str!("ingress/common.sh"),
    include_str!("handlers/servers.sh"),
    include_str!("handlers/checks.sh"),
    "exit $failed",
];

/// Creates a project from an example, and runs its golden tests.
/// Builds `EXAMPLE-1.wasm`, and `EXAMPLE-2.wasm` for a reload.
fn build(example: &str, parent: &Path, programs: &Path) -> Result<()> {
    let plugin = |arguments: &[&str]| {
        let mut command = Command::new(binary()?.canonicalize()?);
        command.arg("plugin").args(arguments).current_dir(parent);
        command.env("PATH", format!("{}:{}", programs.display(), env::var("PATH")?));
        command.env("CARGO_TARGET_DIR", repository().canonicalize()?.join("target/author"));
        succeed(&mut command)
    };

    let (source, project) = if example == RELOADER {
        plugin(&["catalog", "copy", example])?;
        (format!("{example}.py"), parent.to_owned())
    } else {
        plugin(&["new", example, "--example", example])?;
        (example.to_owned(), parent.join(example))
    };
    plugin(&["build", &source])?;
    plugin(&["test", &source])?;
    let module = project.join(format!("target/orlop/{example}.wasm"));
    let first = fs::read(&module)?;

    edit(&parent.join(&source))?;
    plugin(&["build", &source])?;
    let second = fs::read(&module)?;
    ensure!(first != second, "the edit did not change the module of {example}");

    fs::write(parent.join(format!("{example}-1.wasm")), first)?;
    Ok(fs::write(parent.join(format!("{example}-2.wasm")), second)?)
}

/// Changes a project's module, but not its decisions.
fn edit(project: &Path) -> Result<()> {
    let crd = project.join("crd.yaml");
    if project.is_file() {
        fs::write(project, fs::read_to_string(project)? + "# second\n")?;
    } else if crd.exists() {
        fs::write(&crd, fs::read_to_string(&crd)?.replace("names: {", "names: {categories: [second], "))?;
    } else {
        let source = project.join("plugin.ts");
        fs::write(&source, fs::read_to_string(&source)? + "console.log('second');\n")?;
    }
    Ok(())
}

#[test]
fn the_examples_survive_a_reload_a_failover_and_failing_endpoints() -> Result<()> {
    apt(&["docker-registry", "nginx", "pdns-backend-sqlite3", "pdns-server", "pebble"])?;
    apt(&["bind9-dnsutils", "curl", "jq", "openssl", "skopeo", "sqlite3"])?;
    let programs = conda("handlers", &["cosign=3.0.4", "go-nocgo=1.26.3"])?.join("bin");
    let work = tempfile::tempdir()?;
    for example in EXAMPLES {
        build(example, work.path(), &programs)?;
    }

    let mut machines = Machines::new(MASTERS, 1)?;
    machines.bootstrap()?;
    (1..MASTERS).try_for_each(|master| machines.join_master(master))?;
    for master in 0..MASTERS {
        machines.wait_ready(master)?;
        let file = work.path().join(machines.name(master));
        fs::write(file.with_extension("pid"), machines.pid(master).context("no process")?.to_string())?;
        fs::write(file.with_extension("url"), machines.url(master))?;
    }
    fs::copy(machines.data(0).join("admin.kubeconfig"), work.path().join("kubeconfig"))?;

    let mut bash = machines.lan().command(OUTSIDE, "bash");
    bash.args(["-c", &SCRIPTS.join("\n")]).current_dir(work.path());
    bash.env("HOME", work.path()).env("KUBECONFIG", work.path().join("kubeconfig"));
    bash.env("PROGRAMS", programs).env("ORLOP", binary()?.canonicalize()?);
    bash.env("HOST", machines.address(OUTSIDE).to_string());
    bash.env("ARCHIVE", artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?.canonicalize()?);
    ensure!(bash.status()?.success(), "a check failed\n{}", machines.log_tail(0));
    Ok(())
}
