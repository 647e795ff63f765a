//! The core group, `v1`.

mod componentstatuses;
pub(crate) mod configmaps;
pub(crate) mod endpoints;
pub(crate) mod events;
mod limitranges;
mod namespaces;
mod nodes;
pub(crate) mod persistentvolumeclaims;
pub(crate) mod persistentvolumes;
pub(crate) mod pod_spec;
mod pods;
pub(crate) mod podtemplates;
pub(crate) mod replicationcontrollers;
pub mod resourcequotas;
mod secrets;
mod serviceaccounts;
mod services;

use crate::row::{
    Allocation, Backing, CREATE, GET, GET_LIST, NO_COLLECTION, NodeStream, Resource, Subresource,
    SubresourceKind,
};
use crate::strategy::{Generic, Strategy};

fn row(resource: &'static str, kind: &'static str, strategy: impl Strategy) -> Resource {
    Resource::new("", resource, kind, strategy)
}

pub(crate) fn rows() -> Vec<Resource> {
    let status = Subresource::status;
    vec![
        Resource { verbs: CREATE, backing: Backing::PodBinding, ..row("bindings", "Binding", Generic) },
        Resource {
            verbs: GET_LIST,
            backing: Backing::Components,
            ..row("componentstatuses", "ComponentStatus", componentstatuses::ComponentStatuses)
                .cluster()
                .short(&["cs"])
        },
        row("configmaps", "ConfigMap", configmaps::ConfigMaps).short(&["cm"]),
        row("endpoints", "Endpoints", endpoints::Endpoints).short(&["ep"]).stored_at("services/endpoints"),
        row("events", "Event", events::Events).short(&["ev"]),
        row("limitranges", "LimitRange", limitranges::LimitRanges).short(&["limits"]),
        Resource {
            verbs: NO_COLLECTION,
            ..row("namespaces", "Namespace", namespaces::Namespaces)
                .cluster()
                .short(&["ns"])
                .with([Subresource::new("finalize", SubresourceKind::Finalize, &["update"]), status()])
        },
        row("nodes", "Node", nodes::Nodes)
            .cluster()
            .short(&["no"])
            .stored_at("minions")
            .with([Subresource::proxy("NodeProxyOptions"), status()]),
        row("persistentvolumeclaims", "PersistentVolumeClaim", persistentvolumeclaims::Claims)
            .short(&["pvc"])
            .with([status()]),
        row("persistentvolumes", "PersistentVolume", persistentvolumes::Volumes)
            .cluster()
            .short(&["pv"])
            .with([status()]),
        row("pods", "Pod", pods::Pods).short(&["po"]).in_all().with([
            Subresource::stream("attach", NodeStream::Attach, "PodAttachOptions"),
            Subresource::new("binding", SubresourceKind::Binding, CREATE).of("", "v1", "Binding"),
            Subresource::part("ephemeralcontainers", &pods::EphemeralContainers),
            Subresource::new("eviction", SubresourceKind::Eviction, CREATE).of("policy", "v1", "Eviction"),
            Subresource::stream("exec", NodeStream::Exec, "PodExecOptions"),
            Subresource::new("log", SubresourceKind::NodeStream(NodeStream::Log), GET),
            Subresource::stream("portforward", NodeStream::PortForward, "PodPortForwardOptions"),
            Subresource::proxy("PodProxyOptions"),
            Subresource::part("resize", &pods::Resize),
            status(),
        ]),
        row("podtemplates", "PodTemplate", podtemplates::PodTemplates),
        row(
            "replicationcontrollers",
            "ReplicationController",
            replicationcontrollers::ReplicationControllers,
        )
        .short(&["rc"])
        .in_all()
        .stored_at("controllers")
        .with([Subresource::scale(true), status()]),
        row("resourcequotas", "ResourceQuota", resourcequotas::ResourceQuotas)
            .short(&["quota"])
            .with([status()]),
        row("secrets", "Secret", secrets::Secrets),
        row("serviceaccounts", "ServiceAccount", serviceaccounts::ServiceAccounts).short(&["sa"]).with([
            Subresource::new("token", SubresourceKind::Token, CREATE).of(
                "authentication.k8s.io",
                "v1",
                "TokenRequest",
            ),
        ]),
        Resource {
            allocation: Allocation::Service,
            ..row("services", "Service", services::Services)
                .short(&["svc"])
                .in_all()
                .stored_at("services/specs")
                .with([Subresource::proxy("ServiceProxyOptions"), status()])
        },
    ]
}
