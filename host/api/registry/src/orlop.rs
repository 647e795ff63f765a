//! `orlop.dev/v1`: plugins and their policies, the scheduling history, load balancer address pools, and cloud machines.

mod addresspools;
mod instances;
mod pluginrevisions;
mod plugins;
mod policies;
mod schedulinghistories;

use crate::row::{PluginStream, Resource, Subresource, SubresourceKind};

pub(crate) fn rows() -> Vec<Resource> {
    const GROUP: &str = "orlop.dev";
    let stream = |name, what, verbs| Subresource::new(name, SubresourceKind::PluginStream(what), verbs);
    vec![
        Resource::new(GROUP, "addresspools", "AddressPool", addresspools::AddressPools)
            .cluster()
            .stored_at("orlop.dev/addresspools")
            .with([Subresource::status()]),
        Resource::new(GROUP, "instances", "Instance", instances::Instances)
            .cluster()
            .stored_at("orlop.dev/instances")
            .with([Subresource::status()]),
        Resource::new(GROUP, "nodegroups", "NodeGroup", instances::NodeGroups)
            .cluster()
            .stored_at("orlop.dev/nodegroups")
            .with([Subresource::status()]),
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
