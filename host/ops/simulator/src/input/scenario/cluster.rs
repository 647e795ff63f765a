//! The parts of a scenario that describe a cluster, as objects for an API server.

use super::{Manifest, Scenario};
use crate::error::Error;
use crate::input::{InputError, read_file};
use orlop_apimachinery::patch::merge_patch;
use orlop_types::resources::{ADVANCE_RESERVATIONS, BATCH_QUEUES};
use serde_json::{Value, json};
use std::path::Path;

/// The nodes and objects of a scenario, which needs no `workloads` for this.
#[derive(Debug)]
pub struct ScenarioCluster {
    /// Nodes with a name, labels, taints and `status.allocatable`.
    pub nodes: Vec<Value>,
    /// The `objects`, `queues` and `reservations`, each with its `apiVersion` and `kind`.
    pub objects: Vec<Value>,
    /// A sentence for the user that names the other parts of the file, if it has any.
    pub notice: Option<String>,
}

impl ScenarioCluster {
    /// Reads a scenario file. The times of its reservations count from `start`.
    ///
    /// # Errors
    /// If the file cannot be read or is invalid.
    pub fn read(path: &Path, start: jiff::Timestamp) -> Result<Self, Error> {
        Self::parse(&read_file(path)?, start).map_err(|error| error.in_file(path))
    }

    fn parse(text: &str, start: jiff::Timestamp) -> Result<Self, InputError> {
        let mut scenario = Scenario::parse_with_nodes(text, None)?;
        scenario.add_batch_objects(start.as_second() * 1000)?;
        let notice = notice(&scenario);

        let nodes = scenario.cluster.into_iter().filter_map(|event| {
            let node = event.node?;
            Some(json!({
                "metadata": { "name": event.name, "labels": node.metadata.labels },
                "spec": { "taints": node.spec.taints },
                "status": { "allocatable": node.status.allocatable },
            }))
        });

        let objects = scenario.objects.into_iter().map(|Manifest(mut context)| {
            merge_patch(&mut context.object, &json!({ "apiVersion": context.api_version }));
            for (gvr, kind) in [(&BATCH_QUEUES, "BatchQueue"), (&ADVANCE_RESERVATIONS, "AdvanceReservation")]
            {
                if context.resource == *gvr.resource {
                    merge_patch(&mut context.object, &json!({ "kind": kind }));
                }
            }
            context.object
        });
        Ok(Self { nodes: nodes.collect(), objects: objects.collect(), notice })
    }
}

fn notice(scenario: &Scenario) -> Option<String> {
    let has_status = scenario.objects.iter().any(|manifest| manifest.0.object.get("status").is_some());
    let parts = [
        scenario.duration.map(|_| "`duration`"),
        scenario.workloads.first().map(|_| "`workloads`"),
        scenario.variants.first().map(|_| "`variants`"),
        has_status.then_some("the `status` of `objects`"),
    ];

    let unused = parts.into_iter().flatten().collect::<Vec<_>>().join(", ");
    (!unused.is_empty()).then(|| format!("Only `orlop simulate` uses these parts of the scenario: {unused}."))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = "nodes: [{name: gpu, count: 2, resources: {cpu: 8}}]\n";

    fn parse(rest: &str) -> Result<ScenarioCluster, InputError> {
        ScenarioCluster::parse(&format!("{NODES}{rest}"), "2030-01-01T00:00:00Z".parse().unwrap())
    }

    #[test]
    fn a_cluster_needs_no_workloads() {
        let cluster =
            parse("queues: [{name: q}]\nreservations: [{name: r, start: 1h, duration: 1h}]").unwrap();

        assert_eq!(cluster.nodes[1]["metadata"]["name"], "gpu-1");
        assert_eq!(cluster.objects[0]["kind"], "BatchQueue");
        assert_eq!(cluster.objects[1]["spec"]["windows"][0]["start"], "2030-01-01T01:00:00Z");
        assert_eq!(cluster.notice, None);
    }

    #[test]
    fn no_part_is_ignored_silently() {
        assert!(parse("duration: 1h").unwrap().notice.unwrap().ends_with(": `duration`."));
        assert!(parse("queue: []").is_err());
    }
}
