//! The direction of dependencies between the crates of `host/` and `runtime/`.

/// The crates by directory, lowest layer first. A crate may depend only on crates of lower layers.
const LAYERS: &[&[&str]] = &[
    &["host/node/netfilter", "host/shared/address-ranges", "host/shared/machinery"],
    &[
        "host/api/types",
        "host/lib/config-schema",
        "host/shared/cron",
        "host/lib/durable",
        "host/shared/job-conditions",
        "host/shared/pod-security",
        "host/lib/polling",
        "host/lib/preflight",
        "host/lib/quota",
        "host/lib/reuse",
        "host/lib/serving",
        "host/lib/telemetry",
        "host/lib/tunnel",
        "host/shared/yaml",
    ],
    &[
        "host/api/batch",
        "host/api/plugins",
        "host/shared/cel",
        "host/api/queries",
        "host/api/retention",
        "host/lib/grpc",
        "host/lib/policy-file",
        "host/lib/record",
        "host/lib/spdy",
    ],
    &["host/shared/devices", "host/api/responses", "host/trust/pki"],
    &["host/api/client", "host/api/registry", "host/storage/store", "runtime/container", "runtime/plugin"],
    &["host/api/cacher", "host/app/kubeconfig", "host/ops/submit"],
    &["host/api/auth"],
    &["host/api/admission"],
    &["host/api/rest"],
    &[
        "host/api/server",
        "host/control/controller-manager",
        "host/control/gateway",
        "host/control/history",
        "host/control/manifests",
        "host/control/scheduler",
        "host/node/agent",
        "host/node/dns",
        "host/node/ingress",
        "host/node/network",
        "host/node/network-policy",
        "host/node/proxy",
        "host/ops/device-report",
        "host/ops/simulated-nodes",
        "host/storage/encryption",
        "host/storage/raft",
        "host/trust/join",
    ],
    &[
        "host/control/cloud",
        "host/ops/backup",
        "host/ops/doctor",
        "host/ops/machines",
        "host/storage/etcd",
        "host/trust/keys",
    ],
    &["host/control/plugin-set", "host/ops/supervisor"],
    &["host/control/admission-adapter", "host/control/controller-adapter", "host/control/scheduler-adapter"],
    &["host/control/plugin-manager", "host/ops/simulator"],
    &["host/control/attach", "host/ops/dashboard", "host/ops/plugin-tools"],
    &["host/ops/plugin-admin", "host/ops/queue-admin"],
    &["host/app/roles"],
    &["host/app/commands"],
    &["host/orlop", "host/xtask"],
];

/// The groups of `host/`, each with the other groups that its crates may depend on.
const GROUPS: &[(&str, &[&str])] = &[
    (SHARED, &[]),
    ("lib", &[]),
    ("storage", &["lib", "api", "trust"]),
    ("api", &["lib", "storage", "trust"]),
    ("trust", &["lib", "storage", "api"]),
    ("control", &["lib", "api", "trust"]),
    ("node", &["lib", "api", "trust"]),
    ("ops", &["lib", "storage", "api", "trust", "control"]),
    ("app", &["lib", "storage", "api", "trust", "control", "node", "ops"]),
];

/// The group of pure types and rules, which every other group and every plugin may use.
const SHARED: &str = "shared";

/// Reports a crate of `host/` that has no layer, because its dependencies could not be checked.
pub(crate) fn unlisted(directory: &str) -> Option<String> {
    (directory.starts_with("host/") && layer(directory).is_none())
        .then(|| format!("{directory}: add it to LAYERS in host/xtask/src/layers.rs"))
}

/// Reports a dependency that points the wrong way. Both directories are relative to the workspace.
pub(crate) fn violation(from: &str, to: &str) -> Option<String> {
    let is_shared = group(to).is_some_and(|(name, _)| *name == SHARED);
    match (from.starts_with("plugins/"), to.starts_with("plugins/")) {
        (true, false) if !is_shared => return Some(format!("{from}: a plugin may not depend on {to}")),
        (false, true) if layer(from).is_some() => {
            return Some(format!("{from}: may not depend on {to}; move what both need to host/{SHARED}"));
        }
        _ => {}
    }

    if layer(to)? >= layer(from)? {
        return Some(format!("{from}: may not depend on {to}, which is not in a lower layer"));
    }
    let ((own, allowed), (other, _)) = (group(from)?, group(to)?);
    (own != other && !is_shared && !allowed.contains(other))
        .then(|| format!("{from}: may not depend on {to}, because host/{own} does not use host/{other}"))
}

fn layer(directory: &str) -> Option<usize> {
    LAYERS.iter().position(|crates| crates.contains(&directory))
}

fn group(directory: &str) -> Option<&'static (&'static str, &'static [&'static str])> {
    let (name, _) = directory.strip_prefix("host/")?.split_once('/')?;
    GROUPS.iter().find(|(group, _)| *group == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_point_down() {
        assert_eq!(violation("host/api/server", "host/api/rest"), None);
        assert_eq!(violation("plugins/sdk/rust-raw", "host/shared/machinery"), None);
        assert!(violation("host/api/auth", "host/api/rest").is_some());
        assert!(violation("host/node/dns", "host/node/proxy").is_some());
        assert!(violation("host/node/agent", "host/storage/store").is_some());
        assert!(violation("plugins/sdk/rust-raw", "host/api/client").is_some());
        assert!(violation("plugins/builtin/controllers", "host/lib/durable").is_some());
        assert!(violation("host/control/scheduler", "plugins/sdk/rust-raw").is_some());
        assert!(violation("host/shared/cel", "host/lib/durable").is_some());
    }

    #[test]
    fn a_new_host_crate_needs_a_layer() {
        assert!(unlisted("host/api/new").is_some());
        assert_eq!(unlisted("host/api/server"), None);
    }
}
