//! The built-in controllers that return plans, one in each module. They are compiled into [one bundle](orlop_bundle).

pub mod certificatesigningrequest_approving;
pub mod cluster_autoscaler;
pub mod clusterrole_aggregation;
pub mod cronjob;
pub mod daemonset;
pub mod deployment;
pub mod device_taint_eviction;
pub mod disruption;
pub mod endpoints;
pub mod endpointslice;
pub mod endpointslice_mirroring;
pub mod ephemeral_volume;
pub mod garbage_collector;
pub mod horizontal_pod_autoscaler;
pub mod job;
pub mod legacy_serviceaccount_token_cleaner;
pub mod load_balancer;
pub mod local_path_provisioner;
pub mod namespace;
pub mod network_policy;
pub mod node_ipam;
pub mod node_lifecycle;
pub mod persistentvolume_attach_detach;
pub mod persistentvolume_binder;
pub mod persistentvolume_expander;
pub mod persistentvolume_protection;
pub mod persistentvolumeclaim_protection;
pub mod pod_garbage_collector;
pub mod queue_file_systems;
pub mod replicaset;
pub mod replicationcontroller;
pub mod resourceclaim;
pub mod resourcequota;
pub mod root_ca_certificate_publisher;
pub mod service_cidr;
pub mod serviceaccount_token;
pub mod statefulset;
pub mod taint_eviction;
pub mod token_cleaner;
pub mod ttl;
pub mod ttl_after_finished;
pub mod volumeattributesclass_protection;

orlop_bundle::export! {
    controller::Controller;
    certificatesigningrequest_approving: certificatesigningrequest_approving::Approver,
    cluster_autoscaler: cluster_autoscaler::Autoscaler,
    clusterrole_aggregation: clusterrole_aggregation::ClusterRoleAggregation,
    cronjob: cronjob::CronJob,
    daemonset: daemonset::DaemonSet,
    deployment: deployment::Deployment,
    device_taint_eviction: device_taint_eviction::DeviceTaintEviction,
    disruption: disruption::Disruption,
    endpoints: endpoints::Endpoints,
    endpointslice: endpointslice::EndpointSlice,
    endpointslice_mirroring: endpointslice_mirroring::EndpointSliceMirroring,
    ephemeral_volume: ephemeral_volume::EphemeralVolume,
    garbage_collector: garbage_collector::GarbageCollector,
    horizontal_pod_autoscaler: horizontal_pod_autoscaler::HorizontalPodAutoscaler,
    job: job::Job,
    legacy_serviceaccount_token_cleaner: legacy_serviceaccount_token_cleaner::LegacyTokenCleaner,
    load_balancer: load_balancer::LoadBalancer,
    local_path_provisioner: local_path_provisioner::LocalPathProvisioner,
    namespace: namespace::Namespace,
    network_policy: network_policy::NetworkPolicy,
    node_ipam: node_ipam::NodeIpam,
    node_lifecycle: node_lifecycle::NodeLifecycle,
    persistentvolume_attach_detach: persistentvolume_attach_detach::AttachDetach,
    persistentvolume_binder: persistentvolume_binder::PersistentVolumeBinder,
    persistentvolume_expander: persistentvolume_expander::PersistentVolumeExpander,
    persistentvolume_protection: persistentvolume_protection::PersistentVolumeProtection,
    persistentvolumeclaim_protection: persistentvolumeclaim_protection::PersistentVolumeClaimProtection,
    pod_garbage_collector: pod_garbage_collector::PodGarbageCollector,
    queue_file_systems: queue_file_systems::QueueFileSystems,
    replicaset: replicaset::ReplicaSet,
    replicationcontroller: replicationcontroller::ReplicationController,
    resourceclaim: resourceclaim::ResourceClaim,
    resourcequota: resourcequota::ResourceQuotas,
    root_ca_certificate_publisher: root_ca_certificate_publisher::RootCaPublisher,
    service_cidr: service_cidr::ServiceCidr,
    serviceaccount_token: serviceaccount_token::ServiceAccountToken,
    statefulset: statefulset::StatefulSet,
    taint_eviction: taint_eviction::TaintEviction,
    token_cleaner: token_cleaner::TokenCleaner,
    ttl: ttl::Ttl,
    ttl_after_finished: ttl_after_finished::TtlAfterFinished,
    volumeattributesclass_protection: volumeattributesclass_protection::VolumeAttributesClassProtection,
}
