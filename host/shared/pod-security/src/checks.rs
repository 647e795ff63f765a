//! The checks of each level, with the version that introduced them.
//!
//! Source: `policy/`.

mod baseline;
mod profiles;
mod restricted;

use crate::{Level, Standard, Version};
use serde_json::Value;
use std::collections::BTreeSet;

/// A failed check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The kind of violation.
    reason: String,
    /// The offending containers and values.
    detail: String,
}

impl Violation {
    fn new(reason: &str, detail: String) -> Self {
        Self { reason: reason.to_owned(), detail }
    }
}

/// A pod as checks see it: an object with `metadata` and `spec`.
#[derive(Clone, Copy)]
struct Pod<'a>(&'a Value);

impl<'a> Pod<'a> {
    /// A field of the spec.
    fn spec(self, pointer: &str) -> Option<&'a Value> {
        self.0.get("spec")?.pointer(pointer).filter(|value| !value.is_null())
    }

    fn annotations(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let all = self.0.pointer("/metadata/annotations").and_then(Value::as_object).into_iter().flatten();
        all.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))
    }

    fn containers(self) -> impl Iterator<Item = Container<'a>> {
        let kinds = ["/initContainers", "/containers", "/ephemeralContainers"];
        let lists = kinds.into_iter().filter_map(move |kind| self.spec(kind)?.as_array());
        lists.flatten().map(Container)
    }

    /// Returns the names of the containers that satisfy the predicate.
    fn named(self, holds: impl Fn(Container<'a>) -> bool) -> Vec<&'a str> {
        self.containers().filter(|container| holds(*container)).map(Container::name).collect()
    }

    fn is_windows(self) -> bool {
        self.spec("/os/name").and_then(Value::as_str) == Some("windows")
    }

    /// Whether the pod has its own user namespace, so that its root user is unprivileged on the host.
    fn has_own_users(self) -> bool {
        self.spec("/hostUsers").and_then(Value::as_bool) == Some(false)
    }
}

#[derive(Clone, Copy)]
struct Container<'a>(&'a Value);

impl<'a> Container<'a> {
    fn get(self, pointer: &str) -> Option<&'a Value> {
        self.0.pointer(pointer).filter(|value| !value.is_null())
    }

    fn name(self) -> &'a str {
        self.get("/name").and_then(Value::as_str).unwrap_or_default()
    }

    fn flag(self, pointer: &str) -> Option<bool> {
        self.get(pointer)?.as_bool()
    }

    fn texts(self, pointer: &str) -> impl Iterator<Item = &'a str> {
        self.get(pointer).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
    }
}

/// `"a", "b"`
fn quoted<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> String {
    let texts: Vec<String> = texts.into_iter().map(|text| format!("\"{}\"", text.as_ref())).collect();
    texts.join(", ")
}

const fn plural<'a>(count: usize, one: &'a str, many: &'a str) -> &'a str {
    if count == 1 { one } else { many }
}

/// `container "a"`, `containers "a", "b"`
fn containers(names: &[&str]) -> String {
    format!("{} {}", plural(names.len(), "container", "containers"), quoted(names))
}

/// Lists where a field is set, such as `pod and containers "a", "b"`.
fn setters(pod: bool, names: &[&str]) -> Option<String> {
    let pod = pod.then(|| "pod".to_owned());
    let names = (!names.is_empty()).then(|| containers(names));
    let all: Vec<String> = pod.into_iter().chain(names).collect();
    (!all.is_empty()).then(|| all.join(" and "))
}

type Check = fn(Pod<'_>, Version) -> Option<Violation>;

/// The baseline checks, in upstream's reporting order. Each has the minor Kubernetes version that introduced it, and
/// the version from which `restricted` replaces it with a stricter check.
const BASELINE: [(u32, Option<u32>, Check); 12] = [
    (0, None, profiles::app_armor),
    (0, Some(22), baseline::capabilities),
    (0, None, baseline::host_namespaces),
    (0, Some(0), baseline::host_path_volumes),
    (0, None, baseline::host_ports),
    (34, None, baseline::hosts_of_probes),
    (0, None, baseline::privileged),
    (0, Some(35), baseline::proc_mount),
    (0, None, profiles::se_linux),
    (0, Some(19), profiles::seccomp_baseline),
    (0, None, baseline::sysctls),
    (0, None, baseline::windows_host_process),
];

/// The additional checks of `restricted`, each with the minor version that introduced it.
const RESTRICTED: [(u32, Check); 7] = [
    (8, restricted::privilege_escalation),
    (22, restricted::capabilities),
    (35, restricted::proc_mount),
    (0, restricted::volumes),
    (0, restricted::run_as_non_root),
    (23, restricted::run_as_user),
    (19, profiles::seccomp_restricted),
];

/// Returns the violations of a pod or pod template.
pub fn evaluate(standard: Standard, pod: &Value) -> Vec<Violation> {
    let Standard { level, version } = standard;
    if level == Level::Privileged {
        return Vec::new();
    }
    let is_restricted = level == Level::Restricted;
    let mut found = Vec::new();
    for (since, replaced, check) in BASELINE {
        if version.has(since) && !(is_restricted && replaced.is_some_and(|since| version.has(since))) {
            found.extend(check(Pod(pod), version));
        }
    }
    for (since, check) in RESTRICTED {
        if is_restricted && version.has(since) {
            found.extend(check(Pod(pod), version));
        }
    }
    found
}

/// Returns what a tenant's pod violates in a namespace without a level: `baseline`, and a check of NFS volumes.
///
/// The node mounts an NFS volume from a reserved port, so the server believes whichever UID the pod chooses. A tenant
/// must therefore get an export through a PersistentVolume.
pub fn evaluate_for_tenant(pod: &Value) -> Vec<Violation> {
    let mut found = evaluate(Standard { level: Level::Baseline, version: Version::LATEST }, pod);
    found.extend(baseline::volumes_of_type(Pod(pod), "nfs"));
    found
}

/// Returns the strictest level that allows a pod which [`evaluate_for_tenant`] has rejected.
pub fn level_allowing(pod: &Value) -> Level {
    let baseline = Standard { level: Level::Baseline, version: Version::LATEST };
    if evaluate(baseline, pod).is_empty() { Level::Baseline } else { Level::Privileged }
}

/// `hostPort (container "a" uses hostPort 80), privileged (…)`
pub fn details(found: &[Violation]) -> String {
    let all: Vec<String> = found.iter().map(|v| format!("{} ({})", v.reason, v.detail)).collect();
    all.join(", ")
}

/// `hostPort, privileged`
pub fn reasons(found: &[Violation]) -> String {
    let all: Vec<&str> = found.iter().map(|v| v.reason.as_str()).collect();
    all.join(", ")
}

/// Sorts and deduplicates strings.
fn set<'a>(texts: impl IntoIterator<Item = &'a str>) -> BTreeSet<&'a str> {
    texts.into_iter().collect()
}

#[cfg(test)]
mod tests;
