//! The sysctls that the pod network needs. Each is written only if its value differs, so a host whose administrator has
//! already set them needs no write permission.

use std::path::Path;

const ROOT: &str = "/proc/sys/net";

/// Enables IPv4 forwarding. Returns whether it is enabled.
pub(crate) fn forward() -> bool {
    set("ipv4/ip_forward", "1", "pods cannot reach anything outside their node")
}

/// Sets the sysctl `name`, a path below `net`, to `value`. On failure, it logs the consequence `without`.
pub(crate) fn set(name: &str, value: &str, without: &str) -> bool {
    let path = Path::new(ROOT).join(name);
    let now = std::fs::read_to_string(&path);
    if now.as_ref().is_ok_and(|now| now.trim() == value) {
        return true;
    }
    let written = std::fs::write(&path, value);
    if let Err(error) = &written {
        tracing::warn!(sysctl = %path.display(), value, %error, without, "failed to set a sysctl");
    }
    written.is_ok()
}

/// Passes bridged packets through iptables. Services need this, because the response of a pod on the same bridge must
/// go through the same NAT as the request.
pub(crate) async fn bridge_netfilter() {
    let file = Path::new(ROOT).join("bridge/bridge-nf-call-iptables");
    if !file.exists() {
        let loaded = tokio::process::Command::new("modprobe").arg("br_netfilter").output().await;
        if !file.exists() {
            let message = match loaded {
                Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
                Err(error) => error.to_string(),
            };
            tracing::warn!(
                message,
                "the kernel module br_netfilter is not available; Services between pods of this node need it"
            );
            return;
        }
    }
    set("bridge/bridge-nf-call-iptables", "1", "Services do not work between pods of this node");
}

/// Switches an interface from strict to loose reverse path filtering, so that it accepts packets whose replies leave
/// through another interface.
pub(crate) fn loosen_reverse_path(interface: &str) {
    let strict = |name: &str| {
        let file = Path::new(ROOT).join(format!("ipv4/conf/{name}/rp_filter"));
        std::fs::read_to_string(file).is_ok_and(|now| now.trim() == "1")
    };
    // The kernel uses the higher of the two values.
    if strict("all") || strict(interface) {
        let name = format!("ipv4/conf/{interface}/rp_filter");
        set(&name, "2", "connections between hosts and pods of other nodes may hang");
    }
}

/// Enables IPv6 forwarding and passes bridged packets through ip6tables.
pub(crate) fn forward_ipv6() {
    let says = |name: &str, value| {
        std::fs::read_to_string(Path::new(ROOT).join(name)).is_ok_and(|now| now.trim() == value)
    };
    if says("ipv6/conf/all/forwarding", "0") {
        // With forwarding enabled, the host would ignore router advertisements and lose its default route.
        let interfaces = std::fs::read_dir(Path::new(ROOT).join("ipv6/conf"))
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.file_name());
        let names = interfaces
            .filter(|name| name != "default" && name != "all")
            .map(|name| format!("ipv6/conf/{}/accept_ra", name.display()));
        names
            .filter(|name| says(name, "1"))
            .for_each(|name| _ = set(&name, "2", "the host loses its IPv6 routes"));
        set("ipv6/conf/all/forwarding", "1", "pods cannot reach anything outside their node over IPv6");
    }
    set(
        "bridge/bridge-nf-call-ip6tables",
        "1",
        "IPv6 Services and policies do not work between pods of this node",
    );
}

/// Runs in a pod's namespace before its interface is created, so that the pod gets no IPv6 address that policies do not
/// know.
pub(crate) fn confine_ipv6(has_ipv6: bool) {
    if Path::new(ROOT).join("ipv6").exists() {
        let without = "pods of this node can bypass their network policies";
        set("ipv6/conf/default/accept_ra", "0", without);
        match has_ipv6 {
            true => set("ipv6/conf/default/accept_dad", "0", "IPv6 becomes usable one second later"),
            false => set("ipv6/conf/default/addr_gen_mode", "1", without),
        };
    }
}
