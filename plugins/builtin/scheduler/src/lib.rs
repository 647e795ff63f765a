//! The built-in scheduler plugins, one in each module. They are compiled into [one bundle](orlop_bundle).

pub mod default_binder;
pub mod default_preemption;
pub mod gpu_packing;
pub mod image_locality;
pub mod inter_pod_affinity;
pub mod node_affinity;
pub mod node_declared_features;
pub mod node_disk_pressure;
pub mod node_load;
pub mod node_name;
pub mod node_ports;
pub mod node_resources_balanced_allocation;
pub mod node_resources_fit;
pub mod node_unschedulable;
pub mod node_volume_limits;
pub mod pod_topology_spread;
pub mod priority_sort;
pub mod rebalancer;
pub mod scheduling_gates;
pub mod taint_toleration;
pub mod volume_binding;
pub mod volume_restrictions;
pub mod volume_zone;

orlop_bundle::export! {
    scheduler::BatchPlugin;
    default_binder: default_binder::DefaultBinder,
    default_preemption: default_preemption::DefaultPreemption,
    gpu_packing: gpu_packing::GpuPacking,
    image_locality: image_locality::ImageLocality,
    inter_pod_affinity: inter_pod_affinity::InterPodAffinity,
    node_affinity: node_affinity::NodeAffinity,
    node_declared_features: node_declared_features::NodeDeclaredFeatures,
    node_disk_pressure: node_disk_pressure::NodeDiskPressure,
    node_load: node_load::NodeLoad,
    node_name: orlop_sdk::scheduler::PerNode<node_name::NodeName>,
    node_ports: node_ports::NodePorts,
    node_resources_balanced_allocation: node_resources_balanced_allocation::NodeResourcesBalancedAllocation,
    node_resources_fit: node_resources_fit::NodeResourcesFit,
    node_unschedulable: node_unschedulable::NodeUnschedulable,
    node_volume_limits: node_volume_limits::NodeVolumeLimits,
    pod_topology_spread: pod_topology_spread::PodTopologySpread,
    priority_sort: priority_sort::PrioritySort,
    rebalancer: rebalancer::Rebalancer,
    scheduling_gates: scheduling_gates::SchedulingGates,
    taint_toleration: taint_toleration::TaintToleration,
    volume_binding: volume_binding::VolumeBinding,
    volume_restrictions: volume_restrictions::VolumeRestrictions,
    volume_zone: volume_zone::VolumeZone,
}
