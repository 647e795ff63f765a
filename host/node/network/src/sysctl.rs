//! Kernel settings that the pod network needs. Each is read first, and written only where it
//! differs, so that a host on which an administrator has set them works without the right to.

use std::path::Path;

const ROOT: &str = "/proc/sys/net";

/// Switches forwarding on; whether it is.
pub(crate) fn forward() -> bool {
    set("ipv4/ip_forward", "1", "pods reach nothing outside their node")
}

/// Sets `name` (a path below `net`) to `value`; says what is missing without it where that fails.
pub(crate) fn set(name: &str, value: &str, without: &str) -> bool {
    let path = Path::new(ROOT).join(name);
    let now = std::fs::read_to_string(&path);
    if now.as_ref().is_ok_and(|now| now.trim() == value) {
        return true;
    }
    let written = std::fs::write(&path, value);
    if let Err(error) = &written {
        tracing::warn!(sysctl = %path.display(), value, %error, without, "a kernel setting could not be made");
    }
    written.is_ok()
}

/// Makes bridged packets pass iptables, which Services need: the answer of a pod on the same bridge
/// must come back through the translation that the request went through.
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

/// Lets an interface take packets whose answers would leave by another one, where the host is strict
/// about that.
pub(crate) fn loosen_reverse_path(interface: &str) {
    let strict = |name: &str| {
        let file = Path::new(ROOT).join(format!("ipv4/conf/{name}/rp_filter"));
        std::fs::read_to_string(file).is_ok_and(|now| now.trim() == "1")
    };
    // The kernel goes by the higher of the two.
    if strict("all") || strict(interface) {
        let name = format!("ipv4/conf/{interface}/rp_filter");
        set(&name, "2", "connections between hosts and pods of other nodes may hang");
    }
}

/// Forwards IPv6, and lets its bridged packets pass ip6tables.
pub(crate) fn forward_ipv6() {
    let says = |name: &str, value| {
        std::fs::read_to_string(Path::new(ROOT).join(name)).is_ok_and(|now| now.trim() == value)
    };
    if says("ipv6/conf/all/forwarding", "0") {
        // A host that forwards would stop listening to its router, and lose its default route.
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
        set("ipv6/conf/all/forwarding", "1", "pods reach nothing outside their node by IPv6");
    }
    set(
        "bridge/bridge-nf-call-ip6tables",
        "1",
        "IPv6 Services and policies do not work between pods of this node",
    );
}

/// In the namespace of a pod, before it gets its interface: it is to have no address that policies do not know.
pub(crate) fn confine_ipv6(has_ipv6: bool) {
    if Path::new(ROOT).join("ipv6").exists() {
        let without = "pods of this node reach each other past their policies";
        set("ipv6/conf/default/accept_ra", "0", without);
        match has_ipv6 {
            true => set("ipv6/conf/default/accept_dad", "0", "IPv6 works a second later"),
            false => set("ipv6/conf/default/addr_gen_mode", "1", without),
        };
    }
}
