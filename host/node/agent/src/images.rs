//! Images: whether one is there, pulling it, and the secrets for that.

use crate::events::Severity;
use crate::objects::FIRST_READ;
use crate::pod::actions::{Shared, chain};
use crate::pod::model::{Role, spec_of};
use crate::volumes::ImageVolumes;
use k8s_openapi::api::core::v1::{Container, Pod, Secret};
use orlop_container::RuntimeError;
use orlop_container::cri::{AuthConfig, ImageSpec};
use orlop_container::image::credentials::Keyring;
use orlop_container::image::reference::ImageName;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

pub(crate) mod collect;

/// Why there is no image: the container's waiting reason and message.
#[derive(Clone, Debug)]
pub(crate) struct ImageFailure {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
    /// Whether a try may succeed later.
    pub(crate) retry: bool,
}

const OTHER_PLATFORM: &str =
    "build the image for this node, or choose others by the label kubernetes.io/arch";

/// The image to ask the runtime for.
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

/// Makes sure that a container's image is there, by its pull policy. Returns its reference.
pub(crate) async fn ensure(
    shared: &Shared,
    pod: &Pod,
    uid: &str,
    role: Role,
    container: &Container,
) -> Result<Box<str>, ImageFailure> {
    let name = container.image.as_deref().unwrap_or_default();
    let about = Some((role, container.name.as_str()));
    let event = |severity, reason, message: String| shared.event(pod, uid, about, severity, reason, message);
    let check_platform = |foreign: &Option<String>| {
        if let Some(platform) = foreign {
            event(
                Severity::Warning,
                "ForeignImage",
                format!("Image {name:?} is for {platform}; where it does not run, {OTHER_PLATFORM}"),
            );
        }
    };
    let spec = ImageSpec::new(name);
    let present = match shared.runtime.image_status(&spec).await {
        Ok(present) => present,
        Err(e @ RuntimeError::InvalidImageName { .. }) => {
            let message = format!("Failed to apply default image tag {name:?}: {}", chain(&e));
            event(Severity::Warning, "InspectFailed", message.clone());
            return Err(ImageFailure { reason: "InvalidImageName", message, retry: false });
        }
        Err(e) => {
            let message = format!("Failed to inspect image {name:?}: {}", chain(&e));
            event(Severity::Warning, "InspectFailed", message.clone());
            return Err(ImageFailure { reason: "ImageInspectError", message, retry: true });
        }
    };
    match (policy(container), present) {
        ("IfNotPresent" | "Never", Some(image)) => {
            let message =
                format!("Container image {name:?} already present on machine and can be accessed by the pod");
            event(Severity::Normal, "Pulled", message);
            check_platform(&image.foreign_platform);
            return Ok(image.id.into());
        }
        ("Never", None) => {
            let message = format!("Container image {name:?} is not present with pull policy of Never");
            event(Severity::Warning, "ErrImageNeverPull", message.clone());
            return Err(ImageFailure { reason: "ErrImageNeverPull", message, retry: true });
        }
        _ => {}
    }
    event(Severity::Normal, "Pulling", format!("Pulling image {name:?}"));
    let begun = Instant::now();
    let (mut pulling, mut pause) = (Box::pin(pull(shared, pod, uid, &spec)), Duration::from_secs(3));
    let pulled = loop {
        if let Ok(pulled) = tokio::time::timeout(pause, &mut pulling).await {
            break pulled;
        }
        // A pod has a budget of events.
        pause = (pause * 2).min(Duration::from_secs(300));
        let far = match shared.runtime.pull_progress(&spec) {
            Some(p) => format!("{:.1} of {:.1} MB", p.current as f64 / 1e6, p.total as f64 / 1e6),
            None => "still under way".to_owned(),
        };
        event(
            Severity::Normal,
            "Pulling",
            format!("Pulling image {name:?}: {far} after {}s", begun.elapsed().as_secs()),
        );
    };
    match pulled {
        Ok(reference) => {
            let took = crate::pod::backoff::go_duration(
                jiff::SignedDuration::try_from(begun.elapsed()).unwrap_or_default(),
            );
            let size = match shared.runtime.image_status(&spec).await {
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
            let (reason, why) = match &e {
                RuntimeError::InvalidImageName { .. } => ("InvalidImageName", chain(&e)),
                RuntimeError::RegistryUnavailable { .. } => ("RegistryUnavailable", chain(&e)),
                _ => ("ErrImagePull", chain(&e)),
            };
            let why = with_advice(why);
            event(Severity::Warning, "Failed", format!("Failed to pull image {name:?}: {why}"));
            event(Severity::Warning, "Failed", format!("Error: {reason}"));
            Err(ImageFailure { reason, message: why, retry: reason != "InvalidImageName" })
        }
    }
}

/// Makes sure that the images are there that a container has as volumes.
pub(crate) async fn ensure_volumes(
    shared: &Shared,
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
            let reference = ensure(shared, pod, uid, role, &wanted).await?;
            found.insert(volume.name.clone(), spec_of_image(&reference, &wanted));
        }
    }
    Ok(found)
}

async fn pull(shared: &Shared, pod: &Pod, uid: &str, spec: &ImageSpec) -> Result<String, RuntimeError> {
    let credentials = credentials(shared, pod, uid, &spec.image).await;
    let mut last = None;
    for auth in credentials.into_iter().map(Some) {
        match shared.runtime.pull_image(spec, auth).await {
            Ok(reference) => return Ok(reference),
            Err(e) => last = Some(e),
        }
    }
    // Those of the machine, or none.
    shared.runtime.pull_image(spec, None).await.map_err(|error| last.unwrap_or(error))
}

/// Credentials for the image's registry, from the pod's `imagePullSecrets`.
async fn credentials(shared: &Shared, pod: &Pod, uid: &str, image: &str) -> Vec<AuthConfig> {
    let secrets: BTreeSet<String> =
        spec_of(pod).image_pull_secrets.iter().flatten().map(|r| r.name.clone()).collect();
    if secrets.is_empty() {
        return Vec::new();
    }
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let names = crate::container::env::Names { secrets, ..Default::default() };
    let sources = match shared.objects.fetch(namespace, uid, &names, FIRST_READ).await {
        Ok(sources) => sources,
        Err(error) => {
            tracing::warn!(
                namespace,
                name = pod.metadata.name,
                error,
                "image pull secrets could not be read"
            );
            return Vec::new();
        }
    };
    sources.secrets.values().flatten().flat_map(|secret| matching(secret, image)).collect()
}

/// The credentials of a secret that are for the image's registry, the most specific first.
fn matching(secret: &Secret, image: &str) -> Vec<AuthConfig> {
    let data = |key| secret.data.as_ref()?.get(key);
    let keyring = match (data(".dockerconfigjson"), data(".dockercfg")) {
        (Some(json), _) => Keyring::parse(&json.0),
        (None, Some(old)) => Keyring::parse_legacy(&old.0),
        (None, None) => return Vec::new(),
    };
    if keyring.is_none() {
        tracing::warn!(
            namespace = secret.metadata.namespace,
            name = secret.metadata.name,
            "an image pull secret is malformed"
        );
    }
    keyring.zip(ImageName::parse(image).ok()).map(|(keyring, name)| keyring.lookup(&name)).unwrap_or_default()
}

/// Adds what to do to the words of either runtime.
fn with_advice(why: String) -> String {
    let advice = [
        (&["no space left"][..], "make room on the node's disk"),
        (&["no match for platform"], OTHER_PLATFORM),
        (&["unknownissuer", "unknown authority"], "give the node the CA of the registry"),
        (&["authoriz", "denied"], "check the image's name, and the pod's imagePullSecrets"),
        (
            &["unavailable", "response body", "unexpected eof", "failed to do request"],
            "check the registry and the way to it; the pull is tried again",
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
