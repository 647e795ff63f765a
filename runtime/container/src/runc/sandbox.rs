//! Creates, watches, stops and removes pod sandboxes.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orlop_record::Record;
use orlop_shim::protocol::{EXIT_FILE, Exit, NETNS, Reply, Request};

use super::records::SandboxRecord;
use super::shim::{self, Connection, Launch, ShimIds};
use super::{Container, Inner, Phase, Sandbox, blocking, container, mounts, new_id, now};
use crate::cri::{
    ContainerEventType, NamespaceMode, PodKey, PodSandboxConfig, PodSandboxState, PodSandboxStatus, USERS,
};
use crate::error::RuntimeError;

/// How long to wait for killed processes to exit.
pub(crate) const KILL_TIMEOUT: Duration = Duration::from_secs(30);

fn namespaces(config: &PodSandboxConfig) -> Vec<String> {
    let options = &config.security_context.namespace_options;
    let mut list = Vec::new();
    if options.network == NamespaceMode::Pod {
        // A pod on the host network also shares the host's hostname.
        list.extend(["net", "uts"]);
    }
    if options.ipc == NamespaceMode::Pod {
        list.push("ipc");
    }
    if options.pid == NamespaceMode::Pod {
        list.push("pid");
    }
    list.into_iter()
        .map(str::to_owned)
        .chain(options.users.map(|first| format!("user={first}:{USERS}")))
        .collect()
}

fn sysctls(config: &PodSandboxConfig) -> Vec<String> {
    let mut all = config.sysctls.clone();
    if config.security_context.namespace_options.network == NamespaceMode::Pod {
        // The shim sets the sysctls, and it sees the host's group IDs.
        let groups = config
            .security_context
            .namespace_options
            .users
            .map_or((0, u32::MAX >> 1), |first| (first, first + (USERS - 1)));
        // containerd's defaults.
        for (name, value) in [
            ("net.ipv4.ip_unprivileged_port_start", "0".to_owned()),
            ("net.ipv4.ping_group_range", format!("{} {}", groups.0, groups.1)),
        ] {
            all.entry(name.to_owned()).or_insert(value);
        }
    }
    all.into_iter().map(|(name, value)| format!("{name}={value}")).collect()
}

/// The text of a pod's `/etc/resolv.conf`, as containerd writes it.
fn resolv_conf(config: &PodSandboxConfig) -> Option<String> {
    let dns = config.dns_config.as_ref()?;
    let mut text = String::new();
    if !dns.searches.is_empty() {
        text.push_str(&format!("search {}\n", dns.searches.join(" ")));
    }
    for server in &dns.servers {
        text.push_str(&format!("nameserver {server}\n"));
    }
    if !dns.options.is_empty() {
        text.push_str(&format!("options {}\n", dns.options.join(" ")));
    }
    Some(text)
}

fn key(record: &SandboxRecord) -> PodKey {
    let metadata = &record.config.metadata;
    PodKey {
        namespace: metadata.namespace.clone(),
        name: metadata.name.clone(),
        uid: metadata.uid.clone(),
        sandbox_id: record.id.clone(),
    }
}

fn own_network(config: &PodSandboxConfig) -> bool {
    config.security_context.namespace_options.network == NamespaceMode::Pod
}

/// For `/etc/hostname` and `HOSTNAME`: a pod on the host's network has the host's name.
pub(crate) fn hostname(config: &PodSandboxConfig) -> String {
    if own_network(config) {
        return config.hostname.clone();
    }
    nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned()
}

/// CRI's RunPodSandbox.
pub(crate) async fn run(inner: &Arc<Inner>, config: PodSandboxConfig) -> Result<String, RuntimeError> {
    let id = new_id()?;
    let metadata = &config.metadata;
    if metadata.name.is_empty() || metadata.uid.is_empty() || metadata.namespace.is_empty() {
        return Err(RuntimeError::InvalidArgument(
            "a sandbox needs a name, a namespace and a uid".to_owned(),
        ));
    }
    let cgroup = if config.cgroup_parent.is_empty() {
        format!("{}/pod{}", inner.config.cgroup_root.trim_end_matches('/'), metadata.uid)
    } else {
        config.cgroup_parent.clone()
    };
    let mut record = SandboxRecord {
        id: id.clone(),
        config,
        cgroup,
        created_at: now(),
        ips: Vec::new(),
        pause: 0,
        shim: 0,
        stopped: false,
    };
    match make(inner, &mut record).await {
        Ok(connection) => {
            let sandbox = Sandbox::new(record, true);
            inner.sandboxes.lock().insert(id.clone(), sandbox.clone());
            watch(inner, sandbox, connection);
            inner.publish(&id, &id, ContainerEventType::Created);
            inner.publish(&id, &id, ContainerEventType::Started);
            Ok(id)
        }
        Err(error) => {
            detach(inner, &record).await.unwrap_or_else(|e| {
                tracing::warn!(sandbox = %id, error = %e, "cannot detach the network of a failed sandbox");
            });
            let (inner, shim) = (inner.clone(), record.clone());
            if let Err(e) = blocking(move || tear_down(&inner, &shim)).await {
                tracing::warn!(sandbox = %id, error = %e, "cannot remove a failed sandbox");
            }
            Err(error)
        }
    }
}

async fn make(inner: &Arc<Inner>, record: &mut SandboxRecord) -> Result<Connection, RuntimeError> {
    let prepared = record.clone();
    let on_thread = inner.clone();
    let ids = blocking(move || prepare(&on_thread, &prepared)).await?;
    record.shim = ids.pid;
    record.pause = ids.pause;
    let connection = subscribe(&inner.directories.sandbox_run(&record.id)).await?;
    if own_network(&record.config)
        && let Some(network) = &inner.config.network
    {
        let netns = inner.directories.sandbox_run(&record.id).join(NETNS);
        record.ips = network
            .attach_sandbox(&key(record), &netns, &record.config)
            .await
            .map_err(|source| RuntimeError::Network { id: record.id.clone(), source })?;
    }
    save_record(inner, record.clone()).await?;
    Ok(connection)
}

async fn save_record(inner: &Inner, record: SandboxRecord) -> Result<(), RuntimeError> {
    let path = inner.directories.sandbox_record(&record.id);
    blocking(move || Ok(record.write_file(&path)?)).await
}

fn prepare(inner: &Inner, record: &SandboxRecord) -> Result<ShimIds, RuntimeError> {
    let runc = inner.handler(&record.config.runtime_handler)?;
    let config = &record.config;
    let create = |directory: &Path| {
        fs::create_dir_all(directory)
            .map_err(|e| RuntimeError::io(format!("create {}", directory.display()), e))
    };
    let directory = inner.directories.sandbox_run(&record.id);
    create(&directory)?;
    let kept = inner.directories.sandbox(&record.id);
    orlop_durable::create_dir_all(&kept, 0o755)
        .map_err(|e| RuntimeError::io(format!("create {}", kept.display()), e))?;
    if !config.log_directory.as_os_str().is_empty() {
        create(&config.log_directory)?;
    }
    // From here on, we create resources that can be found only through the record.
    record.write_file(&inner.directories.sandbox_record(&record.id))?;
    inner.cgroups.create(&record.cgroup)?;
    inner.cgroups.apply(&record.cgroup, &config.resources)?;
    let write = |name: &str, text: &[u8]| {
        fs::write(directory.join(name), text)
            .map_err(|e| RuntimeError::io(format!("write {name} of a sandbox"), e))
    };
    write("hostname", format!("{}\n", hostname(config)).as_bytes())?;
    match resolv_conf(config) {
        Some(text) => write("resolv.conf", text.as_bytes())?,
        None => write("resolv.conf", &fs::read("/etc/resolv.conf").unwrap_or_default())?,
    }
    if config.security_context.namespace_options.ipc == NamespaceMode::Pod {
        mounts::shm(&directory.join("shm"))?;
    }
    shim::launch(&Launch {
        shim: &inner.config.shim,
        directory: &directory,
        runc: &runc,
        is_plain_runc: inner.is_plain_runc(&config.runtime_handler),
        runc_root: &inner.directories.runc_root(),
        namespaces: &namespaces(config),
        hostname: &config.hostname,
        sysctls: sysctls(config),
    })
}

/// Subscribes to a shim's exit notifications.
pub(crate) async fn subscribe(directory: &Path) -> Result<Connection, RuntimeError> {
    let shim_io_error = async {
        let connection = Connection::open(directory)?;
        connection.send(&Request::Subscribe, &[]).await?;
        match connection.receive().await? {
            (Reply::Ok, _) => Ok(connection),
            _ => Err(std::io::Error::from(std::io::ErrorKind::InvalidData)),
        }
    };
    shim_io_error.await.map_err(|e| RuntimeError::io("communicate with the pod's shim", e))
}

/// Watches a shim until it or this process exits.
pub(crate) fn watch(inner: &Arc<Inner>, sandbox: Arc<Sandbox>, connection: Connection) {
    let cancel = inner.config.cancel.clone();
    let inner = inner.clone();
    inner.config.tracker.clone().spawn(async move {
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                got = connection.receive() => match got {
                    Ok((Reply::Exit { id, exit }, _)) => exited(&inner, &id, &exit),
                    Ok(_) => {}
                    Err(_) => break,
                },
            }
        }
        died(&inner, &sandbox).await;
    });
}

fn reason(exit: &Exit) -> &'static str {
    match (exit.code, exit.oom) {
        (0, _) => "Completed",
        (_, true) => "OOMKilled",
        _ => "Error",
    }
}

/// Returns the phase of an exited container.
pub(crate) fn exited_phase(started_at: i64, exit: &Exit) -> Phase {
    Phase::Exited {
        started_at,
        finished_at: exit.at,
        exit_code: exit.code,
        reason: reason(exit).to_owned(),
        message: String::new(),
    }
}

/// Handles the shim's report that a container has exited.
pub(crate) fn exited(inner: &Arc<Inner>, id: &str, exit: &Exit) {
    let Ok(container) = inner.container(id) else { return };
    let changed = container.phase.send_if_modified(|phase| {
        let started_at = match phase {
            Phase::Running { started_at, .. } => *started_at,
            // The exit notification arrived before the reply to the start request.
            Phase::Created => {
                container::started(&inner.directories.container(id)).map_or(exit.at, |(_, at)| at)
            }
            Phase::Exited { .. } => return false,
        };
        *phase = exited_phase(started_at, exit);
        true
    });
    if changed {
        after_exit(inner, &container);
    }
}

/// Publishes an exit and releases the resources that the container no longer needs.
fn after_exit(inner: &Arc<Inner>, container: &Arc<Container>) {
    let record = container.record.lock().clone();
    container::release_later(inner, container);
    inner.publish(&record.sandbox_id, &record.id, ContainerEventType::Stopped);
}

/// Handles the death of a shim. Its containers are killed, because nothing would reap them or write their logs.
pub(crate) async fn died(inner: &Arc<Inner>, sandbox: &Arc<Sandbox>) {
    let id = sandbox.record.lock().id.clone();
    for container in inner.containers_of(&id) {
        if matches!(*container.phase.borrow(), Phase::Running { .. }) {
            lost(inner, &container).await;
        }
    }
    let was_alive = sandbox.alive.send_replace(false);
    if was_alive {
        if !sandbox.record.lock().stopped {
            tracing::warn!(sandbox = %id, "the pod's shim has exited; its running containers were killed");
        }
        inner.publish(&id, &id, ContainerEventType::Stopped);
    }
}

/// Marks a container as lost after its shim has died.
pub(crate) async fn lost(inner: &Arc<Inner>, container: &Arc<Container>) {
    let record = container.record.lock().clone();
    let directory = inner.directories.container(&record.id);
    let on_thread = inner.clone();
    let cgroup = record.cgroup.clone();
    let known = blocking(move || {
        let file = directory.join(EXIT_FILE);
        let known = fs::read_to_string(&file).ok().and_then(|text| Exit::decode(&text));
        if known.is_none() {
            on_thread.cgroups.kill(&cgroup);
            let exit = Exit { code: 137, at: now(), oom: false };
            orlop_durable::write(&file, exit.encode(), orlop_durable::PUBLIC)
                .map_err(|e| RuntimeError::io(format!("write {}", file.display()), e))?;
        }
        Ok(known)
    })
    .await;
    let phase = match known {
        Ok(Some(exit)) => exited_phase(0, &exit),
        _ => Phase::Exited {
            started_at: 0,
            finished_at: now(),
            exit_code: 137,
            reason: "ContainerStatusUnknown".to_owned(),
            message: "The pod's shim exited, and the container was killed".to_owned(),
        },
    };
    let changed = container.phase.send_if_modified(|current| {
        let Phase::Running { started_at: since, .. } = *current else { return false };
        *current = phase;
        if let Phase::Exited { started_at, .. } = current {
            *started_at = since;
        }
        true
    });
    if changed {
        after_exit(inner, container);
    }
}

/// Releases the address and host ports of a sandbox. Idempotent.
pub(crate) async fn detach(inner: &Arc<Inner>, record: &SandboxRecord) -> Result<(), RuntimeError> {
    if own_network(&record.config)
        && let Some(network) = &inner.config.network
    {
        let netns = inner.directories.sandbox_run(&record.id).join(NETNS);
        network
            .detach(&key(record), &netns)
            .await
            .map_err(|source| RuntimeError::Network { id: record.id.clone(), source })?;
    }
    Ok(())
}

/// CRI's StopPodSandbox.
pub(crate) async fn stop(inner: &Arc<Inner>, id: &str) -> Result<(), RuntimeError> {
    let sandbox = match inner.sandbox(id) {
        Ok(sandbox) => sandbox,
        Err(_) => return Ok(()),
    };
    let _turn = sandbox.operation_lock.lock().await;
    let record = sandbox.record.lock().clone();
    if record.stopped && !*sandbox.alive.borrow() {
        return Ok(());
    }
    let containers = inner.containers_of(id);
    futures::future::try_join_all(containers.iter().map(|c| container::kill(inner, c))).await?;
    detach(inner, &record).await?;
    sandbox.record.lock().stopped = true;

    // A full disk must not keep the pod that filled it. Without its shim, the sandbox is not ready after a restart either.
    if let Err(error) = save_record(inner, SandboxRecord { stopped: true, ..record }).await {
        tracing::warn!(sandbox = %id, %error, "cannot record that the sandbox has stopped");
    }
    let directory = inner.directories.sandbox_run(id);
    if *sandbox.alive.borrow() {
        // The shim replies by exiting, which our watch detects.
        if let Ok(connection) = Connection::open(&directory) {
            let _ = connection.send(&Request::Shutdown, &[]).await;
        }
        let mut alive = sandbox.alive.subscribe();
        if tokio::time::timeout(KILL_TIMEOUT, alive.wait_for(|alive| !alive)).await.is_err() {
            kill_shim(&directory);
            let _ = tokio::time::timeout(KILL_TIMEOUT, alive.wait_for(|alive| !alive)).await;
        }
    }
    blocking(move || release(&directory)).await
}

/// Unmounts a sandbox's mounts.
pub(crate) fn release(directory: &Path) -> Result<(), RuntimeError> {
    mounts::unmount(&directory.join(NETNS))?;
    mounts::unmount(&directory.join("shm"))
}

/// Kills an unresponsive shim.
pub(crate) fn kill_shim(directory: &Path) {
    if let Some(ids) = shim::ids(directory).filter(shim::is_alive) {
        let _ =
            nix::sys::signal::kill(nix::unistd::Pid::from_raw(ids.pid), nix::sys::signal::Signal::SIGKILL);
    }
}

/// CRI's RemovePodSandbox.
pub(crate) async fn remove(inner: &Arc<Inner>, id: &str) -> Result<(), RuntimeError> {
    let sandbox = match inner.sandbox(id) {
        Ok(sandbox) => sandbox,
        Err(_) => return Ok(()),
    };
    stop(inner, id).await?;
    for container in inner.containers_of(id) {
        let id = container.record.lock().id.clone();
        container::remove(inner, &id).await?;
    }
    let _turn = sandbox.operation_lock.lock().await;
    let record = sandbox.record.lock().clone();
    let on_thread = inner.clone();
    blocking(move || tear_down(&on_thread, &record)).await?;
    inner.publish(id, id, ContainerEventType::Deleted);
    inner.sandboxes.lock().remove(id);
    Ok(())
}

/// Removes all resources of a sandbox except its containers' directories. Idempotent.
pub(crate) fn tear_down(inner: &Inner, record: &SandboxRecord) -> Result<(), RuntimeError> {
    let directory = inner.directories.sandbox_run(&record.id);
    kill_shim(&directory);
    release(&directory)?;
    mounts::remove_directory(&directory)?;
    // The pod's next sandbox uses the same cgroup.
    let others: Vec<Arc<Sandbox>> = inner.sandboxes.lock().values().cloned().collect();
    let uses = |other: &SandboxRecord| other.id != record.id && other.cgroup == record.cgroup;
    let shared = others.iter().any(|other| uses(&other.record.lock()));
    if !shared && !record.cgroup.is_empty() {
        inner.cgroups.remove(&record.cgroup)?;
    }
    mounts::remove_directory(&inner.directories.sandbox(&record.id))
}

/// CRI's PodSandboxStatus.
pub(crate) fn status(inner: &Inner, sandbox: &Sandbox) -> PodSandboxStatus {
    let ready = sandbox.is_ready();
    let record = sandbox.record.lock().clone();
    let netns: Option<PathBuf> =
        (ready && own_network(&record.config)).then(|| inner.directories.sandbox_run(&record.id).join(NETNS));
    PodSandboxStatus {
        id: record.id,
        metadata: record.config.metadata,
        state: if ready { PodSandboxState::Ready } else { PodSandboxState::NotReady },
        created_at: record.created_at,
        ips: record.ips,
        namespace_options: record.config.security_context.namespace_options,
        labels: record.config.labels,
        annotations: record.config.annotations,
        netns_path: netns,
    }
}
