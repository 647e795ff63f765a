//! The sysctls (`securityContext.sysctls`) that pods may set on this node.
//!
//! Safe sysctls are namespaced and cannot affect other pods. The operator may allow more namespaced sysctls, but never
//! host-wide ones. Source: `pkg/kubelet/sysctl`.

use orlop_container::sysctl::{Namespace, namespace_of, normalize};
use orlop_types::core::v1::PodSpec;

/// The safe sysctls, each with the kernel version since which it is namespaced.
const SAFE: [(&str, (u32, u32)); 12] = [
    ("kernel.shm_rmid_forced", (0, 0)),
    ("net.ipv4.ip_local_port_range", (0, 0)),
    ("net.ipv4.tcp_syncookies", (0, 0)),
    ("net.ipv4.ping_group_range", (0, 0)),
    ("net.ipv4.ip_unprivileged_port_start", (0, 0)),
    ("net.ipv4.ip_local_reserved_ports", (3, 16)),
    ("net.ipv4.tcp_keepalive_time", (4, 5)),
    ("net.ipv4.tcp_fin_timeout", (4, 6)),
    ("net.ipv4.tcp_keepalive_intvl", (4, 5)),
    ("net.ipv4.tcp_keepalive_probes", (4, 5)),
    ("net.ipv4.tcp_rmem", (4, 15)),
    ("net.ipv4.tcp_wmem", (4, 15)),
];

/// A pattern that cannot be allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSysctl {
    /// The text is neither a name nor a prefix followed by `*`.
    #[error("\"{0}\" is neither the name of a sysctl nor a prefix followed by *")]
    Pattern(String),
    /// The sysctl affects the whole host, so no pod may set it.
    #[error("the sysctls \"{0}\" are not known to be namespaced")]
    NotNamespaced(String),
}

/// A pod sets a sysctl that this node forbids. The messages are the kubelet's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ForbiddenSysctl {
    #[error("forbidden sysctl: {name:?} not allowlisted")]
    NotAllowlisted { name: String },
    #[error("forbidden sysctl: {name:?} not allowed with host {namespace} enabled")]
    HostNamespace { name: String, namespace: &'static str },
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Allowed {
    /// Normalized; without the `*` of a pattern.
    name: String,
    is_prefix: bool,
    namespace: Namespace,
}

/// The sysctls that pods on a node may set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SysctlAllowlist {
    allowed: Vec<Allowed>,
}

impl Default for SysctlAllowlist {
    /// Allows the sysctls that are safe on this host's kernel.
    fn default() -> Self {
        Self::safe(orlop_container::kernel::version())
    }
}

/// Checks the API's rule for sysctl names, also allowing a trailing `*`.
fn is_pattern(text: &str) -> bool {
    let word = |c: &u8| c.is_ascii_lowercase() || c.is_ascii_digit();
    let inner = text.strip_suffix('*').unwrap_or(text);
    let inner = if text.ends_with('*') { inner.strip_suffix(['.', '/']).unwrap_or(inner) } else { inner };
    text.len() <= 253
        && inner.split(['.', '/']).all(|part| {
            let bytes = part.as_bytes();
            bytes.first().is_some_and(word) && bytes.iter().all(|c| word(c) || b"-_".contains(c))
        })
}

impl SysctlAllowlist {
    fn safe(kernel: (u32, u32)) -> Self {
        let allowed = SAFE.iter().filter(|(_, since)| kernel >= *since).filter_map(|(name, _)| {
            Some(Allowed { name: (*name).to_owned(), is_prefix: false, namespace: namespace_of(name)? })
        });
        Self { allowed: allowed.collect() }
    }

    /// Allows the safe sysctls and `patterns`, which are names or prefixes followed by `*`.
    ///
    /// # Errors
    /// Returns [`InvalidSysctl`] for the first pattern that cannot be allowed.
    pub fn with_unsafe(patterns: &[String]) -> Result<Self, InvalidSysctl> {
        let mut list = Self::default();
        for pattern in patterns {
            if !is_pattern(pattern) {
                return Err(InvalidSysctl::Pattern(pattern.clone()));
            }
            let normalized = normalize(pattern);
            let prefix = normalized.strip_suffix('*');
            let name = prefix.unwrap_or(&normalized);
            // These groups of sysctls do not end in a dot.
            let namespace = match name {
                "kernel.shm" | "kernel.msg" if prefix.is_some() => Some(Namespace::Ipc),
                name => namespace_of(name),
            };
            let Some(namespace) = namespace else {
                return Err(InvalidSysctl::NotNamespaced(pattern.clone()));
            };
            list.allowed.push(Allowed { name: name.to_owned(), is_prefix: prefix.is_some(), namespace });
        }
        Ok(list)
    }

    /// Checks all sysctls of a pod.
    ///
    /// # Errors
    /// Fails for the first forbidden sysctl.
    pub(crate) fn check(&self, spec: &PodSpec) -> Result<(), ForbiddenSysctl> {
        let asked = spec.security_context.iter().flat_map(|c| c.sysctls.iter().flatten());
        for sysctl in asked {
            let name = normalize(&sysctl.name);
            // An exact name takes precedence over a pattern, as upstream.
            let exact = self.allowed.iter().find(|a| !a.is_prefix && a.name == name);
            let found = exact
                .or_else(|| self.allowed.iter().find(|a| a.is_prefix && name.starts_with(a.name.as_str())));
            let Some(allowed) = found else {
                return Err(ForbiddenSysctl::NotAllowlisted { name });
            };
            let of_host = match allowed.namespace {
                Namespace::Ipc => spec.host_ipc == Some(true),
                Namespace::Net => spec.host_network == Some(true),
                Namespace::User => spec.host_users != Some(false),
                Namespace::Uts => false,
            };
            if of_host {
                return Err(ForbiddenSysctl::HostNamespace { name, namespace: allowed.namespace.as_str() });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn check(list: &SysctlAllowlist, name: &str, more: serde_json::Value) -> Result<(), String> {
        let mut spec =
            json!({"containers": [], "securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        list.check(&serde_json::from_value(spec).unwrap()).map_err(|error| error.to_string())
    }

    #[test]
    fn safe_names_of_a_kernel() {
        let names = |kernel| SysctlAllowlist::safe(kernel).allowed.len();
        assert_eq!(
            [names((0, 0)), names((3, 16)), names((4, 5)), names((4, 6)), names((6, 1))],
            [5, 6, 9, 10, 12]
        );
    }

    #[test]
    fn only_safe_sysctls_are_allowed_by_default() {
        let list = SysctlAllowlist::safe((6, 1));
        for name in ["kernel.shm_rmid_forced", "net.ipv4.tcp_rmem", "net/ipv4/ip_local_port_range"] {
            assert_eq!(check(&list, name, json!({})), Ok(()), "{name}");
        }
        for name in ["kernel.core_pattern", "net.core.somaxconn", "vm.swappiness", "kernel/core_pattern"] {
            let dotted = name.replace('/', ".");
            assert_eq!(
                check(&list, name, json!({})),
                Err(format!("forbidden sysctl: \"{dotted}\" not allowlisted"))
            );
        }
        assert_eq!(
            check(&list, "net.ipv4.tcp_rmem", json!({"hostNetwork": true})),
            Err("forbidden sysctl: \"net.ipv4.tcp_rmem\" not allowed with host Net enabled".to_owned())
        );
        assert_eq!(
            check(&list, "kernel.shm_rmid_forced", json!({"hostIPC": true})),
            Err("forbidden sysctl: \"kernel.shm_rmid_forced\" not allowed with host IPC enabled".to_owned())
        );
    }

    #[test]
    fn an_operator_may_allow_namespaced_sysctls() {
        let allow = |patterns: &[&str]| {
            SysctlAllowlist::with_unsafe(&patterns.iter().map(|p| (*p).to_owned()).collect::<Vec<_>>())
        };
        let list =
            allow(&["net.core.*", "kernel.msg*", "kernel.sem", "net/ipv4/tcp_max_syn_backlog"]).unwrap();
        for name in ["net.core.somaxconn", "kernel.msgmax", "kernel.sem", "net.ipv4.tcp_max_syn_backlog"] {
            assert_eq!(check(&list, name, json!({})), Ok(()), "{name}");
        }
        assert!(check(&list, "net.ipv4.ip_forward", json!({})).is_err());
        assert!(check(&list, "net.core.somaxconn", json!({"hostNetwork": true})).is_err());
        assert!(allow(&["net.*", "fs.mqueue.*", "kernel.shm*"]).is_ok());
        for machine in ["kernel.*", "vm.swappiness", "kernel.core_pattern", "fs.*", "kernel.s*", "net*"] {
            assert_eq!(allow(&[machine]), Err(InvalidSysctl::NotNamespaced(machine.to_owned())));
        }
        for bad in ["", "*", "net.*.x", "net..x", "NET.x", "net.core.**", " net.core.somaxconn"] {
            assert_eq!(allow(&[bad]), Err(InvalidSysctl::Pattern(bad.to_owned())));
        }
    }
}
