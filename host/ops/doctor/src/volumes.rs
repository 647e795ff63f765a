//! Reports local volumes that have two copies, no node or no PersistentVolume, and those that wait for their data.

use crate::views::NodeHealth;
use crate::{HERE, Report};
use orlop_apimachinery::local_path::{NOT_REPORTED, ORPHANS, PersistentVolume, Phase, RESTORING_ON};
use orlop_types::prelude::*;
use serde::Deserialize;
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
pub(crate) fn check(nodes: &[NodeHealth], report: &mut Report) {
    for node in nodes {
        check_orphans(node, report);

        let Some(listed) = node.annotation(ANNOTATION) else { continue };
        let subject = format!("node {}", node.name());

        let conflicts = serde_json::from_str(listed).unwrap_or_else(|error| {
            let cause = format!("its annotation {ANNOTATION} is invalid: {error}");
            vec![Conflict { cause, remedy: "run `orlop doctor` there".to_owned() }]
        });
        for Conflict { cause, remedy } in conflicts {
            report.error(CODE, &subject, &cause, &remedy);
        }
    }
}

fn check_orphans(node: &NodeHealth, report: &mut Report) {
    let name = node.name();

    if node.label(ORPHANS) == Some(NOT_REPORTED) {
        report.warning(
            "volumes-not-reported",
            &format!("node {name}"),
            "it has not reported its volumes since the cluster was restored, so no new local-path volume is created",
            &format!(
                "start the node with its disks mounted, and upgrade it if it is older than the masters; or delete its \
                 Node, if it is lost; or, to go on without its report, run `kubectl label node {name} {ORPHANS}-`"
            ),
        );
        return;
    }

    for claim in node.annotation(ORPHANS).into_iter().flat_map(|all| all.split(',')) {
        report.error(
            "volume-orphaned",
            &format!("persistentvolumeclaim {claim}"),
            &format!(
                "node {name} has data of it that no PersistentVolume refers to, and that is in no new backup"
            ),
            &format!(
                "run `orlop volume undelete {claim}` to use that data, or `orlop volume discard {claim}`"
            ),
        );
    }
}

/// Reports a volume that waits for its data, and a `local-path` volume whose node was deleted or renamed while a PVC is
/// bound to it.
pub(crate) fn check_volume(volume: &PersistentVolume, nodes: &BTreeSet<String>, report: &mut Report) {
    let subject = match volume.claim() {
        Some(claim) => format!("persistentvolumeclaim {claim}"),
        None => format!("persistentvolume {}", volume.name()),
    };

    if let Some(node) = volume.annotation(RESTORING_ON) {
        report.warning(
            "volume-restoring",
            &subject,
            &format!("it is being restored or moved to node {node}, so its pods wait"),
            "wait for that command or, if it was interrupted, run it again",
        );
    } else if let Some(node) = volume.provisioned_on()
        && volume.phase() == Phase::Bound
        && !nodes.contains(node)
    {
        report.warning(
            "volume-node-missing",
            &subject,
            &format!("its node, {node}, does not exist, so its pods stay Pending"),
            "let the node join under that name, or run `orlop volume undelete` if the host was only renamed, or else `orlop backup restore-volumes`",
        );
    }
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
    use crate::read::decoded;
    use orlop_apimachinery::local_path::PROVISIONER;
    use serde_json::json;

    #[test]
    fn only_a_bound_volume_needs_its_node() {
        for (node, phase, findings) in [("old", "Bound", 1), ("old", "Released", 0), ("new", "Bound", 0)] {
            let annotations = json!({"pv.kubernetes.io/provisioned-by": PROVISIONER, "volume.kubernetes.io/selected-node": node});
            let volume = json!({"metadata": {"annotations": annotations}, "status": {"phase": phase}});
            let mut report = Report::default();

            check_volume(
                &PersistentVolume::from_value(&volume).unwrap(),
                &BTreeSet::from(["new".to_owned()]),
                &mut report,
            );
            assert_eq!(report.findings.len(), findings, "{node} {phase}");
        }
    }

    #[test]
    fn a_conflict_is_one_error_even_if_its_annotation_is_invalid() {
        let node = |listed: &str| json!({"metadata": {"name": "w", "annotations": {ANNOTATION: listed}}});
        let mut report = Report::default();

        check(&[node(r#"[{"cause": "c", "remedy": "r"}]"#), node("["), json!({})].map(decoded), &mut report);
        add_local("c", "r", &mut report);
        assert!(report.has_errors() && report.findings.len() == 2, "{report}");
    }
}
