//! Creates, starts, stops and removes containers.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orlop_record::Record;
use orlop_shim::protocol::{EXIT_FILE, Exit, Reply, Request, STARTED_FILE};
use serde_json::json;

use super::records::{ContainerRecord, SandboxRecord};
use super::sandbox::KILL_TIMEOUT;
use super::selinux::Labels;
use super::users::{self, Mapped};
use super::{Container, Inner, Phase, blocking, declared_volumes, facts, mounts, new_id, now, shim, volumes};
use crate::cri::{
    ContainerConfig, ContainerEventType, ContainerState, ContainerStatus, LinuxContainerResources,
    NamespaceMode, SecurityProfile,
};
use crate::error::RuntimeError;
use crate::image::manifest::RunConfig;
use crate::image::store::ImageStore;
use crate::signals;
use crate::spec::user::{Accounts, remove_impostor_groups, resolve};
use crate::spec::{SpecInput, build};

/// The exit code that containerd reports for a container that failed to start.
const START_ERROR: i32 = 128;

/// CRI's CreateContainer.
pub(crate) async fn create(
    inner: &Arc<Inner>,
    sandbox_id: &str,
    config: ContainerConfig,
) -> Result<String, RuntimeError> {
    let sandbox = inner.sandbox(sandbox_id)?;
    if !sandbox.is_ready() {
        return Err(RuntimeError::FailedPrecondition(format!(
            "sandbox container \"{sandbox_id}\" is not running"
        )));
    }
    let pod = sandbox.record.lock().clone();
    let on_thread = inner.clone();
    let container = blocking(move || {
        let id = new_id()?;
        let made = prepare(&on_thread, &pod, &id, config);
        if made.is_err() {
            let _ = clear(&on_thread, &id, "");
        }
        made
    })
    .await?;
    let id = container.record.lock().id.clone();
    inner.containers.lock().insert(id.clone(), container);
    inner.publish(sandbox_id, &id, ContainerEventType::Created);
    Ok(id)
}

fn prepare(
    inner: &Inner,
    pod: &SandboxRecord,
    id: &str,
    mut config: ContainerConfig,
) -> Result<Arc<Container>, RuntimeError> {
    let (image, lease) = inner.store.acquire(&config.image.image)?;
    let directory = inner.directories.container(id);
    let rootfs = directory.join("rootfs");
    orlop_durable::create_dir_all(&directory, 0o711)
        .map_err(|e| RuntimeError::io(format!("create {}", directory.display()), e))?;
    for part in ["upper", "work", "rootfs"] {
        let part = directory.join(part);
        fs::create_dir_all(&part).map_err(|e| RuntimeError::io(format!("create {}", part.display()), e))?;
    }
    // The container sees this directory's mode as that of its root.
    set_mode(&directory.join("upper"), 0o755)?;
    set_mode(&directory, 0o711)?;
    let lowers = ImageStore::lower_dirs(&image.layers);
    let confined = Some(&config.security_context).filter(|context| !context.privileged);
    let labels = Labels::of(confined.and_then(|c| c.selinux_options.as_ref()), &pod.config.metadata.uid)?;
    let profile = inner.apparmor.select(&config.security_context, &directory)?;
    let label = labels.as_ref().map(|labels| labels.files.as_str());
    let users = pod.config.security_context.namespace_options.users;
    let mapped =
        users.map(|first| Mapped::new(&inner.directories.mapped(), id, pod.pause, first)).transpose()?;
    let overlay = |layers: &Path| mounts::overlay(layers, &lowers, Some(&directory), &rootfs, label);
    match &mapped {
        Some(mapped) => mapped.root(&inner.store.layers_dir(), &directory.join("upper"), overlay)?,
        None => overlay(&inner.store.layers_dir())?,
    }
    let mut layers = image.layers.clone();
    let volumes = volumes::mount(&inner.store, &directory, &mut config, label)?;
    let lease = if volumes.is_empty() {
        lease
    } else {
        layers.extend(volumes.iter().flat_map(|(image, _)| image.layers.clone()));
        inner.store.lease(&layers)
    };
    let user = resolve(&config, &image.config.user, &Accounts::read(&rootfs))?;
    remove_impostor_groups(&rootfs, &user)?;
    for mount in &config.mounts {
        if !mount.host_path.exists() {
            return Err(RuntimeError::InvalidArgument(format!(
                "failed to mount \"{}\": {} does not exist",
                mount.container_path,
                mount.host_path.display()
            )));
        }
    }
    let cgroup = format!("{}/{id}", pod.cgroup.trim_end_matches('/'));
    let log_path = if config.log_path.is_empty() {
        PathBuf::new()
    } else {
        pod.config.log_directory.join(&config.log_path)
    };
    if let Some(parent) = log_path.parent().filter(|_| !config.log_path.is_empty()) {
        fs::create_dir_all(parent)
            .map_err(|e| RuntimeError::io(format!("create {}", parent.display()), e))?;
    }
    let mut spec = spec(inner, pod, &config, &image.config, &user, &rootfs, &cgroup)?;
    let has_nvidia_runtime = inner.is_nvidia_runtime(&pod.config.runtime_handler);
    super::devices::inject(&inner.config.cdi_spec_dirs, has_nvidia_runtime, &config, &mut spec)?;
    let declared =
        declared_volumes::create(&directory, &rootfs, image.config.volumes.keys(), &config.mounts, users)?;
    if let Some(mounts) = spec["mounts"].as_array_mut() {
        // First, so that they hide no other mount, whichever symlinks lead to it.
        let binds = declared.iter().map(|(source, destination)| {
            json!({"destination": destination, "type": "bind", "source": source, "options": ["rbind", "rprivate", "rw"]})
        });
        mounts.splice(..0, binds);
    }
    if let Some(profile) = profile {
        spec["process"]["apparmorProfile"] = profile.into();
    }
    if let Some(labels) = labels {
        let of_pod =
            ["hostname", "resolv.conf", "shm"].map(|name| inner.directories.sandbox_run(&pod.id).join(name));
        let own = config.mounts.iter().filter(|mount| mount.selinux_relabel).map(|mount| &mount.host_path);
        let own = own.chain(declared.iter().map(|(source, _)| source));
        own.chain(&of_pod).filter(|path| path.exists()).try_for_each(|path| labels.relabel(path))?;
        spec["process"]["selinuxLabel"] = labels.process.into();
        spec["linux"]["mountLabel"] = labels.files.into();
    }
    if let Some(mapped) = mapped {
        mapped.apply(&mut spec)?;
    }
    let bytes = serde_json::to_vec(&spec).map_err(|e| RuntimeError::json("encode config.json", e))?;
    fs::write(directory.join("config.json"), bytes).map_err(|e| RuntimeError::io("write config.json", e))?;
    let signal = if config.stop_signal.is_empty() { &image.config.stop_signal } else { &config.stop_signal };
    let stop_signal = signals::name(signals::number(signal)?);
    let resources = config.resources.clone();
    let record = ContainerRecord {
        id: id.to_owned(),
        sandbox_id: pod.id.clone(),
        config,
        image_id: image.id.clone(),
        image_ref: image.image_ref(),
        layers,
        created_at: now(),
        user,
        stop_signal,
        log_path,
        cgroup,
        resources,
        start_error: None,
    };
    record.write_file(&inner.directories.container_record(id))?;
    Ok(Container::new(record, Phase::Created, lease))
}

fn set_mode(path: &Path, mode: u32) -> Result<(), RuntimeError> {
    use std::os::unix::fs::PermissionsExt;
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
        .map_err(|e| RuntimeError::io(format!("set the mode of {}", path.display()), e))
}

fn spec(
    inner: &Inner,
    pod: &SandboxRecord,
    config: &ContainerConfig,
    image: &RunConfig,
    user: &crate::cri::ContainerUser,
    rootfs: &Path,
    cgroup: &str,
) -> Result<serde_json::Value, RuntimeError> {
    let run = inner.directories.sandbox_run(&pod.id);
    let host = facts::host_facts(&inner.cgroups, &pod.cgroup);
    let wanted = config.resources.oom_score_adj;
    facts::warn_oom_score(wanted, host.possible_oom_score_adj(wanted));
    let pod_options = &pod.config.security_context.namespace_options;
    let options = &config.security_context.namespace_options;
    let pid_of = match options.pid {
        NamespaceMode::Pod if pod_options.pid != NamespaceMode::Pod => {
            return Err(RuntimeError::InvalidArgument(
                "the sandbox has no pid namespace to share".to_owned(),
            ));
        }
        NamespaceMode::Pod => pod.pause,
        NamespaceMode::Target => match *inner.container(&options.target_id)?.phase.borrow() {
            Phase::Running { pid, .. } => pid,
            _ => {
                return Err(RuntimeError::FailedPrecondition(format!(
                    "target container {} is not running",
                    options.target_id
                )));
            }
        },
        _ => 0,
    };
    let hostname = super::sandbox::hostname(&pod.config);
    let mut files = vec![(run.join("resolv.conf"), "/etc/resolv.conf")];
    // Release 0.1 wrote none for a pod on the host's network.
    if run.join("hostname").exists() {
        files.push((run.join("hostname"), "/etc/hostname"));
    }
    let shm = (pod_options.ipc == NamespaceMode::Pod).then(|| run.join("shm"));
    let seccomp_profile = match &config.security_context.seccomp {
        SecurityProfile::Localhost(path) => {
            let bytes =
                fs::read(path).map_err(|e| RuntimeError::io(format!("read {}", path.display()), e))?;
            let parsed = serde_json::from_slice(&bytes).map_err(|e| {
                RuntimeError::InvalidArgument(format!("invalid seccomp profile {}: {e}", path.display()))
            })?;
            Some(parsed)
        }
        _ => None,
    };
    let host_devices = if config.security_context.privileged { facts::all_devices() } else { Vec::new() };
    build(&SpecInput {
        config,
        image,
        user,
        rootfs,
        cgroup_path: cgroup,
        hostname: &hostname,
        shm: shm.as_deref(),
        files: &files,
        pid_of,
        host_devices: &host_devices,
        devices: &facts::devices(&config.devices)?,
        seccomp_profile,
        host: &host,
    })
}

/// Reads the PID and start time that the shim recorded.
pub(crate) fn started(directory: &Path) -> Option<(i32, i64)> {
    let text = fs::read_to_string(directory.join(STARTED_FILE)).ok()?;
    let (pid, at) = text.trim().split_once(' ')?;
    Some((pid.parse().ok()?, at.parse().ok()?))
}

/// runc's last error in its log.
pub(crate) fn runc_error(directory: &Path) -> Option<String> {
    let text = fs::read_to_string(directory.join("runc.log")).ok()?;
    text.lines().rev().find_map(|line| {
        let entry: serde_json::Value = serde_json::from_str(line).ok()?;
        (entry["level"] == "error").then(|| entry["msg"].as_str().map(str::to_owned))?
    })
}

/// CRI's StartContainer.
pub(crate) async fn start(inner: &Arc<Inner>, id: &str) -> Result<(), RuntimeError> {
    let container = inner.container(id)?;
    let _turn = container.operation_lock.lock().await;
    let state = container.phase.borrow().clone();
    if state != Phase::Created {
        return Err(RuntimeError::FailedPrecondition(format!(
            "container \"{id}\" is in state {}",
            if matches!(state, Phase::Running { .. }) { "CONTAINER_RUNNING" } else { "CONTAINER_EXITED" }
        )));
    }
    let record = container.record.lock().clone();
    let directory = inner.directories.container(id);
    let request = Request::Start {
        id: id.to_owned(),
        dir: directory.to_string_lossy().into_owned(),
        log: record.log_path.to_string_lossy().into_owned(),
        oom: inner
            .cgroups
            .oom_file(&record.cgroup)
            .map(|p| p.to_string_lossy().into_owned())
            .unwrap_or_default(),
        tty: record.config.tty,
        stdin: record.config.stdin,
        stdin_once: record.config.stdin_once,
    };
    let run = inner.directories.sandbox_run(&record.sandbox_id);
    match shim::call(&run, &request, &[]).await {
        Ok(Reply::Started { pid, at }) => {
            container.phase.send_if_modified(|phase| match phase {
                Phase::Created => {
                    *phase = Phase::Running { pid, started_at: at };
                    true
                }
                // It has already exited.
                _ => false,
            });
            inner.publish(&record.sandbox_id, id, ContainerEventType::Started);
            // The shim may have died after it replied but before we recorded the start.
            if inner.sandbox(&record.sandbox_id).is_ok_and(|sandbox| !*sandbox.alive.borrow()) {
                super::sandbox::lost(inner, &container).await;
            }
            Ok(())
        }
        Ok(_) => Err(RuntimeError::UnexpectedShimReply),
        Err(RuntimeError::FailedPrecondition(said)) => {
            let message = blocking({
                let directory = directory.clone();
                move || Ok(runc_error(&directory))
            })
            .await?
            .unwrap_or(said);
            fail_start(inner, &container, message.clone()).await?;
            Err(RuntimeError::Runc { context: "failed to start container", message })
        }
        Err(other) => Err(other),
    }
}

async fn fail_start(
    inner: &Arc<Inner>,
    container: &Arc<Container>,
    message: String,
) -> Result<(), RuntimeError> {
    let finished_at = now();
    let record = {
        let mut record = container.record.lock();
        record.start_error = Some(message.clone());
        record.clone()
    };
    let on_thread = inner.clone();
    let saved = record.clone();
    blocking(move || {
        let directory = on_thread.directories.container(&saved.id);
        saved.write_file(&on_thread.directories.container_record(&saved.id))?;
        let exit = Exit { code: START_ERROR, at: finished_at, oom: false };
        orlop_durable::write(directory.join(EXIT_FILE), exit.encode(), orlop_durable::PUBLIC)
            .map_err(|e| RuntimeError::io("record a failed start", e))?;
        release(&on_thread, &saved.id, &saved.cgroup)
    })
    .await?;
    container.phase.send_replace(start_error_phase(finished_at, message));
    inner.publish(&record.sandbox_id, &record.id, ContainerEventType::Stopped);
    Ok(())
}

/// The phase of a container that could not be started.
pub(crate) fn start_error_phase(finished_at: i64, message: String) -> Phase {
    Phase::Exited {
        started_at: 0,
        finished_at,
        exit_code: START_ERROR,
        reason: "StartError".to_owned(),
        message,
    }
}

async fn send_signal(inner: &Inner, record: &ContainerRecord, signal: i32) -> Result<(), RuntimeError> {
    let run = inner.directories.sandbox_run(&record.sandbox_id);
    let request = Request::Signal { id: record.id.clone(), signal };
    match shim::call(&run, &request, &[]).await {
        // The container is no longer running, or it dies with its shim. Either way an exit will follow.
        Ok(_) | Err(RuntimeError::FailedPrecondition(_) | RuntimeError::Io { .. }) => Ok(()),
        Err(other) => Err(other),
    }
}

async fn wait_for_exit(container: &Container, timeout: Duration) -> bool {
    let mut phase = container.phase.subscribe();
    tokio::time::timeout(timeout, phase.wait_for(|phase| !matches!(phase, Phase::Running { .. })))
        .await
        .is_ok()
}

/// Kills a container and waits until it has exited.
pub(crate) async fn kill(inner: &Arc<Inner>, container: &Arc<Container>) -> Result<(), RuntimeError> {
    let _turn = container.operation_lock.lock().await;
    kill_now(inner, container).await
}

async fn kill_now(inner: &Arc<Inner>, container: &Arc<Container>) -> Result<(), RuntimeError> {
    if !matches!(*container.phase.borrow(), Phase::Running { .. }) {
        return Ok(());
    }
    let record = container.record.lock().clone();
    send_signal(inner, &record, libc::SIGKILL).await?;
    if wait_for_exit(container, KILL_TIMEOUT).await {
        return Ok(());
    }
    Err(RuntimeError::DeadlineExceeded(format!("container \"{}\" did not exit after SIGKILL", record.id)))
}

/// CRI's StopContainer.
pub(crate) async fn stop(inner: &Arc<Inner>, id: &str, timeout: Duration) -> Result<(), RuntimeError> {
    let Ok(container) = inner.container(id) else { return Ok(()) };
    if !matches!(*container.phase.borrow(), Phase::Running { .. }) {
        return Ok(());
    }
    // Do not hold the lock here: a second call with a shorter grace period must be able to overtake the first.
    if !timeout.is_zero() {
        let record = container.record.lock().clone();
        send_signal(inner, &record, signals::number(&record.stop_signal)?).await?;
        if wait_for_exit(&container, timeout).await {
            return Ok(());
        }
    }
    kill_now(inner, &container).await
}

/// CRI's RemoveContainer.
pub(crate) async fn remove(inner: &Arc<Inner>, id: &str) -> Result<(), RuntimeError> {
    let Ok(container) = inner.container(id) else { return Ok(()) };
    let _turn = container.operation_lock.lock().await;
    kill_now(inner, &container).await?;
    let record = container.record.lock().clone();
    let run = inner.directories.sandbox_run(&record.sandbox_id);
    // If the shim is gone, there is no state to drop.
    let _ = shim::call(&run, &Request::Forget { id: id.to_owned() }, &[]).await;
    let on_thread = inner.clone();
    let doomed = record.clone();
    let handler =
        inner.sandbox(&record.sandbox_id).map(|pod| pod.record.lock().config.runtime_handler.clone());
    blocking(move || {
        on_thread.delete_with_handler(&handler.unwrap_or_default(), &doomed.id);
        clear(&on_thread, &doomed.id, &doomed.cgroup)
    })
    .await?;
    inner.writable.lock().remove(id);
    inner.store.touch(&record.image_id);
    inner.publish(&record.sandbox_id, id, ContainerEventType::Deleted);
    inner.containers.lock().remove(id);
    // A background task may still have a reference to the container.
    container.lease.lock().take();
    drop(_turn);

    let is_gone = |image: &str| inner.store.find(image).ok().flatten().is_none();
    let mut volumes = record.config.mounts.iter().filter_map(|mount| mount.image.as_ref());
    if is_gone(&record.image_id) || volumes.any(|image| is_gone(&image.image)) {
        // If its image was removed while it ran, the layers can now be collected.
        let store = inner.store.clone();
        blocking(move || store.collect()).await?;
    }
    Ok(())
}

/// Removes all resources of a container that is not running. Idempotent.
pub(crate) fn clear(inner: &Inner, id: &str, cgroup: &str) -> Result<(), RuntimeError> {
    release(inner, id, cgroup)?;
    mounts::remove_directory(&inner.directories.container(id))
}

/// Removes the processes and mounts of a container that has exited. Idempotent.
fn release(inner: &Inner, id: &str, cgroup: &str) -> Result<(), RuntimeError> {
    // In a shared PID namespace, the other processes do not die with the main process.
    if !cgroup.is_empty() {
        inner.cgroups.remove(cgroup)?;
    }

    let directory = inner.directories.container(id);
    users::unmount(&inner.directories.mapped().join(id))?;
    volumes::unmount(&directory)?;
    mounts::unmount(&directory.join("rootfs"))?;
    mounts::remove_directory(&inner.directories.runc_root().join(id))
}

/// Removes the writable layers of all exited containers. Returns the last failure. Blocks.
pub(crate) fn remove_exited_layers(inner: &Inner) -> Result<(), RuntimeError> {
    let remove = |container: &Container| {
        let _turn = container.operation_lock.blocking_lock();
        let record = container.record.lock().clone();
        release(inner, &record.id, &record.cgroup)?;

        let directory = inner.directories.container(&record.id);
        ["upper", "work", declared_volumes::DIRECTORY]
            .into_iter()
            .try_for_each(|part| mounts::remove_directory(&directory.join(part)))
    };

    let containers: Vec<_> = inner.containers.lock().values().cloned().collect();
    let mut result = Ok(());
    for container in containers.iter().filter(|it| matches!(*it.phase.borrow(), Phase::Exited { .. })) {
        result = remove(container).and(result);
    }
    result
}

/// Runs [`release`] in the background.
pub(crate) fn release_later(inner: &Arc<Inner>, container: &Arc<Container>) {
    let (on_thread, container) = (inner.clone(), container.clone());
    inner.config.tracker.spawn_blocking(move || {
        let _turn = container.operation_lock.blocking_lock();
        let record = container.record.lock().clone();

        if let Err(error) = release(&on_thread, &record.id, &record.cgroup) {
            tracing::warn!(container = %record.id, %error, "cannot clean up after an exited container");
        }
    });
}

/// CRI's UpdateContainerResources.
pub(crate) async fn update(
    inner: &Arc<Inner>,
    id: &str,
    resources: LinuxContainerResources,
) -> Result<(), RuntimeError> {
    let container = inner.container(id)?;
    let _turn = container.operation_lock.lock().await;
    if !matches!(*container.phase.borrow(), Phase::Running { .. }) {
        return Err(RuntimeError::FailedPrecondition(format!("container \"{id}\" is not running")));
    }
    let mut record = container.record.lock().clone();
    merge(&mut record.resources, &resources);
    let on_thread = inner.clone();
    let saved = record.clone();
    blocking(move || {
        on_thread.cgroups.apply(&saved.cgroup, &resources)?;
        Ok(saved.write_file(&on_thread.directories.container_record(&saved.id))?)
    })
    .await?;
    *container.record.lock() = record;
    Ok(())
}

/// Overwrites the fields that are set in `new`.
pub(crate) fn merge(into: &mut LinuxContainerResources, new: &LinuxContainerResources) {
    macro_rules! number {
        ($($field:ident),*) => { $(if new.$field != 0 { into.$field = new.$field; })* };
    }
    number!(
        cpu_period,
        cpu_quota,
        cpu_shares,
        memory_limit_in_bytes,
        memory_swap_limit_in_bytes,
        oom_score_adj,
        pids_limit
    );
    for (into, new) in [(&mut into.cpuset_cpus, &new.cpuset_cpus), (&mut into.cpuset_mems, &new.cpuset_mems)]
    {
        if !new.is_empty() {
            into.clone_from(new);
        }
    }
    into.unified.extend(new.unified.clone());
}

/// CRI's ContainerState.
pub(crate) fn state(container: &Container) -> ContainerState {
    match *container.phase.borrow() {
        Phase::Created => ContainerState::Created,
        Phase::Running { .. } => ContainerState::Running,
        Phase::Exited { .. } => ContainerState::Exited,
    }
}

/// CRI's ContainerStatus.
pub(crate) fn status(container: &Container) -> ContainerStatus {
    let phase = container.phase.borrow().clone();
    let record = container.record.lock().clone();
    let (state, pid, started_at, finished_at, exit_code, reason, message) = match phase {
        Phase::Created => (ContainerState::Created, 0, 0, 0, 0, String::new(), String::new()),
        Phase::Running { pid, started_at } => {
            (ContainerState::Running, pid, started_at, 0, 0, String::new(), String::new())
        }
        Phase::Exited { started_at, finished_at, exit_code, reason, message } => {
            (ContainerState::Exited, 0, started_at, finished_at, exit_code, reason, message)
        }
    };
    ContainerStatus {
        id: record.id,
        pod_sandbox_id: record.sandbox_id,
        metadata: record.config.metadata,
        state,
        created_at: record.created_at,
        started_at,
        finished_at,
        exit_code,
        image: record.config.image,
        image_ref: record.image_ref,
        image_id: record.image_id,
        reason,
        message,
        labels: record.config.labels,
        annotations: record.config.annotations,
        mounts: record.config.mounts,
        log_path: record.log_path,
        resources: record.resources,
        user: Some(record.user),
        pid,
        stop_signal: record.stop_signal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_keep_unset_fields() {
        let mut now =
            LinuxContainerResources { cpu_shares: 5, memory_limit_in_bytes: 7, ..Default::default() };
        merge(&mut now, &LinuxContainerResources { cpu_shares: 9, ..Default::default() });
        assert_eq!((now.cpu_shares, now.memory_limit_in_bytes), (9, 7));
    }
}
