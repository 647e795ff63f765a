//! `up` and `down`: a background cluster with its data and logs under `target/up/`.
//!
//! A single node runs directly on this host. Several nodes run in [network namespaces](machine).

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
use std::process::Command;
use std::time::{Duration, Instant};

const EXAMPLE: &str = "docs/examples/web.yaml";

/// Installs prerequisites, builds and starts the cluster, and prints a summary.
pub(crate) fn up(size: Size) -> Result<()> {
    prerequisites::require_root("up", prerequisites::packages_to_run)?;
    prerequisites::packages_to_run()?;
    prerequisites::wasm_target()?;
    artifacts::quick_release()?;

    let server = Process::new(target().join("up"));
    let other = if size.is_one() { several::exists() } else { server.data().exists() };
    ensure!(!other, "a cluster of a different size is running; remove it with `cargo xtask down` first");
    if !size.is_one() {
        return several::up(size);
    }
    fs::create_dir_all(server.directory())?;
    match server.running() {
        Some(running) if running.current => step(&format!("orlop is already running (pid {})", running.pid)),
        Some(running) => {
            step("restarting orlop with the new build (containers keep running)");
            running.stop()?;
            start(&server)?;
        }
        None => {
            step("starting orlop");
            start(&server)?;
        }
    }
    step("importing the example's image");
    server.import(&artifacts::image_file())?;
    step(&format!("applying {EXAMPLE}"));
    wait("the namespace's ServiceAccount", Duration::from_mins(5), || {
        Ok(server.kubectl().args(["get", "serviceaccount", "default"]).output()?.status.success())
    })?;
    run(server.kubectl().args(["apply", "-f"]).arg(root().join(EXAMPLE)))?;
    run(server.kubectl().args(["rollout", "status", "deployment/web", "--timeout=5m"]))?;
    let url = service_url(&server)?;
    wait(&format!("{url} to respond"), Duration::from_mins(5), || Ok(fetch(url).is_ok()))?;
    summary(&server, url)
}

/// Stops the cluster, and removes everything that `up` created.
pub(crate) fn down() -> Result<()> {
    let server = Process::new(target().join("up"));
    if !server.directory().exists() {
        eprintln!("nothing to do: {} does not exist", server.directory().display());
        return Ok(());
    }
    if !prerequisites::is_root()? {
        bail!(
            "removing containers and networks requires root; run this as the user that ran `cargo xtask up`"
        );
    }
    if let Some(running) = server.running() {
        step(&format!("stopping orlop (pid {})", running.pid));
        running.stop()?;
    }
    if !artifacts::binary(Profile::Release).is_file() {
        artifacts::quick_release()?;
    }
    if several::exists() {
        several::down()?;
    } else {
        step("removing containers, mounts, network devices, iptables rules and cgroups");
        run(Command::new(artifacts::binary(Profile::Release))
            .arg("reset")
            .arg("--data-dir")
            .arg(server.data()))?;
    }
    fs::remove_dir_all(server.directory())
        .with_context(|| format!("cannot remove {}", server.directory().display()))?;
    Ok(())
}

fn start(server: &Process) -> Result<()> {
    let mut command = Command::new("setsid");
    command
        .arg(artifacts::binary(Profile::Release))
        .args(["server", "--runtime=runc"])
        .arg("--data-dir")
        .arg(server.data());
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

fn summary(server: &Process, url: SocketAddr) -> Result<()> {
    let answer = fetch(url)?;
    println!();
    run(server.kubectl().args(["get", "nodes,deployments,pods,services", "-o", "wide"]))?;
    let kubeconfig = server.kubeconfig();
    let memory = server.resident_mib();
    println!();
    println!("  cluster      up{}", memory.map(|m| format!(", {m} MiB resident")).unwrap_or_default());
    println!("  http://{url}  answers: {answer}");
    println!("  image        {}", image::REFERENCE);
    println!("  log          {}", server.log().display());
    println!("  kubeconfig   {}", kubeconfig.display());
    println!();
    println!("Try next:");
    println!("  export KUBECONFIG={} ORLOP_DATA_DIR={}", kubeconfig.display(), server.data().display());
    println!("  export PATH={}:{}:$PATH", target().join("release").display(), tools::bin()?.display());
    println!("  kubectl scale deployment web --replicas=5 && kubectl get pods --watch");
    println!(
        "  kubectl get plugins                  # the scheduler plugins, controllers and admission checks"
    );
    println!("  kubectl logs deployment/web -f       # `cargo xtask down` removes the cluster");
    Ok(())
}
