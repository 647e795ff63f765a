//! The restricted checks, which enforce pod hardening practices.

use super::baseline::any_proc_mount;
use super::{Container, Pod, Violation, containers, plural, quoted, set, setters};
use crate::Version;
use serde_json::Value;

/// The volume types that do not expose the host.
const VOLUMES: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

pub(super) fn privilege_escalation(pod: Pod<'_>, version: Version) -> Option<Violation> {
    if version.has(25) && pod.is_windows() {
        return None;
    }
    let bad =
        pod.named(|container| container.flag("/securityContext/allowPrivilegeEscalation") != Some(false));
    let detail = || format!("{} must set securityContext.allowPrivilegeEscalation=false", containers(&bad));
    (!bad.is_empty()).then(|| Violation::new("allowPrivilegeEscalation != false", detail()))
}

pub(super) fn capabilities(pod: Pod<'_>, version: Version) -> Option<Violation> {
    if version.has(25) && pod.is_windows() {
        return None;
    }
    let strange = |container: Container<'_>| {
        let added = container.texts("/securityContext/capabilities/add");
        added.filter(|name| *name != "NET_BIND_SERVICE").map(str::to_owned).collect::<Vec<_>>()
    };
    let keeping = pod
        .named(|container| !container.texts("/securityContext/capabilities/drop").any(|name| name == "ALL"));
    let adding = pod.named(|container| !strange(container).is_empty());
    let mut details = Vec::new();
    if !keeping.is_empty() {
        details
            .push(format!("{} must set securityContext.capabilities.drop=[\"ALL\"]", containers(&keeping)));
    }
    if !adding.is_empty() {
        let added: Vec<String> = pod.containers().flat_map(strange).collect();
        let added = quoted(set(added.iter().map(String::as_str)));
        let who = containers(&adding);
        details.push(format!("{who} must not include {added} in securityContext.capabilities.add"));
    }
    (!details.is_empty()).then(|| Violation::new("unrestricted capabilities", details.join("; ")))
}

pub(super) fn proc_mount(pod: Pod<'_>, _: Version) -> Option<Violation> {
    any_proc_mount(pod)
}

pub(super) fn volumes(pod: Pod<'_>, _: Version) -> Option<Violation> {
    let all =
        pod.spec("/volumes").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_object);
    let (mut names, mut kinds) = (Vec::new(), Vec::new());
    for volume in all {
        let sources: Vec<&str> = volume
            .iter()
            .filter(|(key, v)| *key != "name" && !v.is_null())
            .map(|(key, _)| key.as_str())
            .collect();
        if !sources.iter().any(|source| VOLUMES.contains(source)) {
            names.push(volume.get("name").and_then(Value::as_str).unwrap_or_default());
            kinds.push(sources.first().copied().unwrap_or("unknown"));
        }
    }
    if names.is_empty() {
        return None;
    }
    let kinds = set(kinds);
    let detail = format!(
        "{} {} {} {} {}",
        plural(names.len(), "volume", "volumes"),
        quoted(&names),
        plural(names.len(), "uses", "use"),
        plural(kinds.len(), "restricted volume type", "restricted volume types"),
        quoted(kinds)
    );
    Some(Violation::new("restricted volume types", detail))
}

pub(super) fn run_as_non_root(pod: Pod<'_>, version: Version) -> Option<Violation> {
    const PATH: &str = "/securityContext/runAsNonRoot";
    if version.has(35) && pod.has_own_users() {
        return None;
    }
    let violation = |detail| Some(Violation::new("runAsNonRoot != true", detail));
    let of_pod = pod.spec(PATH).and_then(Value::as_bool);
    let bad = pod.named(|container| container.flag(PATH) == Some(false));
    if let Some(setters) = setters(of_pod == Some(false), &bad) {
        return violation(format!("{setters} must not set securityContext.runAsNonRoot=false"));
    }
    let silent = pod.named(|container| container.flag(PATH).is_none());
    if of_pod == Some(true) || silent.is_empty() {
        return None;
    }
    violation(format!("pod or {} must set securityContext.runAsNonRoot=true", containers(&silent)))
}

pub(super) fn run_as_user(pod: Pod<'_>, version: Version) -> Option<Violation> {
    const PATH: &str = "/securityContext/runAsUser";
    if version.has(35) && pod.has_own_users() {
        return None;
    }
    let is_root = |user: &Value| user.as_i64() == Some(0);
    let bad = pod.named(|container| container.get(PATH).is_some_and(is_root));
    let setters = setters(pod.spec(PATH).is_some_and(is_root), &bad)?;
    Some(Violation::new("runAsUser=0", format!("{setters} must not set runAsUser=0")))
}
