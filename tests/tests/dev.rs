//! `orlop dev`: its directory, its command and its signals.

mod cancel;
mod declarations;
mod envtest;
mod nodes;
mod plugin;
mod policies;
mod policy_directory;
mod rules;
pub(crate) mod selection;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, geteuid};
use orlop_tests::{Cluster, Running, binary, capture, eventually, plugin_cache, succeed};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

const NOBODY: u32 = 65534;

/// `orlop dev ARGS`, with its temporary directory in `tmp`.
fn dev(tmp: &Path, args: &[&str]) -> Result<Command> {
    let mut command = Command::new(binary()?);
    command.arg("dev").arg("--plugin-cache").arg(plugin_cache()?).args(args).env("TMPDIR", tmp);
    Ok(command)
}

/// Starts a script that prints a process ID, and returns that ID.
fn start_script(tmp: &Path, script: &str) -> Result<(Running, u32)> {
    let mut running = Running(dev(tmp, &["--", "sh", "-c", script])?.stdout(Stdio::piped()).spawn()?);
    let output = BufReader::new(running.0.stdout.as_mut().context("no output")?);
    let process = output.lines().next().context("the script did not start")??.parse()?;
    Ok((running, process))
}

fn terminate(running: &Running) -> Result<()> {
    Ok(kill(Pid::from_raw(running.0.id().try_into()?), Signal::SIGTERM)?)
}

fn exit_code(running: &mut Running) -> Result<Option<i32>> {
    Ok(eventually("`orlop dev` to exit", || Ok(running.0.try_wait()?))?.code())
}

fn wait_until_gone(process: u32) -> Result<()> {
    eventually("the process to exit", || {
        Ok(fs::read_link(format!("/proc/{process}/exe")).is_err().then_some(()))
    })
}

fn is_empty(directory: &Path) -> Result<bool> {
    Ok(fs::read_dir(directory)?.next().is_none())
}

#[test]
fn an_ordinary_user_runs_a_command_and_leaves_nothing_behind() -> Result<()> {
    const SCRIPT: &str = "kubectl create deployment web --image=web --output=name
        kubectl rollout status deployment/web --timeout=60s >&2
        test x$HELM_KUBEAPISERVER$KUBERNETES_SERVICE_HOST = x
        test $no_proxy = other.invalid,127.0.0.1,localhost
        exit 7";
    let tmp = tempfile::tempdir()?;

    // The user may be unable to enter the binary's directory.
    let mut command = Command::new("/proc/self/fd/0");
    command.stdin(File::open(binary()?)?).args(["dev", "--", "sh", "-ec", SCRIPT]);
    command.current_dir(&tmp).env("TMPDIR", tmp.path()).env("HOME", tmp.path());
    command.env("ORLOP_CONFIG", "missing.yaml").env("ORLOP_DATA_DIR", "node");
    command.env("HELM_KUBEAPISERVER", "other.invalid").env("KUBERNETES_SERVICE_HOST", "other.invalid");
    command.env("NO_PROXY", "other.invalid").env_remove("no_proxy");
    if geteuid().is_root() {
        std::os::unix::fs::chown(&tmp, Some(NOBODY), Some(NOBODY))?;
        command.uid(NOBODY).gid(NOBODY);
    }

    let output = command.output()?;
    ensure!(output.status.code() == Some(7) && output.stdout == b"deployment.apps/web\n", "{output:?}");
    ensure!(is_empty(tmp.path())?);
    Ok(())
}

#[test]
fn the_cluster_outlives_the_teardown_of_a_signalled_command() -> Result<()> {
    let tmp = tempfile::tempdir()?;
    let script = "trap 'kubectl create configmap last && exit 3' TERM; sleep 300 & echo $!; wait";
    let (mut running, grandchild) = start_script(tmp.path(), script)?;

    terminate(&running)?;
    ensure!(exit_code(&mut running)? == Some(3));
    ensure!(is_empty(tmp.path())?);
    wait_until_gone(grandchild)
}

#[test]
fn a_signal_during_startup_removes_the_directory() -> Result<()> {
    let tmp = tempfile::tempdir()?;
    let mut running = Running(dev(tmp.path(), &["--", "sleep", "300"])?.spawn()?);
    eventually("the directory", || Ok((!is_empty(tmp.path())?).then_some(())))?;

    terminate(&running)?;
    ensure!(exit_code(&mut running)? == Some(143));
    ensure!(is_empty(tmp.path())?);
    Ok(())
}

#[test]
fn the_next_run_cleans_up_after_sigkill() -> Result<()> {
    let tmp = tempfile::tempdir()?;
    let (running, child) = start_script(tmp.path(), "echo $$; exec sleep 300")?;
    drop(running);
    wait_until_gone(child)?;
    ensure!(!is_empty(tmp.path())?);

    let (reader, closed) = io::pipe()?;
    drop(reader);
    let status = dev(tmp.path(), &["--", "./missing"])?.stderr(closed).status()?;
    ensure!(status.code() == Some(127), "{status}");
    ensure!(is_empty(tmp.path())?);
    Ok(())
}

#[test]
fn a_kept_cluster_restarts_and_is_not_mistaken_for_a_node() -> Result<()> {
    let mut cluster = Cluster::dev(&["--nodes=4"])?;
    let url = cluster.server_url();
    cluster.kubectl(&["create", "configmap", "kept"])?;

    ensure!(fs::read_to_string(cluster.dir().join("data/.gitignore"))? == "*\n");

    // An installed master, which the commands use without KUBECONFIG.
    fs::create_dir(cluster.dir().join("node"))?;
    fs::write(cluster.dir().join("node/admin.kubeconfig"), "invalid")?;
    fs::write(cluster.dir().join("config.yaml"), "data-dir: node")?;
    let program = binary()?.canonicalize()?;
    let orlop = |line: &str| {
        let mut command = cluster.command(&program);
        command.args(line.split(' ')).current_dir(cluster.dir()).env("ORLOP_CONFIG", "config.yaml");
        command.env_remove("SUDO_USER");
        command
    };
    ensure!(succeed(&mut orlop("dashboard --no-browser"))?.starts_with(&url));
    eventually("a healthy cluster", || {
        Ok(succeed(&mut orlop("doctor")).inspect_err(|error| eprintln!("{error:#}")).ok())
    })?;

    std::os::unix::fs::symlink("data/admin.kubeconfig", cluster.dir().join("link"))?;
    succeed(orlop("token list").env("KUBECONFIG", "link"))?;

    let stale = capture(orlop("token create").env("KUBECONFIG", "removed/admin.kubeconfig"))?;
    ensure!(!stale.success && stale.stderr.contains("does not exist"), "{}", stale.stderr);

    cluster.kubectl(&["config", "set-cluster", "another", "--server=https://other.invalid"])?;
    succeed(&mut orlop("kubeconfig --name dev"))?;
    ensure!(fs::read_to_string(cluster.dir().join(".kube/config"))?.contains(&url));

    ensure!(cluster.kubectl(&["config", "current-context"])?.starts_with("orlop-dev-"));

    for (line, message) in [
        ("dev --data-dir ./run-10:00 -- true", "separates its files"),
        ("dev --data-dir data -- true", "another `orlop dev` is running"),
        ("dev --data-dir node -- true", "was not created by `orlop dev`"),
        ("server --data-dir data --dry-run", "belongs to `orlop dev`"),
        ("kubeconfig", "may belong to a real cluster"),
        ("image list", "belongs to `orlop dev`"),
        ("master list", "use `orlop server`"),
    ] {
        let output = capture(&mut orlop(line))?;
        ensure!(!output.success && output.stderr.contains(message), "{line}: {}", output.stderr);
    }

    cluster.stop()?;
    ensure!(!cluster.kubeconfig().exists());

    let mut without_count = dev(cluster.dir(), &["--gpus=1", "--data-dir"])?;
    let refused = capture(without_count.arg(cluster.dir().join("data")).args(["--", "true"]))?;
    ensure!(!refused.success && refused.stderr.contains("set --nodes"), "{}", refused.stderr);

    cluster.args.clear();
    cluster.restart()?;
    cluster.kubectl(&["get", "node", "node-3"])?;
    cluster.kubectl(&["get", "configmap", "kept"])?;

    // Another test may have taken the port.
    let messages = fs::read_to_string(cluster.dir().join("dev.log"))? + refused.stderr.as_str();
    ensure!(cluster.server_url() == url || messages.contains("the previous port"), "{messages}");
    Ok(())
}
