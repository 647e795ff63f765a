//! The checks for AppArmor, SELinux and seccomp profiles.

use super::{Container, Pod, Violation, containers, plural, quoted, set, setters};
use crate::Version;
use serde_json::Value;
use std::collections::BTreeSet;

const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";
const APP_ARMOR_TYPE: &str = "/securityContext/appArmorProfile/type";
const SECCOMP_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
const SECCOMP_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";
const SECCOMP_TYPE: &str = "/securityContext/seccompProfile/type";

fn is_confined(kind: &str) -> bool {
    matches!(kind, "RuntimeDefault" | "Localhost")
}

/// The forbidden profile types that the pod and its containers set.
struct Unconfined<'a> {
    pod: Option<&'a str>,
    containers: Vec<&'a str>,
    kinds: BTreeSet<&'a str>,
}

impl<'a> Unconfined<'a> {
    fn at(pod: Pod<'a>, path: &str) -> Self {
        let of_pod = pod.spec(path).and_then(Value::as_str).filter(|kind| !is_confined(kind));
        let of_container = |container: Container<'a>| {
            container.0.pointer(path).and_then(Value::as_str).filter(|kind| !is_confined(kind))
        };
        let kinds = pod.containers().filter_map(of_container).chain(of_pod).collect();
        Self { pod: of_pod, containers: pod.named(|c| of_container(c).is_some()), kinds }
    }

    fn setters(&self) -> Option<String> {
        setters(self.pod.is_some(), &self.containers)
    }
}

pub(super) fn app_armor(pod: Pod<'_>, _: Version) -> Option<Violation> {
    let bad = Unconfined::at(pod, APP_ARMOR_TYPE);
    let is_open = |profile: &str| {
        !(profile.is_empty() || profile == "runtime/default" || profile.starts_with("localhost/"))
    };
    let annotations =
        pod.annotations().filter(|(key, profile)| key.starts_with(APP_ARMOR) && is_open(profile));
    let mut annotations: Vec<String> =
        annotations.map(|(key, profile)| format!("{key}={profile:?}")).collect();
    annotations.sort();
    let by_annotation =
        (!annotations.is_empty()).then(|| plural(annotations.len(), "annotation", "annotations").to_owned());
    let setters: Vec<String> = bad.setters().into_iter().chain(by_annotation).collect();
    if setters.is_empty() {
        return None;
    }
    let values: Vec<&str> = bad.kinds.into_iter().chain(annotations.iter().map(String::as_str)).collect();
    let reason = plural(values.len(), "forbidden AppArmor profile", "forbidden AppArmor profiles");
    let detail =
        format!("{} must not set AppArmor profile type to {}", setters.join(" and "), quoted(values));
    Some(Violation::new(reason, detail))
}

pub(super) fn se_linux(pod: Pod<'_>, version: Version) -> Option<Violation> {
    const PATH: &str = "/securityContext/seLinuxOptions";
    let text =
        |options: &Value, key: &str| options.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    let is_allowed = |kind: &str| match kind {
        "" | "container_t" | "container_init_t" | "container_kvm_t" => true,
        "container_engine_t" => version.has(31),
        _ => false,
    };
    let is_bad = |options: &Value| {
        !is_allowed(&text(options, "type"))
            || !text(options, "user").is_empty()
            || !text(options, "role").is_empty()
    };
    let of_pod = pod.spec(PATH).filter(|options| is_bad(options));
    let bad = pod.named(|container| container.get(PATH).is_some_and(is_bad));
    let setters = setters(of_pod.is_some(), &bad)?;
    let all: Vec<&Value> = of_pod
        .into_iter()
        .chain(pod.containers().filter_map(|c| c.get(PATH)).filter(|o| is_bad(o)))
        .collect();
    let kinds: BTreeSet<String> =
        all.iter().map(|o| text(o, "type")).filter(|kind| !is_allowed(kind)).collect();
    let mut what = Vec::new();
    if !kinds.is_empty() {
        what.push(format!("{} {}", plural(kinds.len(), "type", "types"), quoted(kinds)));
    }
    for key in ["user", "role"] {
        if all.iter().any(|options| !text(options, key).is_empty()) {
            what.push(format!("{key} may not be set"));
        }
    }
    let detail = format!("{setters} set forbidden securityContext.seLinuxOptions: {}", what.join("; "));
    Some(Violation::new("seLinuxOptions", detail))
}

/// Checks the legacy annotations that preceded the `seccompProfile` field.
fn seccomp_annotations(pod: Pod<'_>) -> Option<Violation> {
    let names = set(pod.containers().map(Container::name));
    let counts = |key: &str| {
        key == SECCOMP_POD || key.strip_prefix(SECCOMP_CONTAINER).is_some_and(|name| names.contains(name))
    };
    let is_open = |profile: &str| {
        !(matches!(profile, "runtime/default" | "docker/default") || profile.starts_with("localhost/"))
    };
    let bad = pod.annotations().filter(|(key, profile)| counts(key) && is_open(profile));
    let bad: BTreeSet<String> = bad.map(|(key, profile)| format!("{key}={profile:?}")).collect();
    if bad.is_empty() {
        return None;
    }
    let what = plural(bad.len(), "annotation", "annotations");
    let bad: Vec<String> = bad.into_iter().collect();
    Some(Violation::new("seccompProfile", format!("forbidden {what} {}", bad.join(", "))))
}

pub(super) fn seccomp_baseline(pod: Pod<'_>, version: Version) -> Option<Violation> {
    if !version.has(19) {
        return seccomp_annotations(pod);
    }
    let bad = Unconfined::at(pod, SECCOMP_TYPE);
    let setters = bad.setters()?;
    let detail =
        format!("{setters} must not set securityContext.seccompProfile.type to {}", quoted(bad.kinds));
    Some(Violation::new("seccompProfile", detail))
}

pub(super) fn seccomp_restricted(pod: Pod<'_>, version: Version) -> Option<Violation> {
    // Windows has no seccomp.
    if version.has(25) && pod.is_windows() {
        return None;
    }
    if let Some(violation) = seccomp_baseline(pod, version) {
        return Some(violation);
    }
    let open = pod.named(|container| container.get("/securityContext/seccompProfile").is_none());
    if open.is_empty() || pod.spec(SECCOMP_TYPE).is_some() {
        return None;
    }
    let detail = format!(
        "pod or {} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\"",
        containers(&open)
    );
    Some(Violation::new("seccompProfile", detail))
}
