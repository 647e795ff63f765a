//! The baseline checks, which prevent known privilege escalations.

use super::{Container, Pod, Violation, containers, plural, quoted, set, setters};
use crate::Version;
use serde_json::Value;

/// The capabilities that container runtimes grant by default.
const CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// The safe sysctls, which affect only the pod, with the version that first allowed each.
const SYSCTLS: [(&str, u32); 12] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
];

pub(super) fn capabilities(pod: Pod<'_>, _: Version) -> Option<Violation> {
    let strange = |container: Container<'_>| {
        let added = container.texts("/securityContext/capabilities/add");
        added.filter(|name| !CAPABILITIES.contains(name)).map(str::to_owned).collect::<Vec<_>>()
    };
    let bad = pod.named(|container| !strange(container).is_empty());
    if bad.is_empty() {
        return None;
    }
    let added: Vec<String> = pod.containers().flat_map(strange).collect();
    let added = quoted(set(added.iter().map(String::as_str)));
    let detail = format!("{} must not include {added} in securityContext.capabilities.add", containers(&bad));
    Some(Violation::new("non-default capabilities", detail))
}

pub(super) fn host_namespaces(pod: Pod<'_>, _: Version) -> Option<Violation> {
    let keys = ["hostNetwork", "hostPID", "hostIPC"];
    let set = keys.into_iter().filter(|key| pod.spec(&format!("/{key}")) == Some(&Value::Bool(true)));
    let set: Vec<String> = set.map(|key| format!("{key}=true")).collect();
    (!set.is_empty()).then(|| Violation::new("host namespaces", set.join(", ")))
}

pub(super) fn host_path_volumes(pod: Pod<'_>, _: Version) -> Option<Violation> {
    volumes_of_type(pod, "hostPath")
}

pub(super) fn volumes_of_type(pod: Pod<'_>, source: &str) -> Option<Violation> {
    let volumes = pod.spec("/volumes").and_then(Value::as_array).into_iter().flatten();
    let bad = volumes.filter(|volume| volume.get(source).is_some_and(Value::is_object));
    let bad: Vec<&str> = bad.filter_map(|volume| volume.get("name")?.as_str()).collect();
    let detail = || format!("{} {}", plural(bad.len(), "volume", "volumes"), quoted(&bad));
    (!bad.is_empty()).then(|| Violation::new(&format!("{source} volumes"), detail()))
}

pub(super) fn host_ports(pod: Pod<'_>, _: Version) -> Option<Violation> {
    let ports = |container: Container<'_>| {
        let all = container.get("/ports").and_then(Value::as_array).cloned().unwrap_or_default();
        let all = all.iter().filter_map(|port| port.get("hostPort")?.as_u64()).filter(|port| *port != 0);
        all.map(|port| port.to_string()).collect::<Vec<_>>()
    };
    let bad = pod.named(|container| !ports(container).is_empty());
    if bad.is_empty() {
        return None;
    }
    let found: Vec<String> = pod.containers().flat_map(ports).collect();
    let found: Vec<&str> = set(found.iter().map(String::as_str)).into_iter().collect();
    let (uses, what) = (plural(bad.len(), "uses", "use"), plural(found.len(), "hostPort", "hostPorts"));
    Some(Violation::new("hostPort", format!("{} {uses} {what} {}", containers(&bad), found.join(", "))))
}

/// The node runs probes, so a probe of another host would use the node's network access.
pub(super) fn hosts_of_probes(pod: Pod<'_>, _: Version) -> Option<Violation> {
    const PROBE_PATHS: [&str; 5] =
        ["/livenessProbe", "/readinessProbe", "/startupProbe", "/lifecycle/postStart", "/lifecycle/preStop"];
    let hosts = |container: Container<'_>| {
        let asked = PROBE_PATHS
            .into_iter()
            .flat_map(|asking| ["httpGet", "tcpSocket"].map(|how| format!("{asking}/{how}/host")));
        let hosts = asked.filter_map(|path| container.get(&path)?.as_str().map(str::to_owned));
        hosts.filter(|host| !host.is_empty()).collect::<Vec<_>>()
    };
    let bad: Vec<&str> = set(pod.named(|container| !hosts(container).is_empty())).into_iter().collect();
    if bad.is_empty() {
        return None;
    }
    let found: Vec<String> = pod.containers().flat_map(hosts).collect();
    let found = set(found.iter().map(String::as_str));
    let what = plural(found.len(), "probe or lifecycle host", "probe or lifecycle hosts");
    let uses = plural(bad.len(), "uses", "use");
    let detail = format!("{} {uses} {what} {}", containers(&bad), quoted(found));
    Some(Violation::new("probe or lifecycle host", detail))
}

pub(super) fn privileged(pod: Pod<'_>, _: Version) -> Option<Violation> {
    let bad = pod.named(|container| container.flag("/securityContext/privileged") == Some(true));
    let detail = || format!("{} must not set securityContext.privileged=true", containers(&bad));
    (!bad.is_empty()).then(|| Violation::new("privileged", detail()))
}

/// Since v1.35, a pod with its own user namespace may have an unmasked `/proc`.
pub(super) fn proc_mount(pod: Pod<'_>, version: Version) -> Option<Violation> {
    if version.has(35) && pod.has_own_users() { None } else { any_proc_mount(pod) }
}

pub(super) fn any_proc_mount(pod: Pod<'_>) -> Option<Violation> {
    let strange = |container: Container<'_>| {
        let mount = container.0.pointer("/securityContext/procMount").and_then(Value::as_str);
        mount.filter(|mount| *mount != "Default").map(str::to_owned)
    };
    let bad = pod.named(|container| strange(container).is_some());
    if bad.is_empty() {
        return None;
    }
    let found: Vec<String> = pod.containers().filter_map(strange).collect();
    let found = quoted(set(found.iter().map(String::as_str)));
    let detail = format!("{} must not set securityContext.procMount to {found}", containers(&bad));
    Some(Violation::new("procMount", detail))
}

pub(super) fn sysctls(pod: Pod<'_>, version: Version) -> Option<Violation> {
    let all = pod.spec("/securityContext/sysctls").and_then(Value::as_array).into_iter().flatten();
    let is_allowed = |name: &str| SYSCTLS.iter().any(|(known, since)| *known == name && version.has(*since));
    let all = all.filter_map(|sysctl| sysctl.get("name")?.as_str());
    let bad: Vec<&str> = all.filter(|name| !is_allowed(name)).collect();
    (!bad.is_empty()).then(|| Violation::new("forbidden sysctls", bad.join(", ")))
}

pub(super) fn windows_host_process(pod: Pod<'_>, _: Version) -> Option<Violation> {
    const PATH: &str = "/securityContext/windowsOptions/hostProcess";
    let bad = pod.named(|container| container.flag(PATH) == Some(true));
    let setters = setters(pod.spec(PATH) == Some(&Value::Bool(true)), &bad)?;
    let detail = format!("{setters} must not set securityContext.windowsOptions.hostProcess=true");
    Some(Violation::new("hostProcess", detail))
}
