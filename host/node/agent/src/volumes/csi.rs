//! `csi`: stages and publishes a PersistentVolume or an inline volume through its driver.

use super::error::SetupError;
use super::kind::{Context, Kind, Prepared};
use super::mounted::{Access, Place};
use super::ownership::Group;
use crate::csi::error::CsiError;
use crate::csi::{Driver, Publication, digest, disks, wire};
use crate::pod::model::spec_of;
use crate::tokens::request_token;
use async_trait::async_trait;
use orlop_apimachinery::ErrorChain;
use orlop_client::{ApiError, Patch};
use orlop_grpc::Map;
use orlop_types::core::v1::{CSIPersistentVolumeSource as Source, CSIVolumeSource, Secret, SecretReference};
use orlop_types::core::v1::{PersistentVolume, PersistentVolumeClaim};
use orlop_types::prelude::*;
use orlop_types::storage::v1::{CSIDriver, TokenRequest, VolumeAttachment};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

#[async_trait]
impl Kind for CSIVolumeSource {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        let Self { driver, fs_type, node_publish_secret_ref, read_only, volume_attributes } = self.clone();
        let node_publish_secret_ref = node_publish_secret_ref.map(|secret| SecretReference {
            name: Some(secret.name),
            namespace: cx.pod.metadata.namespace.clone(),
        });
        let volume_handle = format!("csi-{}", digest(&[cx.uid, cx.name].concat()));
        Source {
            driver,
            fs_type,
            node_publish_secret_ref,
            read_only,
            volume_attributes,
            volume_handle,
            ..Source::default()
        }
        .prepare(cx)
        .await
    }
}

#[async_trait]
impl Kind for Source {
    async fn prepare(&self, cx: &Context<'_>) -> Prepared {
        let (csi, top) = (&cx.set.csi, cx.set.config.kubelet_dir.display());
        let name = cx.bound.map_or(cx.name, |bound| &bound.name);
        let target = if is_block(cx) {
            format!("{top}/plugins/kubernetes.io/csi/volumeDevices/publish/{name}/{}", cx.uid)
        } else {
            format!("{top}/pods/{}/volumes/kubernetes.io~csi/{name}/mount", cx.uid)
        };
        let readonly = self.read_only == Some(true) || cx.is_read_only();
        let _guard = csi.lock(&self.volume_handle).await;
        let (used, again) = match csi.published(&target) {
            Some(used) if used.republishes => (used, publish(cx, self, &target, readonly).await.err()),
            Some(used) => (used, None),
            None if disks::is_ours(&self.driver) => (publish_disk(cx, self, &target, readonly).await?, None),
            None => (publish(cx, self, &target, readonly).await?, None),
        };
        // These failures are only reported, because the pod already has its volume.
        for (reason, why) in
            [("FailedMount", again), ("VolumeResizeFailed", expand(cx, self, &used).await.err())]
        {
            why.into_iter().for_each(|why| {
                cx.set.warn(cx.pod, cx.uid, reason, format!("volume {name:?}: {}", ErrorChain(&why)))
            });
        }
        let access = if readonly { Access::ReadOnly } else { Access::Writable };
        Ok((Place { path: target.into(), access }, Box::new(|| Ok(()))))
    }
}

fn is_block(cx: &Context<'_>) -> bool {
    cx.bound.is_some_and(|bound| bound.spec.volume_mode.as_deref() == Some("Block"))
}

fn access_mode<'a>(cx: &Context<'a>) -> &'a str {
    cx.bound
        .and_then(|bound| bound.spec.access_modes.as_ref()?.first())
        .map_or("ReadWriteOnce", String::as_str)
}

fn capability(cx: &Context<'_>, source: &Source, driver: &Driver) -> wire::VolumeCapability {
    let value = match (access_mode(cx), driver.can(wire::SINGLE_NODE_MULTI_WRITER)) {
        ("ReadOnlyMany", _) => 3,
        ("ReadWriteMany", _) => 5,
        ("ReadWriteOncePod", true) => 6,
        (_, true) => 7,
        (_, false) => 1,
    };
    let group = cx.fs_group().filter(|_| driver.can(wire::VOLUME_MOUNT_GROUP));
    let mount = wire::Mount {
        fs_type: source.fs_type.clone().unwrap_or_default(),
        mount_flags: cx.mount_options(),
        volume_mount_group: group.map(|gid| gid.to_string()).unwrap_or_default(),
    };
    wire::VolumeCapability {
        block: is_block(cx).then_some(wire::Block {}),
        mount: (!is_block(cx)).then_some(mount),
        access_mode: Some(wire::Number { value }),
    }
}

async fn publish(
    cx: &Context<'_>,
    source: &Source,
    target: &str,
    readonly: bool,
) -> Result<Publication, SetupError> {
    let (csi, name, volume_id) = (&cx.set.csi, &source.driver, &source.volume_handle);
    let (driver, is_new) = (csi.driver(name)?, csi.published(target).is_none());
    let driver_spec =
        cx.api::<CSIDriver>("").get_opt(name).await?.map(|found| found.spec).unwrap_or_default();
    let mode = if cx.bound.is_some() { "Persistent" } else { "Ephemeral" };
    let modes = driver_spec.volume_lifecycle_modes.as_ref();
    if !modes.map_or(cx.bound.is_some(), |all| all.iter().any(|supported| supported == mode)) {
        return Err(SetupError::LifecycleMode { mode, driver: name.clone() });
    }
    let stages = cx.bound.is_some() && driver.can(wire::STAGE_UNSTAGE_VOLUME);
    let staging = format!(
        "{}/plugins/kubernetes.io/csi/{name}/{}/globalmount",
        cx.set.config.kubelet_dir.display(),
        digest(volume_id)
    );
    let mut used = Publication {
        pod: cx.uid.to_owned(),
        driver: name.clone(),
        handle: volume_id.clone(),
        target: target.to_owned(),
        staging: if stages { staging } else { String::new() },
        is_attached: cx.bound.is_some() && driver_spec.attach_required != Some(false),
        republishes: driver_spec.requires_republish == Some(true),
        published_in: String::new(),
    };
    let create = |directory: &Path| {
        std::fs::create_dir_all(directory)
            .map_err(|source| SetupError::CreateDir { path: directory.to_owned(), source })
    };
    if is_new {
        // A publication lasts as long as the pod's directory exists.
        create(&cx.set.config.pod_dir(cx.uid))?;
        csi.record(&used)?;
    }
    let publish_context = if used.is_attached { attachment(cx, source).await? } else { Map::new() };
    let (volume_capability, mut volume_context) =
        (Some(capability(cx, source, &driver)), source.volume_attributes.clone().unwrap_or_default());
    if stages && is_new {
        let request = wire::Stage {
            volume_id: volume_id.clone(),
            publish_context: publish_context.clone(),
            staging_target_path: used.staging.clone(),
            volume_capability: volume_capability.clone(),
            secrets: secrets(cx, &source.node_stage_secret_ref).await?,
            volume_context: volume_context.clone(),
        };
        if !super::teardown::is_mount(used.staging.as_ref()).unwrap_or(false) {
            create(used.staging.as_ref())?;
        }
        driver.call::<()>("NodeStageVolume", &request).await?;
    }
    let mut secrets = secrets(cx, &source.node_publish_secret_ref).await?;
    // Drivers trust these keys, but the attributes of an inline volume come from the pod's author.
    volume_context.retain(|key, _| cx.bound.is_some() || !key.starts_with("csi.storage.k8s.io/"));
    volume_context.extend(pod_info(cx).filter(|_| driver_spec.pod_info_on_mount == Some(true)));
    let carrier = if driver_spec.service_account_token_in_secrets == Some(true) {
        &mut secrets
    } else {
        &mut volume_context
    };
    carrier.extend(tokens(cx, driver_spec.token_requests.as_deref().unwrap_or_default()).await?);
    Path::new(target).parent().map_or(Ok(()), create)?;
    let request = wire::Publish {
        volume_id: volume_id.clone(),
        publish_context,
        staging_target_path: used.staging.clone(),
        target_path: target.to_owned(),
        volume_capability,
        readonly,
        secrets,
        volume_context,
    };
    driver.call::<()>("NodePublishVolume", &request).await?;
    let gets_group = match driver_spec.fs_group_policy.as_deref() {
        Some("None") => false,
        Some("File") => true,
        _ => {
            source.fs_type.as_ref().is_some_and(|kind| !kind.is_empty())
                && access_mode(cx).starts_with("ReadWriteOnce")
        }
    };
    if gets_group && is_new && !readonly && !driver.can(wire::VOLUME_MOUNT_GROUP) {
        apply_fs_group(cx, &used).await?;
    }
    used.published_in.clone_from(&csi.boot);
    csi.record(&used)?;
    Ok(used)
}

async fn apply_fs_group(cx: &Context<'_>, used: &Publication) -> Result<(), SetupError> {
    let Some(group) = Group::of(cx) else { return Ok(()) };
    let target = used.target.clone();
    let other_users = cx.set.csi.other_users(used);

    let applied = tokio::task::spawn_blocking(move || group.apply(target.as_ref(), other_users)).await;
    applied.map_err(std::io::Error::other).flatten().map_err(SetupError::FsGroup)
}

/// Like [`publish`], for the disk of a cloud plugin.
async fn publish_disk(
    cx: &Context<'_>,
    source: &Source,
    target: &str,
    readonly: bool,
) -> Result<Publication, SetupError> {
    if cx.bound.is_none() {
        return Err(SetupError::InlineDisk { driver: source.driver.clone() });
    }
    let (csi, failed) = (&cx.set.csi, |source| SetupError::Target { target: target.to_owned(), source });
    let mut used = Publication {
        pod: cx.uid.to_owned(),
        driver: source.driver.clone(),
        handle: source.volume_handle.clone(),
        target: target.to_owned(),
        staging: String::new(),
        is_attached: true,
        republishes: false,
        published_in: String::new(),
    };
    std::fs::create_dir_all(cx.set.config.pod_dir(cx.uid)).map_err(failed)?;
    csi.record(&used)?;
    let device = attachment(cx, source).await?.remove("devicePath").unwrap_or_default();
    let is_mounted = super::teardown::is_mount(target.as_ref()).map_err(failed)?;
    let has_other_user = csi.is_published(&used.driver, &used.handle);
    disks::check(&device, is_mounted || has_other_user).map_err(CsiError::from)?;
    if is_block(cx) {
        Path::new(target).parent().map_or(Ok(()), std::fs::create_dir_all).map_err(failed)?;
        let _ = std::fs::remove_file(target);
        std::os::unix::fs::symlink(&device, target).map_err(failed)?;
    } else {
        if !is_mounted {
            let fs_type = source.fs_type.as_deref().filter(|it| !it.is_empty()).unwrap_or("ext4");
            disks::mount(&device, target, fs_type, &cx.mount_options()).await.map_err(CsiError::from)?;
        }
        if !readonly {
            apply_fs_group(cx, &used).await?;
        }
    }
    used.published_in.clone_from(&csi.boot);
    csi.record(&used)?;
    Ok(used)
}

/// Waits until the volume is attached and returns the publish context. The volume is reported as in use first, so that
/// it stays attached.
async fn attachment(cx: &Context<'_>, source: &Source) -> Result<Map, SetupError> {
    cx.set.csi.report().await?;
    let name = format!(
        "csi-{}",
        digest(&[&*source.volume_handle, &source.driver, &cx.set.config.node_name].concat())
    );

    let mut problem = None;
    for pause in [0, 100, 200, 400, 800, 1500, 2000] {
        tokio::time::sleep(Duration::from_millis(pause)).await;
        let found = match cx.api::<VolumeAttachment>("").get(&name).await {
            Err(error @ ApiError::Decode(_)) => return Err(error.into()),
            found => found.ok().filter(|found| !found.is_being_deleted()),
        };

        let status = found.and_then(|found| found.status).unwrap_or_default();
        if status.attached {
            return Ok(status.attachment_metadata.unwrap_or_default());
        }
        problem = status.attach_error.and_then(|error| error.message);
    }

    let detail = problem.unwrap_or_else(|| "check that the driver's attacher is running".to_owned());
    Err(SetupError::NotAttached { name, detail })
}

async fn secrets(cx: &Context<'_>, reference: &Option<SecretReference>) -> Result<Map, SetupError> {
    let Some(SecretReference { name: Some(name), namespace: Some(namespace) }) = reference else {
        return Ok(Map::new());
    };
    let secret = cx.api::<Secret>(namespace).undecoded().get(name).await?;
    let secret = Secret::decode(&secret).map_err(|_| SetupError::InvalidSecret { name: name.clone() })?;
    Ok(secret
        .data
        .into_iter()
        .flatten()
        .map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into_owned()))
        .collect())
}

fn account<'a>(cx: &Context<'a>) -> &'a str {
    spec_of(cx.pod).service_account_name.as_deref().unwrap_or_default()
}

fn pod_info(cx: &Context<'_>) -> impl Iterator<Item = (String, String)> {
    let all = [
        ("pod.name", cx.pod.metadata.name.as_deref().unwrap_or_default()),
        ("pod.namespace", cx.namespace()),
        ("pod.uid", cx.uid),
        ("serviceAccount.name", account(cx)),
        ("ephemeral", if cx.bound.is_some() { "false" } else { "true" }),
    ];
    all.map(|(key, value)| (format!("csi.storage.k8s.io/{key}"), value.to_owned())).into_iter()
}

async fn tokens(cx: &Context<'_>, requests: &[TokenRequest]) -> Result<Option<(String, String)>, SetupError> {
    let mut all = serde_json::Map::new();
    for TokenRequest { audience, expiration_seconds } in requests {
        let pod = json!({"kind": "Pod", "apiVersion": "v1", "name": cx.pod.metadata.name, "uid": cx.uid});
        let audiences = (!audience.is_empty()).then_some([audience]);
        let spec =
            json!({"audiences": audiences, "expirationSeconds": expiration_seconds, "boundObjectRef": pod});

        // The driver gets the status as the API server has written it.
        let status = request_token::<Value>(&*cx.set.client, cx.namespace(), account(cx), spec).await;
        all.insert(audience.clone(), status.map_err(SetupError::Token)?);
    }

    let text = (!all.is_empty()).then(|| Value::Object(all).to_string());
    Ok(text.map(|text| ("csi.storage.k8s.io/serviceAccount.tokens".to_owned(), text)))
}

/// Expands the file system if the volume has grown and its PVC has `FileSystemResizePending`.
async fn expand(cx: &Context<'_>, source: &Source, used: &Publication) -> Result<(), SetupError> {
    let driver = cx.set.csi.driver(&source.driver).ok().filter(|driver| driver.can(wire::EXPAND_VOLUME));
    let Some((bound, driver)) = cx.bound.zip(driver).filter(|_| !cx.is_read_only()) else { return Ok(()) };
    let claims = cx.api::<PersistentVolumeClaim>(cx.namespace());
    let claim = match claims.get(&bound.claim).await {
        Ok(claim) if claim.condition("FileSystemResizePending").is_some() => claim,
        Err(error @ ApiError::Decode(_)) => return Err(error.into()),
        _ => return Ok(()),
    };

    let volume = cx.api::<PersistentVolume>("").get(&bound.name).await?;
    let size = volume.spec().capacity.as_ref().and_then(|all| all.get("storage")).map(|size| size.0.as_str());
    let request = wire::Expand {
        volume_id: used.handle.clone(),
        volume_path: used.target.clone(),
        capacity_range: size.and_then(crate::quantity::whole).map(|value| wire::Number { value }),
        staging_target_path: used.staging.clone(),
        volume_capability: Some(capability(cx, source, &driver)),
        secrets: secrets(cx, &source.node_expand_secret_ref).await?,
    };
    driver.call::<()>("NodeExpandVolume", &request).await?;
    let over = ["FileSystemResizePending", "Resizing"].map(|kind| json!({"type": kind, "$patch": "delete"}));
    let status =
        json!({"capacity": {"storage": size}, "conditions": over, "allocatedResourceStatuses": null});
    let patch = Patch::strategic(json!({"status": status})).if_unchanged(claim.resource_version());
    claims.patch_status(&bound.claim, patch).await?;
    Ok(())
}
