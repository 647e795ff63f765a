//! Adopts the state of a previous host process: sandboxes whose shims are still running, and containers that are
//! running or have exited since. Partly created sandboxes and containers are removed.

use std::collections::HashMap;
use std::fs;
use std::sync::Arc;

use orlop_record::Record;
use orlop_shim::protocol::{EXIT_FILE, Exit, Reply, Request, STARTED_FILE, VERSION as PROTOCOL};

use super::records::{ContainerRecord, SandboxRecord, directories_in};
use super::{Container, Inner, Phase, Sandbox, blocking, container, sandbox, shim};
use crate::error::RuntimeError;

fn check_version(what: &str, version: u32, ours: u32) -> Result<(), RuntimeError> {
    if version == ours {
        return Ok(());
    }
    Err(RuntimeError::Internal(format!(
        "{what} was written by another version of Orlop (format {version}, but this version writes {ours})"
    )))
}

/// Fills the tables of a driver that has just been opened.
pub(crate) async fn adopt(inner: &Arc<Inner>) -> Result<(), RuntimeError> {
    let on_thread = inner.clone();
    let Records { sandboxes, containers, removed } = blocking(move || read(&on_thread)).await?;
    for record in removed {
        if let Err(error) = sandbox::detach(inner, &record).await {
            tracing::warn!(sandbox = %record.id, %error, "cannot release the address of a removed sandbox");
        }
    }
    let mut running: HashMap<String, i32> = HashMap::new();
    let mut watched = Vec::new();
    for record in sandboxes {
        let directory = inner.directories.sandbox_run(&record.id);
        // Subscribe before querying, so that an exit in between is reported twice rather than lost.
        let connection = if record.shim == 0 {
            // Its creation was interrupted. The node will remove it, with its network and cgroup.
            sandbox::kill_shim(&directory);
            None
        } else {
            sandbox::subscribe(&directory).await.ok()
        };
        let alive = match &connection {
            None => false,
            Some(_) => match shim::call(&directory, &Request::State, &[]).await {
                Ok(Reply::State { version, running: now }) => {
                    check_version("a running pod's shim", version, PROTOCOL)?;
                    running.extend(now);
                    // Release 0.1 started shims without OOM protection.
                    shim::protect(&directory);
                    true
                }
                _ => false,
            },
        };
        let adopted = Sandbox::new(record.clone(), alive);
        inner.sandboxes.lock().insert(record.id.clone(), adopted.clone());
        if let Some(connection) = connection.filter(|_| alive) {
            watched.push((adopted, connection));
        }
    }
    for record in containers {
        let alive = inner.sandbox(&record.sandbox_id).is_ok_and(|s| *s.alive.borrow());
        let phase = phase(inner, &record, running.get(&record.id).copied(), alive);
        let lease = inner.store.lease(&record.layers);
        let adopted = Container::new(record, phase, lease);
        let id = adopted.record.lock().id.clone();
        let is_running = matches!(*adopted.phase.borrow(), Phase::Running { .. });
        inner.containers.lock().insert(id, adopted.clone());
        if is_running && !alive {
            // Its shim died while the host process was down.
            sandbox::lost(inner, &adopted).await;
        } else if matches!(*adopted.phase.borrow(), Phase::Exited { .. }) {
            container::release_later(inner, &adopted);
        }
    }
    for (adopted, connection) in watched {
        sandbox::watch(inner, adopted, connection);
    }
    let store = inner.store.clone();
    if let Err(error) = blocking(move || store.collect()).await {
        tracing::warn!(%error, "cannot remove unused image layers");
    }
    Ok(())
}

fn phase(inner: &Inner, record: &ContainerRecord, pid: Option<i32>, has_shim: bool) -> Phase {
    let directory = inner.directories.container(&record.id);
    let started = container::started(&directory);
    let exit = fs::read_to_string(directory.join(EXIT_FILE)).ok().and_then(|text| Exit::decode(&text));
    match (exit, started, pid) {
        (Some(exit), _, _) => match &record.start_error {
            Some(message) => container::start_error_phase(exit.at, message.clone()),
            None => sandbox::exited_phase(started.map_or(exit.at, |(_, at)| at), &exit),
        },
        (None, Some((pid, started_at)), _) => Phase::Running { pid, started_at },
        (None, None, Some(pid)) => Phase::Running { pid, started_at: record.created_at },
        // The container has run, but a power failure emptied the file. The caller reports it as lost.
        (None, None, None) if !has_shim && directory.join(STARTED_FILE).exists() => {
            Phase::Running { pid: 0, started_at: record.created_at }
        }
        (None, None, None) => Phase::Created,
    }
}

struct Records {
    sandboxes: Vec<SandboxRecord>,
    containers: Vec<ContainerRecord>,
    /// Sandboxes that had no usable record. They may still hold an address.
    removed: Vec<SandboxRecord>,
}

/// Reads all records. Anything without a usable record is killed and removed, and the node then recreates it.
fn read(inner: &Inner) -> Result<Records, RuntimeError> {
    let (mut sandboxes, mut removed) = (Vec::new(), Vec::new());
    let mut known = std::collections::HashSet::new();
    let in_root = directories_in(&inner.directories.root.join("sandboxes"))?;
    let in_run = directories_in(&inner.directories.run.join("sandboxes"))?;
    let mut ids: Vec<String> = in_root.into_iter().chain(in_run).collect();
    ids.sort();
    ids.dedup();
    for id in ids {
        match SandboxRecord::read_file_if_readable(&inner.directories.sandbox_record(&id))? {
            Some(record) => {
                known.insert(id);
                sandboxes.push(record);
            }
            None => removed.push(minimal_record(&id)),
        }
    }
    let (mut containers, mut strays) = (Vec::new(), Vec::new());
    for id in directories_in(&inner.directories.root.join("containers"))? {
        match ContainerRecord::read_file_if_readable(&inner.directories.container_record(&id))? {
            Some(record) if known.contains(&record.sandbox_id) => containers.push(record),
            other => strays.push((other.map(|record| record.cgroup), id)),
        }
    }
    // A failure to remove something must not stop the node; the next start tries again.
    for (cgroup, id) in strays {
        tracing::info!(container = %id, "removing a container without a usable record");
        let cgroup = cgroup.unwrap_or_else(|| find_cgroup(inner, &id, &sandboxes));
        // Killing the container makes a live shim write its exit file, which can make the removal of the directory fail.
        // The shim creates that file once and renames it, so at most two attempts collide with it.
        let clear = || container::clear(inner, &id, &cgroup);
        if let Err(error) = clear().or_else(|_| clear()).or_else(|_| clear()) {
            tracing::warn!(container = %id, %error, "cannot remove the container");
        }
    }
    for record in &removed {
        tracing::info!(sandbox = %record.id, "removing a sandbox without a usable record");
        if let Err(error) = sandbox::tear_down(inner, record) {
            tracing::warn!(sandbox = %record.id, %error, "cannot remove the sandbox");
        }
    }
    Ok(Records { sandboxes, containers, removed })
}

/// The cgroup of a container whose record is lost; empty if it has none. Its processes may still run.
fn find_cgroup(inner: &Inner, id: &str, sandboxes: &[SandboxRecord]) -> String {
    let configured = || {
        let spec = fs::read(inner.directories.container(id).join("config.json")).ok()?;
        let spec: serde_json::Value = serde_json::from_slice(&spec).ok()?;
        spec["linux"]["cgroupsPath"].as_str().filter(|path| path.ends_with(id)).map(str::to_owned)
    };
    let mut below_pods = sandboxes.iter().map(|pod| format!("{}/{id}", pod.cgroup.trim_end_matches('/')));
    configured().or_else(|| below_pods.find(|path| !inner.cgroups.pids(path).is_empty())).unwrap_or_default()
}

/// Builds a minimal record for removing a sandbox of which only the directories were created.
fn minimal_record(id: &str) -> SandboxRecord {
    SandboxRecord {
        id: id.to_owned(),
        config: crate::cri::PodSandboxConfig::default(),
        cgroup: String::new(),
        created_at: 0,
        ips: Vec::new(),
        pause: 0,
        shim: 0,
        stopped: false,
    }
}
