//! Maps a pod's sysctls to their Linux namespaces and their files under `/proc/sys`.
//!
//! A sysctl that has no namespace here affects the whole host, and no pod may set it. The table comes from
//! `k8s.io/component-helpers/node/util/sysctl`, and from runc's own check for the names under `kernel`.

/// The Linux namespace that a sysctl belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Namespace {
    /// Semaphores, shared memory, message queues.
    Ipc,
    /// The network.
    Net,
    /// Hostname and domain name.
    Uts,
    /// Limits of user namespaces.
    User,
}

impl Namespace {
    /// Returns the name that upstream uses in messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ipc => "IPC",
            Self::Net => "Net",
            Self::Uts => "UTS",
            Self::User => "User",
        }
    }

    /// Returns the name used on the shim's command line.
    const fn short(self) -> &'static str {
        match self {
            Self::Ipc => "ipc",
            Self::Net => "net",
            Self::Uts => "uts",
            Self::User => "user",
        }
    }
}

/// The reason that a pod may not set a sysctl. The user must change the pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SysctlError {
    /// The sysctl affects the whole host.
    NotNamespaced {
        /// The name as written in the pod.
        name: String,
    },
    /// The sysctl belongs to a namespace that the pod shares with the host.
    HostNamespace {
        /// The name as written in the pod.
        name: String,
        /// The shared namespace.
        namespace: Namespace,
    },
    /// The name has an empty, `.` or `..` component.
    InvalidName {
        /// The name as written in the pod.
        name: String,
    },
}

impl std::fmt::Display for SysctlError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::NotNamespaced { name } => write!(f, "sysctl {name} is not in a separate kernel namespace"),
            Self::HostNamespace { name, namespace } => {
                write!(f, "sysctl {name} requires the pod to have its own {} namespace", namespace.as_str())
            }
            Self::InvalidName { name } => write!(f, "sysctl {name} is not a valid name"),
        }
    }
}

impl std::error::Error for SysctlError {}

const NAMES: [(&str, Namespace); 9] = [
    ("kernel.domainname", Namespace::Uts),
    ("kernel.msgmax", Namespace::Ipc),
    ("kernel.msgmnb", Namespace::Ipc),
    ("kernel.msgmni", Namespace::Ipc),
    ("kernel.sem", Namespace::Ipc),
    ("kernel.shm_rmid_forced", Namespace::Ipc),
    ("kernel.shmall", Namespace::Ipc),
    ("kernel.shmmax", Namespace::Ipc),
    ("kernel.shmmni", Namespace::Ipc),
];

const GROUPS: [(&str, Namespace); 3] =
    [("fs.mqueue.", Namespace::Ipc), ("net.", Namespace::Net), ("user.", Namespace::User)];

/// Converts a name to its dotted form. If the first separator is a slash, dots and slashes are swapped, as in
/// sysctl(8): `net/ipv4/conf/eth0.1/rp_filter` becomes `net.ipv4.conf.eth0/1.rp_filter`.
pub fn normalize(name: &str) -> String {
    match name.find(['.', '/']) {
        Some(at) if name[at..].starts_with('/') => swap(name),
        _ => name.to_owned(),
    }
}

fn swap(name: &str) -> String {
    name.chars()
        .map(|c| match c {
            '.' => '/',
            '/' => '.',
            c => c,
        })
        .collect()
}

/// Returns the namespace of a normalized sysctl name, or `None` if it affects the whole host.
pub fn namespace_of(name: &str) -> Option<Namespace> {
    let exact = NAMES.iter().find(|(known, _)| *known == name);
    exact
        .or_else(|| GROUPS.iter().find(|(group, _)| name.starts_with(group)))
        .map(|(_, namespace)| *namespace)
}

/// Returns the file of a sysctl, relative to `/proc/sys`. `own` lists the namespaces that the pod does not share with
/// the host (`net`, `ipc`, `uts`).
///
/// # Errors
/// Fails if the pod may not set the sysctl.
pub fn file_for(name: &str, own: &[&str]) -> Result<String, SysctlError> {
    let normalized = normalize(name);
    let Some(namespace) = namespace_of(&normalized) else {
        return Err(SysctlError::NotNamespaced { name: name.to_owned() });
    };
    if !own.contains(&namespace.short()) {
        return Err(SysctlError::HostNamespace { name: name.to_owned(), namespace });
    }
    let path = swap(&normalized);
    if path.split('/').any(|part| matches!(part, "" | "." | "..")) {
        return Err(SysctlError::InvalidName { name: name.to_owned() });
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [&str; 3] = ["net", "ipc", "uts"];

    #[test]
    fn accepts_dotted_and_slashed_names() {
        for (name, file) in [
            ("net.ipv4.ip_local_port_range", "net/ipv4/ip_local_port_range"),
            ("net/ipv4/ip_local_port_range", "net/ipv4/ip_local_port_range"),
            ("net.ipv4.conf.eth0/1.rp_filter", "net/ipv4/conf/eth0.1/rp_filter"),
            ("net/ipv4/conf/eth0.1/rp_filter", "net/ipv4/conf/eth0.1/rp_filter"),
            ("kernel.shm_rmid_forced", "kernel/shm_rmid_forced"),
            ("fs.mqueue.msg_max", "fs/mqueue/msg_max"),
        ] {
            assert_eq!(file_for(name, &ALL).as_deref(), Ok(file), "{name}");
        }
    }

    #[test]
    fn rejects_host_wide_sysctls() {
        for name in [
            "kernel.core_pattern",
            "kernel/core_pattern",
            "kernel.shm",
            "kernel.shm_next_id",
            "kernel.modprobe",
            "vm.overcommit_memory",
            "fs.file-max",
            "fs.mqueue",
            "network.x",
            "net",
            "user.max_user_namespaces",
            "",
            "/",
            ".",
            "/kernel/core_pattern",
        ] {
            assert!(file_for(name, &ALL).is_err(), "{name}");
        }
    }

    #[test]
    fn rejects_path_traversal() {
        for name in ["net.//.kernel.core_pattern", "net/../kernel/core_pattern", "net..x", "net.", "net./.x"]
        {
            assert!(file_for(name, &ALL).is_err(), "{name}");
        }
    }

    #[test]
    fn requires_the_pods_own_namespace() {
        assert!(file_for("net.core.somaxconn", &["ipc"]).is_err());
        assert!(file_for("kernel.sem", &["net", "uts"]).is_err());
        assert!(file_for("kernel.domainname", &["net", "ipc"]).is_err());
        assert!(file_for("kernel.sem", &["ipc"]).is_ok());
    }
}
