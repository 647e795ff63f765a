//! The plugin's arguments.

use orlop_sdk::scheduler::RebalanceSettings;
use orlop_sdk::serde::Deserialize;

/// The priority of `system-cluster-critical`.
const SYSTEM_CRITICAL_PRIORITY: i64 = 2_000_000_000;

#[derive(Debug, Deserialize)]
#[serde(crate = "orlop_sdk::serde", rename_all = "camelCase", deny_unknown_fields, default)]
pub(crate) struct Args {
    interval_seconds: u32,
    min_age_seconds: u32,
    max_pods: u32,
    max_evictions: u32,
    dry_run: bool,
    pub(crate) min_gain: u32,
    pub(crate) owner_kinds: Vec<String>,
    pub(crate) excluded_namespaces: Vec<String>,
    /// Pods with this or a higher priority stay.
    pub(crate) priority_threshold: i64,
    pub(crate) evict_local_storage: bool,
    /// The filter plugins whose rejection of a pod's node is a reason to move the pod.
    pub(crate) fix_violations_of: Vec<String>,
}

impl Default for Args {
    fn default() -> Self {
        let RebalanceSettings { interval_seconds, min_age_seconds, max_pods, max_evictions, dry_run } =
            RebalanceSettings::default();
        Self {
            interval_seconds,
            min_age_seconds,
            max_pods,
            max_evictions,
            dry_run,
            min_gain: 20,
            owner_kinds: ["ReplicaSet", "ReplicationController", "StatefulSet"].map(str::to_owned).into(),
            excluded_namespaces: vec!["kube-system".to_owned()],
            priority_threshold: SYSTEM_CRITICAL_PRIORITY,
            evict_local_storage: false,
            fix_violations_of: vec!["PodTopologySpread".to_owned()],
        }
    }
}

impl Args {
    pub(crate) fn parse(json: &[u8]) -> Result<Self, String> {
        let args: Self = orlop_sdk::parse_config(json)?;
        for (name, value, min, max) in [
            ("intervalSeconds", args.interval_seconds, 1, 86_400),
            ("minAgeSeconds", args.min_age_seconds, 0, 2_592_000),
            ("maxPods", args.max_pods, 1, 10_000),
            ("maxEvictions", args.max_evictions, 1, 50),
            ("minGain", args.min_gain, 1, 1_000_000_000),
        ] {
            if !(min..=max).contains(&value) {
                return Err(format!("{name}: Invalid value: {value}: not in valid range [{min}, {max}]"));
            }
        }
        if args.owner_kinds.is_empty() {
            return Err("ownerKinds: Required value: list at least one kind, such as ReplicaSet".to_owned());
        }
        for kind in &args.owner_kinds {
            let problem = match kind.as_str() {
                "Deployment" => "the pods of a Deployment belong to a ReplicaSet; list that instead",
                "CronJob" => "the pods of a CronJob belong to a Job; list that instead",
                "DaemonSet" | "Node" => "such pods cannot move to another node",
                kind if !kind.starts_with(char::is_uppercase) => "must be a kind, such as ReplicaSet",
                _ => continue,
            };
            return Err(format!("ownerKinds: Invalid value: {kind:?}: {problem}"));
        }
        Ok(args)
    }

    pub(crate) const fn settings(&self) -> RebalanceSettings {
        let Self { interval_seconds, min_age_seconds, max_pods, max_evictions, dry_run, .. } = *self;
        RebalanceSettings { interval_seconds, min_age_seconds, max_pods, max_evictions, dry_run }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_arguments_are_named() {
        for (json, expected) in [
            (r#"{"intervalSeconds": 0}"#, "intervalSeconds: Invalid value: 0: not in valid range [1, 86400]"),
            (r#"{"maxEvictions": 51}"#, "maxEvictions: Invalid value: 51"),
            (r#"{"minGain": 0}"#, "minGain: Invalid value: 0"),
            (r#"{"ownerKinds": []}"#, "ownerKinds: Required value"),
            (r#"{"ownerKinds": ["Deployment"]}"#, "belong to a ReplicaSet"),
            (r#"{"ownerKinds": ["DaemonSet"]}"#, "cannot move"),
            (r#"{"ownerKinds": ["jobs"]}"#, "must be a kind"),
            (r#"{"interval": 5}"#, "unknown field `interval`"),
        ] {
            let error = Args::parse(json.as_bytes()).unwrap_err();
            assert!(error.contains(expected), "{json}: {error}");
        }
    }
}
