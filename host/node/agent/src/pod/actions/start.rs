//! Makes and starts a container: its environment, mounts and files.

use super::{Outcome, Shared, chain, instance_of, log_link};
use crate::checkpoint::EnvironmentSources;
use crate::container::config::{Inputs, container_config, message_file, message_path, verify_non_root};
use crate::container::env::{Environment, Names, Sources, environment, references, used_config_maps};
use crate::container::{admit, files, services};
use crate::events::Severity;
use crate::images;
use crate::objects::{FIRST_READ, KNOWN_READ};
use crate::pod::model::{Instance, Role, spec_at, spec_of};
use crate::volumes::Mounted;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec, Service};
use orlop_container::cri::{Mount, NamespaceMode};
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;

/// Why a container did not start.
pub(crate) struct StartError {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// What is left of it in the runtime.
    pub(crate) instance: Option<Instance>,
}

impl StartError {
    fn config(message: String) -> Self {
        Self { reason: "CreateContainerConfigError", message, instance: None }
    }
}

impl Shared {
    /// The environment of a container. Where the API does not answer, a container that starts again gets the
    /// Services and ConfigMaps that it had last; its Secrets are not kept.
    async fn environment(
        &self,
        pod: &Pod,
        uid: &str,
        spec: &Container,
        inputs: &StartInputs,
        ips: &[IpAddr],
    ) -> Result<Environment, String> {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let Names { config_maps, secrets } = references(spec);
        let maps = Names { config_maps, ..Names::default() };
        let secrets = Names { secrets, ..Names::default() };
        let last = match inputs.attempt {
            0 => None,
            _ => self.checkpoint.environment(uid, &spec.name).await,
        };
        let patience = if last.is_some() { KNOWN_READ } else { FIRST_READ };
        let (services, maps, secrets) = futures::future::join3(
            self.service_variables(pod, inputs.is_static, patience),
            self.objects.fetch(namespace, uid, &maps, patience),
            self.objects.fetch(namespace, uid, &secrets, patience),
        )
        .await;
        let secrets = secrets?.secrets;
        let (EnvironmentSources { services, config_maps }, is_current) = match (services, maps, last) {
            (Ok(services), Ok(maps), _) => {
                (EnvironmentSources { services, config_maps: maps.config_maps }, true)
            }
            (_, _, Some(last)) => (last, false),
            (Err(why), ..) | (_, Err(why), _) => return Err(why),
        };
        let sources = Sources { config_maps, secrets };
        let env = environment(pod, spec, services.clone(), &sources, &self.facts(ips.to_vec()))?;
        if is_current && !inputs.is_static {
            let config_maps = used_config_maps(spec, &sources.config_maps);
            self.checkpoint.put_environment(uid, &spec.name, &EnvironmentSources { services, config_maps });
        }
        Ok(env)
    }

    async fn service_variables(
        &self,
        pod: &Pod,
        is_static: bool,
        patience: Duration,
    ) -> Result<Vec<(String, String)>, String> {
        // A static pod may run before there is an API; others came from it.
        if !is_static && tokio::time::timeout(patience, self.services.synced()).await != Ok(true) {
            return Err("services have not yet been read at least once, cannot construct envvars".to_owned());
        }
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let mut found: Vec<Service> = Vec::new();
        if let Some(master) = self.services.get("default", "kubernetes") {
            found.extend(master.parse::<Service>());
        }
        if spec_of(pod).enable_service_links != Some(false) {
            for object in self.services.by_index("namespace", namespace) {
                if !(object.namespace() == "default" && object.name() == "kubernetes") {
                    found.extend(object.parse::<Service>());
                }
            }
        }
        found.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
        Ok(services::variables(&found))
    }
}

/// What a start needs of the model.
pub(crate) struct StartInputs {
    pub(crate) at: usize,
    pub(crate) role: Role,
    pub(crate) index: usize,
    pub(crate) attempt: u32,
    pub(crate) epoch: u32,
    pub(crate) image_ref: Box<str>,
    pub(crate) sandbox_id: Box<str>,
    pub(crate) ips: Vec<IpAddr>,
    pub(crate) mounted: Arc<Mounted>,
    pub(crate) is_static: bool,
    /// Limits how many containers of the pod are prepared at a time.
    pub(crate) turns: Arc<tokio::sync::Semaphore>,
    /// Whose processes it is to see: the id of that container, or its name where it does not run.
    pub(crate) target: Option<Result<Box<str>, Box<str>>>,
}

pub(crate) async fn start(shared: Arc<Shared>, pod: Arc<Pod>, uid: Box<str>, inputs: StartInputs) -> Outcome {
    let at = inputs.at;
    let _turn = inputs.turns.clone().acquire_owned().await;
    Outcome::Started { at, result: try_start(&shared, &pod, &uid, inputs).await }
}

async fn try_start(
    shared: &Shared,
    pod: &Pod,
    uid: &str,
    inputs: StartInputs,
) -> Result<Instance, StartError> {
    let Some(spec) = spec_at(spec_of(pod), inputs.role, inputs.index) else {
        return Err(StartError::config("the container is not in the pod's spec".to_owned()));
    };
    let spec = spec.as_ref();
    if inputs.role == Role::Ephemeral
        && let Some((_, why)) = admit::refusal_of(spec)
    {
        return Err(StartError::config(why));
    }
    let ips = if inputs.ips.is_empty() { vec![shared.config.node_ip] } else { inputs.ips.clone() };
    let env = shared.environment(pod, uid, spec, &inputs, &ips).await.map_err(StartError::config)?;
    if spec_of(pod).security_context.as_ref().is_some_and(|s| s.run_as_non_root == Some(true))
        || spec.security_context.as_ref().is_some_and(|s| s.run_as_non_root == Some(true))
    {
        let image = images::spec_of_image(&inputs.image_ref, spec);
        let unverified = |why: &str| StartError::config(format!("cannot verify runAsNonRoot: {why}"));
        let image = shared.runtime.image_status(&image).await.map_err(|e| unverified(&chain(&e)))?;
        let image = image.ok_or_else(|| unverified("the image is no longer on the node"))?;
        verify_non_root(pod, uid, spec, &image).map_err(StartError::config)?;
    }
    let volumes = images::ensure_volumes(shared, pod, uid, inputs.role, spec)
        .await
        .map_err(|failure| StartError { reason: failure.reason, message: failure.message, instance: None })?;
    let mut mounts = shared
        .volumes
        .container_mounts(uid, spec, &inputs.mounted, &volumes, |text| env.expand("subPathExpr", text))
        .await
        .map_err(StartError::config)?;
    for (mount, wanted) in mounts.iter_mut().zip(spec.volume_mounts.iter().flatten()) {
        if wanted.recursive_read_only.as_deref() == Some("IfPossible") {
            mount.recursive_read_only &= shared.features.recursive_read_only_mounts;
        }
        // What the machine or a server has keeps its labels.
        mount.selinux_relabel =
            inputs.mounted.path(&wanted.name).is_some_and(|path| shared.volumes.has_made(uid, path));
    }
    mounts.extend(
        managed_files(shared, pod, uid, spec, &inputs, &ips)
            .await
            .map_err(|e| StartError::config(format!("failed to prepare the container's files: {e}")))?,
    );
    let mut config = container_config(
        pod,
        uid,
        spec,
        Inputs {
            attempt: inputs.attempt,
            image_ref: &inputs.image_ref,
            env,
            mounts,
            memory_capacity: shared.memory_capacity,
        },
    )
    .map_err(StartError::config)?;
    if inputs.epoch > 0 {
        config.annotations.insert(crate::pod::restart_all::EPOCH.to_owned(), inputs.epoch.to_string());
    }
    config.devices = inputs.mounted.devices(spec).map_err(StartError::config)?;
    shared
        .allocations
        .equip(shared, uid, (spec_of(pod), spec, inputs.role), &mut config)
        .await
        .map_err(StartError::config)?;
    if let Some(target) = &inputs.target {
        let id = target
            .as_ref()
            .map_err(|name| StartError::config(format!("unable to find target container {name}")))?;
        let namespaces = &mut config.security_context.namespace_options;
        (namespaces.pid, namespaces.target_id) = (NamespaceMode::Target, id.to_string());
    }
    let Ok(_permit) = shared.starts.acquire().await else {
        return Err(StartError::config("the node is stopping".to_owned()));
    };
    let about = Some((inputs.role, spec.name.as_str()));
    let id = shared.runtime.create_container(&inputs.sandbox_id, config).await.map_err(|e| StartError {
        reason: "CreateContainerError",
        message: chain(&e),
        instance: None,
    })?;
    shared.event(pod, uid, about, Severity::Normal, "Created", "Container created");
    let started = shared.runtime.start_container(&id).await;
    let status = shared.runtime.container_status(&id).await;
    if let Some(link) = status.as_ref().ok().and_then(|status| log_link(shared, uid, status)) {
        link.create();
    }
    let instance = match status {
        Ok(status) => Some(instance_of(shared, uid, status).await),
        Err(_) => None,
    };
    match (started, instance) {
        (Ok(()), Some(mut instance)) => {
            shared.event(pod, uid, about, Severity::Normal, "Started", "Container started");
            instance.hook_done = spec.lifecycle.as_ref().is_none_or(|l| l.post_start.is_none());
            Ok(instance)
        }
        (Ok(()), None) => Err(StartError {
            reason: "RunContainerError",
            message: "the container disappeared after its start".to_owned(),
            instance: None,
        }),
        (Err(e), instance) => Err(StartError { reason: "RunContainerError", message: chain(&e), instance }),
    }
}

/// `/etc/hosts` and the termination message file.
async fn managed_files(
    shared: &Shared,
    pod: &Pod,
    uid: &str,
    spec: &Container,
    inputs: &StartInputs,
    ips: &[IpAddr],
) -> std::io::Result<Vec<Mount>> {
    let dir = shared.config.pod_dir(uid);
    let taken =
        |path: &str| spec.volume_mounts.iter().flatten().any(|v| v.mount_path.trim_end_matches('/') == path);
    let hosts_path = (!taken("/etc/hosts")).then(|| dir.join("etc-hosts"));
    let message = message_file(&shared.config, uid, &spec.name, inputs.attempt);
    let message_at = message_path(spec).to_owned();
    let with_message = !taken(&message_at);
    let host_network = spec_of(pod).host_network == Some(true);
    let aliases = PodSpec { host_aliases: spec_of(pod).host_aliases.clone(), ..PodSpec::default() };
    let own_hosts = files::hosts(pod, ips, &shared.config.cluster_domain);
    tokio::task::spawn_blocking(move || {
        let mut mounts = Vec::new();
        if let Some(path) = hosts_path {
            let text = if host_network {
                let of_node = std::fs::read("/etc/hosts").unwrap_or_default();
                files::host_network_hosts(&String::from_utf8_lossy(&of_node), &aliases)
            } else {
                own_hosts
            };
            std::fs::create_dir_all(&dir)?;
            if std::fs::read(&path).ok().as_deref() != Some(text.as_bytes()) {
                // In place: other containers have this very file mounted.
                std::fs::write(&path, text)?;
                std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644))?;
            }
            mounts.push(Mount {
                container_path: "/etc/hosts".into(),
                host_path: path,
                selinux_relabel: true,
                ..Mount::default()
            });
        }
        if with_message {
            if let Some(parent) = message.parent() {
                std::fs::create_dir_all(parent)?;
            }
            std::fs::write(&message, b"")?;
            std::fs::set_permissions(&message, std::fs::Permissions::from_mode(0o666))?;
            mounts.push(Mount {
                container_path: message_at,
                host_path: message,
                selinux_relabel: true,
                ..Mount::default()
            });
        }
        Ok(mounts)
    })
    .await
    .map_err(std::io::Error::other)?
}
