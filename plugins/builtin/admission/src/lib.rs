//! The built-in admission plugins, one in each module. They are compiled into [one bundle](orlop_bundle).

pub mod default_ingress_class;
pub mod default_storage_class;
pub mod default_toleration_seconds;
pub mod deny_service_external_ips;
pub mod limit_ranger;
pub mod namespace_lifecycle;
pub mod node_declared_feature_validator;
pub mod node_restriction;
pub mod persistent_volume_claim_resize;
pub mod pod_resize_validator;
pub mod pod_security;
pub mod priority;
pub mod runtime_class;
pub mod service_account;
pub mod storage_object_in_use_protection;
pub mod user_identity;

orlop_bundle::export! {
    admission::AdmissionPlugin;
    default_ingress_class: default_ingress_class::DefaultIngressClass,
    default_storage_class: default_storage_class::DefaultStorageClass,
    default_toleration_seconds: default_toleration_seconds::DefaultTolerationSeconds,
    deny_service_external_ips: deny_service_external_ips::DenyServiceExternalIps,
    limit_ranger: limit_ranger::LimitRanger,
    namespace_lifecycle: namespace_lifecycle::NamespaceLifecycle,
    node_declared_feature_validator: node_declared_feature_validator::NodeDeclaredFeatureValidator,
    node_restriction: node_restriction::NodeRestriction,
    persistent_volume_claim_resize: persistent_volume_claim_resize::PersistentVolumeClaimResize,
    pod_resize_validator: pod_resize_validator::PodResizeValidator,
    pod_security: pod_security::PodSecurity,
    priority: priority::Priority,
    runtime_class: runtime_class::RuntimeClass,
    service_account: service_account::ServiceAccount,
    storage_object_in_use_protection: storage_object_in_use_protection::StorageObjectInUseProtection,
    user_identity: user_identity::UserIdentity,
}
