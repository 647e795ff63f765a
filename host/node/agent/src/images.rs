//! Checks for images and pulls them, using the pod's image pull secrets.
//!
//! An image that is present but that the pod may not [`access`] is treated as absent, as by the kubelet.

use crate::annotations::{self, REFRESH_IMAGES};
use crate::events::{Recorder, Severity};
use crate::objects::{FIRST_READ_TIMEOUT, Keep, Objects};
use crate::pod::model::{Role, spec_of};
use crate::volumes::ImageVolumes;
use access::ImageAccess;
use orlop_apimachinery::ErrorChain;
use orlop_apimachinery::duration::GoDuration;
use orlop_container::cri::{AuthConfig, Image, ImageSpec};
use orlop_container::image::credentials::Keyring;
use orlop_container::image::reference::{ImageName, is_digest};
use orlop_container::{Runtime, RuntimeError};
use orlop_polling::Backoff;
use orlop_types::core::v1::{Container, Pod, Secret};
use pull_record::Credential;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(crate) mod access;
pub(crate) mod collect;
mod pull_record;

/// Why an image is unavailable: the container's waiting reason and message.
#[derive(Clone, Debug)]
pub(crate) struct ImageFailure {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// Whether a later attempt may succeed.
    pub(crate) retry: bool,
}

const OTHER_PLATFORM: &str =
    "build the image for this node's platform, or select other nodes with the label kubernetes.io/arch";

/// Returns the image spec to pass to the runtime.
pub(crate) fn spec_of_image(reference: &str, container: &Container) -> ImageSpec {
    let image = container.image.clone().unwrap_or_default();
    if reference.is_empty() {
        return ImageSpec::new(image);
    }
    ImageSpec { image: reference.to_owned(), user_specified_image: image, ..ImageSpec::default() }
}

fn policy(container: &Container) -> &str {
    container.image_pull_policy.as_deref().unwrap_or_else(|| {
        let image = container.image.as_deref().unwrap_or_default();
        let last = image.rsplit('/').next().unwrap_or_default();
        let tag = last.split_once(':').map_or("latest", |(_, tag)| tag);
        if tag == "latest" && !image.contains('@') { "Always" } else { "IfNotPresent" }
    })
}

/// Pulls images according to their pull policy.
pub(crate) struct ImagePuller {
    pub(crate) runtime: Arc<dyn Runtime>,
    /// The source of image pull secrets.
    pub(crate) objects: Arc<Objects>,
    pub(crate) recorder: Recorder,
    pub(crate) access: ImageAccess,
}

impl ImagePuller {
    /// Ensures that a container's image is present according to its pull policy. Returns the image reference.
    pub(crate) async fn ensure(
        &self,
        pod: &Pod,
        uid: &str,
        role: Role,
        container: &Container,
    ) -> Result<Box<str>, ImageFailure> {
        let name = container.image.as_deref().unwrap_or_default();
        let about = Some((role, container.name.as_str()));
        let event = |severity, reason, message: String| {
            self.recorder.pod_event(pod, uid, about, severity, reason, message)
        };
        let check_platform = |foreign: &Option<String>| {
            if let Some(platform) = foreign {
                event(
                    Severity::Warning,
                    "ForeignImage",
                    format!("Image {name:?} is for {platform}; if it does not run, {OTHER_PLATFORM}"),
                );
            }
        };
        let spec = ImageSpec::new(name);
        let present = match self.runtime.image_status(&spec).await {
            Ok(present) => present,
            Err(e @ RuntimeError::InvalidImageName { .. }) => {
                let message = format!("Failed to apply default image tag {name:?}: {}", ErrorChain(&e));
                event(Severity::Warning, "InspectFailed", message.clone());
                return Err(ImageFailure { reason: "InvalidImageName", message, retry: false });
            }
            Err(e) => {
                let message = format!("Failed to inspect image {name:?}: {}", ErrorChain(&e));
                event(Severity::Warning, "InspectFailed", message.clone());
                return Err(ImageFailure { reason: "ImageInspectError", message, retry: true });
            }
        };
        match (policy(container), present) {
            ("IfNotPresent", Some(image)) if self.must_refresh(pod, name, &image) => {}
            ("IfNotPresent" | "Never", Some(image)) if self.may_run(pod, uid, name, &image).await => {
                let message = format!(
                    "Container image {name:?} already present on machine and can be accessed by the pod"
                );
                event(Severity::Normal, "Pulled", message);
                check_platform(&image.foreign_platform);
                return Ok(image.id.into());
            }
            // The message does not reveal that another pod has pulled the image.
            ("Never", _) => {
                let message = format!("Container image {name:?} is not present with pull policy of Never");
                event(Severity::Warning, "ErrImageNeverPull", message.clone());
                return Err(ImageFailure { reason: "ErrImageNeverPull", message, retry: true });
            }
            _ => {}
        }
        event(Severity::Normal, "Pulling", format!("Pulling image {name:?}"));
        let begun = Instant::now();
        let mut pulling = Box::pin(self.pull(pod, uid, &spec));
        // Progress is reported less and less often, because a pod's events are rate-limited.
        let mut reports = Backoff::new(Duration::from_secs(3), Duration::from_secs(300));
        let pulled = loop {
            if let Ok(pulled) = tokio::time::timeout(reports.next_delay(), &mut pulling).await {
                break pulled;
            }
            let far = match self.runtime.pull_progress(&spec) {
                Some(p) => format!("{:.1} of {:.1} MB", p.current as f64 / 1e6, p.total as f64 / 1e6),
                None => "still in progress".to_owned(),
            };
            event(
                Severity::Normal,
                "Pulling",
                format!("Pulling image {name:?}: {far} after {}s", begun.elapsed().as_secs()),
            );
        };
        match pulled {
            Ok(reference) => {
                let elapsed = begun.elapsed();
                let took = if elapsed.as_secs() > 0 {
                    Duration::from_secs(elapsed.as_secs())
                } else {
                    Duration::from_millis(elapsed.subsec_millis().into())
                };
                let took = GoDuration::from(took);
                let size = match self.runtime.image_status(&spec).await {
                    Ok(Some(image)) => {
                        check_platform(&image.foreign_platform);
                        image.size
                    }
                    _ => 0,
                };
                let message = format!(
                    "Successfully pulled image {name:?} in {took} ({took} including waiting). Image size: {size} bytes."
                );
                event(Severity::Normal, "Pulled", message);
                Ok(reference.into())
            }
            Err(e) => {
                let reason = match &e {
                    RuntimeError::InvalidImageName { .. } => "InvalidImageName",
                    RuntimeError::RegistryUnavailable { .. } => "RegistryUnavailable",
                    _ => "ErrImagePull",
                };
                let why = with_advice(ErrorChain(&e).to_string());
                event(Severity::Warning, "Failed", format!("Failed to pull image {name:?}: {why}"));
                event(Severity::Warning, "Failed", format!("Error: {reason}"));
                Err(ImageFailure { reason, message: why, retry: reason != "InvalidImageName" })
            }
        }
    }

    /// Ensures that the images of a container's image volumes are present.
    pub(crate) async fn ensure_volumes(
        &self,
        pod: &Pod,
        uid: &str,
        role: Role,
        container: &Container,
    ) -> Result<ImageVolumes, ImageFailure> {
        let mut found = ImageVolumes::new();
        for volume in spec_of(pod).volumes.iter().flatten() {
            let is_mounted = || container.volume_mounts.iter().flatten().any(|m| m.name == volume.name);
            if let Some(source) = volume.image.as_ref().filter(|_| is_mounted()) {
                let wanted = Container {
                    name: container.name.clone(),
                    image: source.reference.clone(),
                    image_pull_policy: source.pull_policy.clone(),
                    ..Container::default()
                };
                let reference = self.ensure(pod, uid, role, &wanted).await?;
                found.insert(volume.name.clone(), spec_of_image(&reference, &wanted));
            }
        }
        Ok(found)
    }

    /// Whether the pod wants what `name` means now, and a push may have changed that since `image` was pulled.
    fn must_refresh(&self, pod: &Pod, name: &str, image: &Image) -> bool {
        if !annotations::is_set(pod, REFRESH_IMAGES) {
            return false;
        }

        let is_id = is_digest(name) || is_digest(&format!("sha256:{name}"));
        let tag = ImageName::parse(name).ok().filter(|name| !is_id && name.digest.is_none());
        tag.is_some_and(|tag| !self.runtime.is_imported_as(image, &tag))
    }

    /// Whether a pod may run an image that is present, without asking the registry.
    async fn may_run(&self, pod: &Pod, uid: &str, name: &str, image: &Image) -> bool {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        if self.access.allows(image, namespace, uid).await {
            return true;
        }

        let credentials = self.credentials(pod, uid, name).await;
        self.access.accepts(&image.id, uid, &credentials).await
    }

    /// Pulls an image, and records whose credentials could pull it.
    async fn pull(&self, pod: &Pod, uid: &str, spec: &ImageSpec) -> Result<String, RuntimeError> {
        let credentials = self.credentials(pod, uid, &spec.image).await;
        let pull = self.access.begin_pull(&spec.image).await;
        let (reference, credential) = self.pull_with_any(spec, &credentials).await?;

        // Not by its name, which another pull may have given to another image by now.
        let image = self.runtime.image_status(&ImageSpec::new(&reference)).await?;
        let id = image.ok_or_else(|| RuntimeError::NotFound { kind: "image", id: reference.clone() })?.id;
        if self.access.is_new_source(&pull, &id).await {
            self.runtime.verify_source(spec, &id, credential.map(|it| it.auth.clone())).await?;
        }

        self.access.record_pull(pull, &id, uid, credential).await;
        Ok(reference)
    }

    /// Returns the image's reference, and the credentials that the pull needed.
    async fn pull_with_any<'a>(
        &self,
        spec: &ImageSpec,
        credentials: &'a [Credential],
    ) -> Result<(String, Option<&'a Credential>), RuntimeError> {
        let mut last = None;
        for credential in credentials {
            match self.runtime.pull_image(spec, Some(credential.auth.clone())).await {
                Ok(reference) => return Ok((reference, Some(credential))),
                Err(e @ RuntimeError::NoSpace { .. }) => return Err(e),
                Err(e) => last = Some(e),
            }
        }

        // Fall back to the node's credentials, or to an anonymous pull.
        match self.runtime.pull_image(spec, None).await {
            Ok(reference) => Ok((reference, None)),
            Err(error) => Err(last.unwrap_or(error)),
        }
    }

    /// Returns the credentials for the image's registry from the pod's `imagePullSecrets`.
    async fn credentials(&self, pod: &Pod, uid: &str, image: &str) -> Vec<Credential> {
        let secrets: BTreeSet<String> =
            spec_of(pod).image_pull_secrets.iter().flatten().map(|r| r.name.clone()).collect();
        if secrets.is_empty() {
            return Vec::new();
        }
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let names = crate::container::env::Names { secrets, ..Default::default() };
        let sources =
            match self.objects.fetch(namespace, uid, &names, Keep::InMemory, FIRST_READ_TIMEOUT).await {
                Ok(sources) => sources,
                Err(error) => {
                    tracing::warn!(
                        namespace,
                        name = pod.metadata.name,
                            error = %ErrorChain(&error),
                        "image pull secrets could not be read"
                    );
                    return Vec::new();
                }
            };

        let mut credentials = Vec::new();
        for secret in sources.secrets.values().flatten() {
            let Some(uid) = &secret.metadata.uid else { continue };
            let entries = matching(secret, image).into_iter();
            credentials.extend(entries.map(|auth| Credential { secret_uid: uid.clone(), auth }));
        }
        credentials
    }
}

/// Returns a Secret's credentials for the image's registry, the most specific first.
fn matching(secret: &Secret, image: &str) -> Vec<AuthConfig> {
    let keyring = Keyring::of_secret(|key| Some(&secret.data.as_ref()?.get(key)?.0)).unwrap_or_else(|_| {
        tracing::warn!(
            namespace = secret.metadata.namespace,
            name = secret.metadata.name,
            "an image pull secret is malformed"
        );
        None
    });
    keyring.zip(ImageName::parse(image).ok()).map(|(keyring, name)| keyring.lookup(&name)).unwrap_or_default()
}

/// Appends advice to the error message of either runtime.
fn with_advice(why: String) -> String {
    let advice = [
        (&["no space left"][..], "free up space on the node's disk"),
        (&["no match for platform"], OTHER_PLATFORM),
        (&["unknownissuer", "unknown authority"], "configure the registry's CA on the node"),
        (&["authoriz", "denied"], "check the image's name, and the pod's imagePullSecrets"),
        (
            &["unavailable", "response body", "unexpected eof", "failed to do request"],
            "check the registry and the network path to it; the pull will be retried",
        ),
    ];
    let said = why.to_lowercase();
    advice
        .iter()
        .find(|(signs, _)| signs.iter().any(|sign| said.contains(sign)))
        .map(|(_, advice)| format!("{why}; {advice}"))
        .unwrap_or(why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine;
    use serde_json::json;

    #[test]
    fn policies() {
        for (image, explicit, want) in [
            ("busybox", None, "Always"),
            ("busybox:latest", None, "Always"),
            ("busybox:1", None, "IfNotPresent"),
            ("localhost:5000/busybox", None, "Always"),
            ("localhost:5000/busybox:1", None, "IfNotPresent"),
            ("busybox@sha256:00", None, "IfNotPresent"),
            ("busybox", Some("Never"), "Never"),
        ] {
            let c: Container =
                serde_json::from_value(json!({"name": "c", "image": image, "imagePullPolicy": explicit}))
                    .unwrap();
            assert_eq!(policy(&c), want, "{image}");
        }
    }

    #[test]
    fn pull_secrets() {
        let config = json!({"auths": {
            "https://index.docker.io/v1/": {"auth": "dTpw"},
            "example.org": {"username": "a", "password": "b"},
            "example.org/team": {"username": "c", "password": "d"}
        }});
        let data = base64::engine::general_purpose::STANDARD.encode(config.to_string());
        let secret: Secret = serde_json::from_value(json!({"data": {".dockerconfigjson": data}})).unwrap();
        let users = |image| matching(&secret, image).into_iter().map(|a| a.username).collect::<Vec<_>>();
        assert_eq!(users("busybox"), ["u"]);
        assert_eq!(users("docker.io/library/busybox"), ["u"]);
        assert_eq!(users("example.org/team/x"), ["c", "a"]);
        assert_eq!(users("example.org/other"), ["a"]);
        assert!(users("example.com/x").is_empty());
    }
}
