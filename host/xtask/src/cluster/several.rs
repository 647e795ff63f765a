//! `up --masters --workers`: a cluster of several simulated hosts, each with a directory under `target/up/machines/`.

use super::machine::{self, Machine, Role};
use super::process::{Process, Started};
use super::{EXAMPLE, binary, export_line, wait};
use crate::artifacts::{self, Profile};
use crate::shell::{output, root, run, step};
use anyhow::{Context, Result, bail};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

/// The number of hosts in each role.
#[derive(clap::Args, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Size {
    /// Number of control plane nodes, which also run pods. Use an odd number for high availability
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=7))]
    pub(crate) masters: u8,
    /// Number of nodes that only run pods
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=99))]
    pub(crate) workers: u8,
}

impl Size {
    /// Whether the cluster is a single node, which needs no simulated hosts.
    pub(crate) fn is_one(self) -> bool {
        self == Self { masters: 1, workers: 0 }
    }

    fn machines(self) -> impl Iterator<Item = Machine> {
        let masters = (1..=self.masters).map(|number| Machine { role: Role::Master, number });
        masters.chain((1..=self.workers).map(|number| Machine { role: Role::Worker, number }))
    }
}

const FIRST: Machine = Machine { role: Role::Master, number: 1 };

fn directory() -> PathBuf {
    super::directory().join("machines")
}

/// Whether `up` created hosts that `down` has not removed.
pub(super) fn exists() -> bool {
    directory().exists()
}

fn process(machine: Machine) -> Process {
    Process::new(directory().join(machine.name()))
}

/// The hosts that have a directory, starting with the first master.
fn present() -> Result<Vec<Machine>> {
    let mut machines = Vec::new();
    for entry in fs::read_dir(directory())? {
        machines.extend(Machine::named(&entry?.file_name().to_string_lossy()));
    }
    machines.sort_by_key(|machine: &Machine| machine.address());
    Ok(machines)
}

/// Starts the hosts that are not running, and prints a summary. Additional hosts from an earlier call are kept.
pub(super) fn up(size: Size, profile: Profile, binary: &Path) -> Result<()> {
    let begin = Instant::now();
    fs::create_dir_all(directory())?;
    machine::connect(&directory())?;
    step(&format!("starting {}", FIRST.name()));
    start(FIRST, binary, None)?;

    // The additional hosts must not keep running another build.
    let is_additional = |machine: &Machine| size.machines().all(|wanted| wanted != *machine);
    let kept = present()?.into_iter().filter(|it| is_additional(it) && process(*it).running().is_some());
    let others: Vec<Machine> = size.machines().filter(|machine| *machine != FIRST).chain(kept).collect();
    let token = |role| -> Result<Option<String>> {
        let new = others.iter().any(|m| m.role == role && !has_joined(*m));
        new.then(|| create_token(binary, role)).transpose()
    };
    let (for_masters, for_workers) = (token(Role::Master)?, token(Role::Worker)?);
    if !others.is_empty() {
        step(&format!("starting and joining {} more nodes", others.len()));
    }
    let (masters, workers): (Vec<Machine>, Vec<Machine>) =
        others.into_iter().partition(|machine| machine.role == Role::Master);
    // The store adds one member at a time, but workers can join in parallel.
    let mut tasks: Vec<Box<dyn FnOnce() -> Result<()> + Send + '_>> = vec![Box::new(move || {
        masters.into_iter().try_for_each(|m| start(m, binary, for_masters.as_deref()))
    })];
    for worker in workers {
        let token = for_workers.clone();
        tasks.push(Box::new(move || start(worker, binary, token.as_deref())));
    }
    at_once(tasks)?;

    step("importing the example's image on every node");
    let import = |machine| move || process(machine).import(binary, &artifacts::image_file());
    at_once(present()?.into_iter().map(import).collect())?;
    example()?;
    summary(begin, profile)
}

/// Whether this host has been Ready before, and therefore needs no token.
fn has_joined(machine: Machine) -> bool {
    process(machine).directory().join("joined").exists()
}

fn create_token(binary: &Path, role: Role) -> Result<String> {
    let mut command = Command::new(binary);
    command.args(["token", "create", "--data-dir"]).arg(process(FIRST).data());
    if role == Role::Master {
        command.arg("--master");
    }
    Ok(output(&mut command)?.trim().to_owned())
}

/// Starts a host, or restarts it if the binary has changed, and waits until its node is Ready.
fn start(machine: Machine, binary: &Path, token: Option<&str>) -> Result<()> {
    let process = process(machine);
    fs::create_dir_all(process.directory())?;
    machine.make()?;
    match process.running() {
        Some(running) if running.runs(binary) => return Ok(()),
        Some(running) => running.stop()?,
        None => {}
    }
    let mut command = machine.command("setsid");
    command.arg(binary);
    command.arg(if machine.role == Role::Master { "server" } else { "agent" });
    command.arg("--data-dir").arg(process.data());
    command.args([
        "--runtime=runc",
        "--node-name",
        &machine.name(),
        "--node-ip",
        &machine.address().to_string(),
    ]);
    if machine.role == Role::Master {
        command.arg("--policies").arg(root().join("policies"));
        command.arg("--plugin-cache").arg(artifacts::directory().join("plugin-cache"));
    }
    if let Some(token) = token.filter(|_| !has_joined(machine)) {
        command.arg(if machine.role == Role::Master { "--join" } else { "--server" });
        command.arg(format!("https://{}:6443", FIRST.address()));
        // Every local user can read a process's arguments.
        command.env("ORLOP_TOKEN", token);
    }
    process.start(command, |started| {
        if machine == FIRST {
            process.wait_for_api(started)?;
        }
        wait_for_node(machine, started)
    })?;
    fs::write(process.directory().join("joined"), "").context("cannot record that the node has joined")
}

fn wait_for_node(machine: Machine, started: &mut Started<'_>) -> Result<()> {
    let name = machine.name();
    let condition = r#"jsonpath={.status.conditions[?(@.type=="Ready")].status}"#;
    wait(&format!("{name} to be Ready"), Duration::from_mins(5), || {
        started.check_alive()?;
        let said = process(FIRST).kubectl().args(["get", "node", &name, "-o", condition]).output()?;
        Ok(said.stdout == b"True")
    })
}

fn example() -> Result<()> {
    step(&format!("applying {EXAMPLE}"));
    let kubectl = || process(FIRST).kubectl();
    wait("the namespace's ServiceAccount", Duration::from_mins(5), || {
        Ok(kubectl().args(["get", "serviceaccount", "default"]).output()?.status.success())
    })?;
    run(kubectl().args(["apply", "-f"]).arg(root().join(EXAMPLE)))?;
    run(kubectl().args(["rollout", "status", "deployment/web", "--timeout=120s"]))
}

/// Returns the response of the example's Service on `machine`.
fn answer(machine: Machine) -> Result<String> {
    let mut get = process(FIRST).kubectl();
    let address = output(get.args(["get", "service", "web", "-o", "jsonpath={.spec.clusterIP}"]))?;
    // Debian's busybox is statically linked, and its wget crashes when it resolves names.
    let mut command = machine.command("busybox");
    command.args(["nc", "-w", "2", address.trim(), "80"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut asked = command.spawn().context("cannot run busybox")?;
    if let Some(mut stdin) = asked.stdin.take() {
        stdin.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    }
    let said = asked.wait_with_output()?;
    let said = String::from_utf8_lossy(&said.stdout);
    match said.split_once("\r\n\r\n") {
        Some((head, body)) if head.contains(" 200 ") => Ok(body.to_owned()),
        _ => bail!("no answer"),
    }
}

fn summary(begin: Instant, profile: Profile) -> Result<()> {
    let machines = present()?;
    for machine in &machines {
        wait(&format!("the Service to respond on {}", machine.name()), Duration::from_secs(30), || {
            Ok(answer(*machine).is_ok())
        })?;
    }
    println!();
    run(process(FIRST).kubectl().args(["get", "nodes,deployments,pods,services", "-o", "wide"]))?;
    println!("\n  cluster      up after {} s; the Service responds on every node", begin.elapsed().as_secs());
    println!("  build        {}", binary::describe(profile));
    for machine in &machines {
        let process = process(*machine);
        let memory = process.resident_mib().map(|m| format!("{m} MiB")).unwrap_or_default();
        println!(
            "  {:<12} {:<13} {memory:>8}  {}",
            machine.name(),
            machine.address(),
            process.log().display()
        );
    }
    println!("\nTry next:");
    println!("  {}", export_line(&process(FIRST))?);
    println!("  kubectl scale deployment web --replicas=9 && kubectl get pods -o wide --watch");
    println!("  cargo xtask down                     # removes the cluster");
    Ok(())
}

/// Stops all hosts, and removes what they created.
pub(super) fn down(binary: &Path) -> Result<()> {
    let machines = present()?;
    step(&format!("stopping {} nodes", machines.len()));
    at_once(
        machines
            .iter()
            .map(|machine| move || process(*machine).running().map_or(Ok(()), |r| r.stop()))
            .collect(),
    )?;

    step("removing containers, mounts, networks and cgroups");
    // After a reboot, the bridge is gone.
    machine::connect(&directory())?;
    at_once(machines.iter().map(|machine| move || remove(*machine, binary)).collect())?;
    machine::disconnect(&directory())
}

fn remove(machine: Machine, binary: &Path) -> Result<()> {
    // The namespace may be gone after a reboot, and `reset` must not run in this host's network instead.
    machine.make()?;
    let data = process(machine).data();
    run(machine.command(binary).arg("reset").arg("--data-dir").arg(data))?;
    machine.remove()
}

/// Runs all tasks in parallel, waits for them, and returns the first error.
fn at_once<T: FnOnce() -> Result<()> + Send>(tasks: Vec<T>) -> Result<()> {
    thread::scope(|scope| {
        let running: Vec<_> = tasks.into_iter().map(|task| scope.spawn(task)).collect();
        let ends: Vec<Result<()>> =
            running.into_iter().map(|t| t.join().unwrap_or_else(|_| bail!("a thread panicked"))).collect();
        ends.into_iter().collect()
    })
}
