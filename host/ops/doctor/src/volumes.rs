//! Reports local volumes that have two copies, or no node.

use crate::{HERE, Report};
use orlop_apimachinery::json::pointer::text;
use orlop_apimachinery::local_path::PROVISIONER;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeSet;

const CODE: &str = "volume-replaced";
/// The annotation in which a node lists them.
const ANNOTATION: &str = "orlop.dev/replaced-volumes";

#[derive(Deserialize)]
struct Conflict {
    cause: String,
    remedy: String,
}

/// Adds what the nodes have reported.
pub(crate) fn check(nodes: &[Value], report: &mut Report) {
    for node in nodes {
        let Some(listed) = node["metadata"]["annotations"][ANNOTATION].as_str() else { continue };
        let subject = format!("node {}", text(node, "/metadata/name"));

        let conflicts = serde_json::from_str(listed).unwrap_or_else(|error| {
            let cause = format!("its annotation {ANNOTATION} is invalid: {error}");
            vec![Conflict { cause, remedy: "run `orlop doctor` there".to_owned() }]
        });
        for Conflict { cause, remedy } in conflicts {
            report.error(CODE, &subject, &cause, &remedy);
        }
    }
}

/// Reports a `local-path` volume whose node was deleted or renamed while a PVC is bound to it.
pub(crate) fn check_node_exists(volume: &Value, nodes: &BTreeSet<&str>, report: &mut Report) {
    let annotations = &volume["metadata"]["annotations"];
    let Some(node) = annotations["volume.kubernetes.io/selected-node"].as_str() else { return };
    let is_local = annotations["pv.kubernetes.io/provisioned-by"] == PROVISIONER;
    if !is_local || text(volume, "/status/phase") != "Bound" || nodes.contains(node) {
        return;
    }

    let namespace = text(volume, "/spec/claimRef/namespace");
    let name = text(volume, "/spec/claimRef/name");
    report.warning(
        "volume-node-missing",
        &format!("persistentvolumeclaim {namespace}/{name}"),
        &format!("its node, {node}, does not exist, so its pods stay Pending"),
        "let the node join under that name, or replace the PVC and run `orlop backup restore-volumes`",
    );
}

/// Adds a volume of this host, unless its Node has reported it.
pub fn add_local(cause: &str, remedy: &str, report: &mut Report) {
    if !report.findings.iter().any(|finding| finding.code == CODE && finding.cause == cause) {
        report.error(CODE, HERE, cause, remedy);
        report.findings.sort_by_key(|finding| finding.severity);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_bound_volume_needs_its_node() {
        for (node, phase, findings) in [("old", "Bound", 1), ("old", "Released", 0), ("new", "Bound", 0)] {
            let annotations = json!({"pv.kubernetes.io/provisioned-by": PROVISIONER, "volume.kubernetes.io/selected-node": node});
            let volume = json!({"metadata": {"annotations": annotations}, "status": {"phase": phase}});
            let mut report = Report::default();

            check_node_exists(&volume, &BTreeSet::from(["new"]), &mut report);
            assert_eq!(report.findings.len(), findings, "{node} {phase}");
        }
    }

    #[test]
    fn a_conflict_is_one_error_even_if_its_annotation_is_invalid() {
        let node = |listed: &str| json!({"metadata": {"name": "w", "annotations": {ANNOTATION: listed}}});
        let mut report = Report::default();

        check(&[node(r#"[{"cause": "c", "remedy": "r"}]"#), node("["), json!({})], &mut report);
        add_local("c", "r", &mut report);
        assert!(report.has_errors() && report.findings.len() == 2, "{report}");
    }
}
