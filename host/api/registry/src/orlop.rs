//! `orlop.dev/v1`: plugins and their policies, the batch queue, the scheduling history, load balancer address pools,
//! pod address ranges, and cloud machines.

mod addresspools;
mod advancereservations;
mod batchqueues;
mod clustercidrs;
mod instances;
mod pluginchunks;
mod pluginrevisions;
mod plugins;
mod policies;
mod policyexceptions;
mod queuedjobs;
mod queueusages;
mod schedulinghistories;
#[cfg(test)]
mod tests;

use crate::row::{PluginStream, Resource, Subresource, SubresourceKind};
use orlop_apimachinery::field::{Path, invalid};
use orlop_apimachinery::status::Cause;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Rejects a top-level field that its readers could not parse as a `T`.
fn check_readable<T: DeserializeOwned>(object: &Value, field: &str) -> Vec<Cause> {
    let error = object.get(field).and_then(|value| T::deserialize(value).err());
    error.map(|error| invalid(&Path::new(field), "<value>", &error.to_string())).into_iter().collect()
}

pub(crate) fn rows() -> Vec<Resource> {
    const GROUP: &str = "orlop.dev";
    let stream = |name, what, verbs| Subresource::new(name, SubresourceKind::PluginStream(what), verbs);
    vec![
        Resource::new(GROUP, "addresspools", "AddressPool", addresspools::AddressPools)
            .cluster()
            .stored_at("orlop.dev/addresspools")
            .with([Subresource::status()]),
        Resource::new(
            GROUP,
            "advancereservations",
            "AdvanceReservation",
            advancereservations::AdvanceReservations,
        )
        .cluster()
        .stored_at("orlop.dev/advancereservations"),
        Resource::new(GROUP, "batchqueues", "BatchQueue", batchqueues::BatchQueues)
            .cluster()
            .short(&["bq"])
            .stored_at("orlop.dev/batchqueues")
            .with([Subresource::status()]),
        Resource::new(GROUP, "clustercidrs", "ClusterCIDR", clustercidrs::ClusterCidrs)
            .cluster()
            .stored_at("orlop.dev/clustercidrs")
            .with([Subresource::status()]),
        Resource::new(GROUP, "instances", "Instance", instances::Instances)
            .cluster()
            .stored_at("orlop.dev/instances")
            .with([Subresource::status()]),
        Resource::new(GROUP, "nodegroups", "NodeGroup", instances::NodeGroups)
            .cluster()
            .stored_at("orlop.dev/nodegroups")
            .with([Subresource::status()]),
        Resource::new(GROUP, "pluginchunks", "PluginChunk", pluginchunks::PluginChunks)
            .cluster()
            .stored_at("orlop.dev/pluginchunks"),
        Resource::new(GROUP, "pluginpolicies", "PluginPolicy", policies::Policies { only: Some("default") })
            .cluster()
            .stored_at("orlop.dev/pluginpolicies")
            .with([Subresource::status()]),
        Resource::new(GROUP, "pluginrevisions", "PluginRevision", pluginrevisions::PluginRevisions)
            .cluster()
            .stored_at("orlop.dev/pluginrevisions")
            .with([Subresource::status()]),
        Resource::new(GROUP, "plugins", "Plugin", plugins::Plugins)
            .cluster()
            .stored_at("orlop.dev/plugins")
            .with([
                stream("log", PluginStream::Log, &["get"]),
                stream("recording", PluginStream::Recording, &["create"]),
                Subresource::status(),
            ]),
        Resource::new(GROUP, "policyexceptions", "PolicyException", policyexceptions::PolicyExceptions)
            .cluster()
            .stored_at("orlop.dev/policyexceptions"),
        Resource::new(GROUP, "queuedjobs", "QueuedJob", queuedjobs::QueuedJobs)
            .short(&["qj"])
            .stored_at("orlop.dev/queuedjobs")
            .with([Subresource::status()]),
        Resource::new(GROUP, "queueusages", "QueueUsage", queueusages::QueueUsages)
            .cluster()
            .stored_at("orlop.dev/queueusages"),
        Resource::new(GROUP, "schedulerprofiles", "SchedulerProfile", policies::Policies { only: None })
            .cluster()
            .stored_at("orlop.dev/schedulerprofiles")
            .with([Subresource::status()]),
        Resource::new(
            GROUP,
            "schedulinghistories",
            "SchedulingHistory",
            schedulinghistories::SchedulingHistories,
        )
        .cluster()
        .stored_at("orlop.dev/schedulinghistories"),
    ]
}
