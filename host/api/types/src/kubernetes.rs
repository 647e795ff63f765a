//! Makes the types of `k8s-openapi` decodable, and gives access to their optional `spec` and `status`.

use crate::resources::*;
use crate::{
    admissionregistration, apiregistration, apps, authentication, authorization, batch, certificates,
    coordination, core, discovery, kind, networking, node, policy, rbac, resource, scheduling, storage,
};
use std::sync::LazyLock;

/// An object whose `spec` is optional. In Go, it is a struct that is always there.
pub trait HasSpec {
    /// The type of `spec`.
    type Spec;

    /// Returns the spec, or an empty one.
    fn spec(&self) -> &Self::Spec;
}

/// An object whose `status` is optional. In Go, it is a struct that is always there.
pub trait HasStatus {
    /// The type of `status`.
    type Status;

    /// Returns the status, or an empty one.
    fn status(&self) -> &Self::Status;
}

macro_rules! kinds {
    ($($type:ty: $resource:path,)+) => {
        $(kind!($type, $resource, metadata);)+

        /// The resource of each kind, and the group, version and plural that its type has.
        #[cfg(test)]
        pub(crate) static NAMES: &[(&orlop_apimachinery::Gvr, [&str; 3])] = &[$((&$resource, [
            <$type as k8s_openapi::Resource>::GROUP,
            <$type as k8s_openapi::Resource>::VERSION,
            <$type as k8s_openapi::Resource>::URL_PATH_SEGMENT,
        ]),)+];
    };
}

macro_rules! optional_fields {
    ($trait:ident::$associated:ident, $field:ident: $($type:ty => $value:ty,)+) => {$(
        impl $trait for $type {
            type $associated = $value;

            fn $field(&self) -> &$value {
                static EMPTY: LazyLock<Box<$value>> = LazyLock::new(Box::default);
                self.$field.as_ref().unwrap_or_else(|| &EMPTY)
            }
        }
    )+};
}

// Each kind makes the build longer, so the large kinds that no client reads are left out.
kinds! {
    admissionregistration::v1::ValidatingAdmissionPolicyBinding: VALIDATING_ADMISSION_POLICY_BINDINGS,
    apiregistration::v1::APIService: API_SERVICES,
    apps::v1::DaemonSet: DAEMON_SETS,
    apps::v1::Deployment: DEPLOYMENTS,
    apps::v1::ReplicaSet: REPLICA_SETS,
    apps::v1::StatefulSet: STATEFUL_SETS,
    authentication::v1::SelfSubjectReview: SELF_SUBJECT_REVIEWS,
    authentication::v1::TokenReview: TOKEN_REVIEWS,
    authorization::v1::SelfSubjectAccessReview: SELF_SUBJECT_ACCESS_REVIEWS,
    authorization::v1::SubjectAccessReview: SUBJECT_ACCESS_REVIEWS,
    batch::v1::CronJob: CRON_JOBS,
    batch::v1::Job: JOBS,
    certificates::v1::CertificateSigningRequest: CERTIFICATE_SIGNING_REQUESTS,
    coordination::v1::Lease: LEASES,
    core::v1::ConfigMap: CONFIG_MAPS,
    core::v1::Endpoints: ENDPOINTS,
    core::v1::Event: EVENTS,
    core::v1::LimitRange: LIMIT_RANGES,
    core::v1::Namespace: NAMESPACES,
    core::v1::Node: NODES,
    core::v1::PersistentVolumeClaim: PERSISTENT_VOLUME_CLAIMS,
    core::v1::PersistentVolume: PERSISTENT_VOLUMES,
    core::v1::Pod: PODS,
    core::v1::ReplicationController: REPLICATION_CONTROLLERS,
    core::v1::ResourceQuota: RESOURCE_QUOTAS,
    core::v1::Secret: SECRETS,
    core::v1::ServiceAccount: SERVICE_ACCOUNTS,
    core::v1::Service: SERVICES,
    discovery::v1::EndpointSlice: ENDPOINT_SLICES,
    networking::v1::IngressClass: INGRESS_CLASSES,
    networking::v1::Ingress: INGRESSES,
    networking::v1::NetworkPolicy: NETWORK_POLICIES,
    networking::v1::ServiceCIDR: SERVICE_CIDRS,
    node::v1::RuntimeClass: RUNTIME_CLASSES,
    policy::v1::PodDisruptionBudget: POD_DISRUPTION_BUDGETS,
    rbac::v1::ClusterRoleBinding: CLUSTER_ROLE_BINDINGS,
    rbac::v1::ClusterRole: CLUSTER_ROLES,
    rbac::v1::RoleBinding: ROLE_BINDINGS,
    rbac::v1::Role: ROLES,
    resource::v1::DeviceClass: DEVICE_CLASSES,
    scheduling::v1::PriorityClass: PRIORITY_CLASSES,
    storage::v1::CSIDriver: CSI_DRIVERS,
    storage::v1::CSINode: CSI_NODES,
    storage::v1::StorageClass: STORAGE_CLASSES,
    storage::v1::VolumeAttachment: VOLUME_ATTACHMENTS,
}

optional_fields! {
    HasSpec::Spec, spec:
    apiregistration::v1::APIService => apiregistration::v1::APIServiceSpec,
    apps::v1::DaemonSet => apps::v1::DaemonSetSpec,
    apps::v1::Deployment => apps::v1::DeploymentSpec,
    apps::v1::ReplicaSet => apps::v1::ReplicaSetSpec,
    apps::v1::StatefulSet => apps::v1::StatefulSetSpec,
    batch::v1::Job => batch::v1::JobSpec,
    coordination::v1::Lease => coordination::v1::LeaseSpec,
    core::v1::LimitRange => core::v1::LimitRangeSpec,
    core::v1::Namespace => core::v1::NamespaceSpec,
    core::v1::Node => core::v1::NodeSpec,
    core::v1::PersistentVolumeClaim => core::v1::PersistentVolumeClaimSpec,
    core::v1::PersistentVolume => core::v1::PersistentVolumeSpec,
    core::v1::Pod => core::v1::PodSpec,
    core::v1::ReplicationController => core::v1::ReplicationControllerSpec,
    core::v1::ResourceQuota => core::v1::ResourceQuotaSpec,
    core::v1::Service => core::v1::ServiceSpec,
    networking::v1::IngressClass => networking::v1::IngressClassSpec,
    networking::v1::Ingress => networking::v1::IngressSpec,
    networking::v1::NetworkPolicy => networking::v1::NetworkPolicySpec,
    networking::v1::ServiceCIDR => networking::v1::ServiceCIDRSpec,
    policy::v1::PodDisruptionBudget => policy::v1::PodDisruptionBudgetSpec,
    core::v1::PodTemplateSpec => core::v1::PodSpec,
}

optional_fields! {
    HasStatus::Status, status:
    apiregistration::v1::APIService => apiregistration::v1::APIServiceStatus,
    apps::v1::DaemonSet => apps::v1::DaemonSetStatus,
    apps::v1::Deployment => apps::v1::DeploymentStatus,
    apps::v1::ReplicaSet => apps::v1::ReplicaSetStatus,
    apps::v1::StatefulSet => apps::v1::StatefulSetStatus,
    authentication::v1::SelfSubjectReview => authentication::v1::SelfSubjectReviewStatus,
    authentication::v1::TokenReview => authentication::v1::TokenReviewStatus,
    authorization::v1::SelfSubjectAccessReview => authorization::v1::SubjectAccessReviewStatus,
    authorization::v1::SubjectAccessReview => authorization::v1::SubjectAccessReviewStatus,
    batch::v1::CronJob => batch::v1::CronJobStatus,
    batch::v1::Job => batch::v1::JobStatus,
    certificates::v1::CertificateSigningRequest => certificates::v1::CertificateSigningRequestStatus,
    core::v1::Namespace => core::v1::NamespaceStatus,
    core::v1::Node => core::v1::NodeStatus,
    core::v1::PersistentVolumeClaim => core::v1::PersistentVolumeClaimStatus,
    core::v1::PersistentVolume => core::v1::PersistentVolumeStatus,
    core::v1::Pod => core::v1::PodStatus,
    core::v1::ReplicationController => core::v1::ReplicationControllerStatus,
    core::v1::ResourceQuota => core::v1::ResourceQuotaStatus,
    core::v1::Service => core::v1::ServiceStatus,
    networking::v1::Ingress => networking::v1::IngressStatus,
    policy::v1::PodDisruptionBudget => policy::v1::PodDisruptionBudgetStatus,
    storage::v1::VolumeAttachment => storage::v1::VolumeAttachmentStatus,
}
