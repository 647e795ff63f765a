//! `up` and `down`: a background cluster with its data and logs under `target/up/`.
//!
//! A single node runs directly on this host. Several nodes run in [network namespaces](machine).

mod binary;
mod host;
mod machine;
mod process;
mod several;

use crate::artifacts::Profile;
use crate::shell::{output, root, run, step, target};
use crate::{artifacts, image, prerequisites, tools};
use anyhow::{Context, Result, bail, ensure};
use process::Process;
pub(crate) use several::Size;
use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{self, Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const EXAMPLE: &str = "docs/examples/web.yaml";

/// Installs prerequisites, builds and starts the cluster, and prints a summary.
pub(crate) fn up(size: Size, profile: Profile) -> Result<()> {
    prerequisites::require_root("up", prerequisites::packages_to_run)?;
    let server = single_node();
    let other = if size.is_one() { several::exists() } else { server.data().exists() };
    ensure!(!other, "a cluster of a different size is running; remove it with `cargo xtask down` first");
    host::prepare(size)?;

    prerequisites::packages_to_run()?;
    prerequisites::wasm_target()?;
    let binary = binary::build(profile)?;
    if !size.is_one() {
        return several::up(size, profile, &binary);
    }

    fs::create_dir_all(server.directory())?;
    match server.running() {
        Some(running) if running.runs(&binary) => {
            step(&format!("orlop is already running (pid {})", running.pid))
        }
        Some(running) => {
            step("restarting orlop with the new build (containers keep running)");
            running.stop()?;
            start(&server, &binary)?;
        }
        None => {
            step("starting orlop");
            start(&server, &binary)?;
        }
    }

    step("importing the example's image");
    server.import(&binary, &artifacts::image_file())?;

    step(&format!("applying {EXAMPLE}"));
    wait("the namespace's ServiceAccount", Duration::from_mins(5), || {
        Ok(server.kubectl().args(["get", "serviceaccount", "default"]).output()?.status.success())
    })?;
    run(server.kubectl().args(["apply", "-f"]).arg(root().join(EXAMPLE)))?;
    run(server.kubectl().args(["rollout", "status", "deployment/web", "--timeout=5m"]))?;
    let url = service_url(&server)?;
    wait(&format!("{url} to respond"), Duration::from_mins(5), || Ok(fetch(url).is_ok()))?;
    summary(&server, url, profile)
}

/// Stops the cluster, and removes everything that `up` created.
pub(crate) fn down() -> Result<()> {
    let directory = directory();
    ensure!(
        directory.symlink_metadata().is_err() || prerequisites::is_root()?,
        "removing containers and networks requires root; run this as the user that ran `cargo xtask up`"
    );
    host::forget_lost_place(&directory)?;
    if !directory.exists() {
        eprintln!("nothing to do: {} does not exist", directory.display());
        return Ok(());
    }

    let server = single_node();
    if let Some(running) = server.running() {
        step(&format!("stopping orlop (pid {})", running.pid));
        running.stop()?;
    }

    if several::exists() {
        several::down(&binary::for_reset()?)?;
    } else if server.data().exists() {
        let binary = binary::for_reset()?;
        step("removing containers, mounts, network devices, iptables rules and cgroups");
        run(Command::new(binary).arg("reset").arg("--data-dir").arg(server.data()))?;
    }
    host::remove_place(&directory)
}

/// The directory of the cluster's data and logs. It is absolute, because the nodes run in `/`.
fn directory() -> PathBuf {
    let directory = target().join("up");
    path::absolute(&directory).unwrap_or(directory)
}

fn single_node() -> Process {
    Process::new(directory())
}

fn start(server: &Process, binary: &Path) -> Result<()> {
    let mut command = Command::new("setsid");
    command.arg(binary).args(["server", "--runtime=runc", "--data-dir"]).arg(server.data());
    command.arg("--policies").arg(root().join("policies"));
    server.start(command, |started| server.wait_for_api(started))
}

fn service_url(server: &Process) -> Result<SocketAddr> {
    let address =
        output(server.kubectl().args(["get", "service", "web", "-o", "jsonpath={.spec.clusterIP}"]))?;
    let address: Ipv4Addr =
        address.trim().parse().with_context(|| format!("the Service has no cluster IP: `{address}`"))?;
    Ok(SocketAddr::from((address, 80)))
}

fn fetch(address: SocketAddr) -> Result<String> {
    let timeout = Duration::from_secs(2);
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    write!(stream, "GET / HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let Some((head, body)) = answer.split_once("\r\n\r\n") else { bail!("invalid HTTP response") };
    if !head.contains(" 200 ") {
        bail!("{}", head.lines().next().unwrap_or_default());
    }
    Ok(body.trim().to_owned())
}

fn wait(what: &str, limit: Duration, mut done: impl FnMut() -> Result<bool>) -> Result<()> {
    let start = Instant::now();
    while !done()? {
        if start.elapsed() > limit {
            bail!("timed out after {} s waiting for {what}", limit.as_secs());
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

fn summary(server: &Process, url: SocketAddr, profile: Profile) -> Result<()> {
    let answer = fetch(url)?;
    println!();
    run(server.kubectl().args(["get", "nodes,deployments,pods,services", "-o", "wide"]))?;
    let kubeconfig = server.kubeconfig();
    let memory = server.resident_mib();
    println!();
    println!("  cluster      up{}", memory.map(|m| format!(", {m} MiB resident")).unwrap_or_default());
    println!("  build        {}", binary::describe(profile));
    println!("  http://{url}  answers: {answer}");
    println!("  image        {}", image::REFERENCE);
    println!("  log          {}", server.log().display());
    println!("  kubeconfig   {}", kubeconfig.display());
    println!();
    println!("Try next:");
    println!("  {}", export_line(server)?);
    println!("  kubectl scale deployment web --replicas=5 && kubectl get pods --watch");
    println!(
        "  kubectl get plugins                  # the scheduler plugins, controllers and admission checks"
    );
    println!("  kubectl logs deployment/web -f       # `cargo xtask down` removes the cluster");
    Ok(())
}

/// Returns the command that gives a shell the cluster of `master`, and its `orlop` and `kubectl`.
fn export_line(master: &Process) -> Result<String> {
    Ok(format!(
        r#"export PATH="{}:$PATH" KUBECONFIG="{}" ORLOP_DATA_DIR="{}""#,
        tools::bin()?.display(),
        master.kubeconfig().display(),
        master.data().display()
    ))
}

#[cfg(test)]
mod tests {
    use crate::shell::output;
    use std::process::Command;
    use std::{env, thread};

    /// Runs the current test again in new network and mount namespaces, with an empty `/run`. Needs root.
    pub(super) fn in_namespaces(test: impl FnOnce()) {
        const IS_INSIDE: &str = "ORLOP_TEST_IN_NAMESPACES";
        if env::var_os(IS_INSIDE).is_some() {
            sh("mount -t tmpfs tmpfs /run");
            return test();
        }

        let mut command = Command::new("unshare");
        command.args(["--net", "--mount"]).arg(env::current_exe().unwrap()).env(IS_INSIDE, "1");
        let printed =
            output(command.args(["--exact", "--nocapture", thread::current().name().unwrap()])).unwrap();
        assert!(printed.contains("1 passed"), "{printed}");
    }

    pub(super) fn sh(script: &str) -> String {
        output(Command::new("sh").args(["-ec", script])).unwrap()
    }
}
