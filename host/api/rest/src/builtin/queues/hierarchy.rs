//! Reads the settings that a BatchQueue inherits, and decides who administers it.

use super::QueueAdmission;
use orlop_admission::context::RequestCx;
use orlop_apimachinery::{Object, Status};
use orlop_auth::authz::Attributes;
use orlop_batch::{BatchQueue, QueueSpec};
use orlop_types::resources::BATCH_QUEUES;
use serde::de::DeserializeOwned;
use std::collections::HashSet;

/// Parses a cached object, with an error that names it.
pub(super) fn parse<T: DeserializeOwned>(kind: &str, object: &Object) -> Result<T, Status> {
    object
        .parse()
        .map_err(|error| Status::internal(format!("cannot read {kind} {:?}: {error}", object.name())))
}

impl QueueAdmission {
    /// Returns a queue and then its ancestors, up to a missing one or a cycle.
    pub(super) fn ancestry(&self, queue: &str) -> Result<Vec<QueueSpec>, Status> {
        let mut specs = Vec::new();
        let mut seen = HashSet::new();

        let mut name = queue.to_owned();
        while let Some(entry) = self.queues.as_ref().and_then(|all| all.get(&name))
            && seen.insert(name)
        {
            let BatchQueue { spec, .. } = parse("BatchQueue", entry.object())?;
            name = spec.parent.clone();
            specs.push(spec);
        }
        Ok(specs)
    }

    /// Whether the requester may update a BatchQueue.
    pub(super) async fn administers(&self, cx: &RequestCx, queue: &str) -> bool {
        let attributes = Attributes {
            verb: "update",
            group: &BATCH_QUEUES.group,
            version: &BATCH_QUEUES.version,
            resource: &BATCH_QUEUES.resource,
            name: queue,
            ..Attributes::default()
        };
        self.may(cx, &attributes).await
    }
}
