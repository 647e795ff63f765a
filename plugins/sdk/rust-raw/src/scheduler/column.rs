//! Column numbers, as defined in `wit/scheduler/scheduler.wit`.

/// Allocatable CPU, in millicores.
pub const ALLOCATABLE_CPU: u32 = 1;
/// Allocatable memory, in bytes.
pub const ALLOCATABLE_MEMORY: u32 = 2;
/// Allocatable ephemeral storage, in bytes.
pub const ALLOCATABLE_EPHEMERAL: u32 = 3;
/// The maximum number of pods.
pub const ALLOCATABLE_PODS: u32 = 4;
/// Requested CPU, in millicores.
pub const REQUESTED_CPU: u32 = 5;
/// Requested memory, in bytes.
pub const REQUESTED_MEMORY: u32 = 6;
/// Requested ephemeral storage, in bytes.
pub const REQUESTED_EPHEMERAL: u32 = 7;
/// The number of pods on the node.
pub const REQUESTED_PODS: u32 = 8;
/// Requested CPU in millicores, counting 100 for each container without a request.
pub const NONZERO_CPU: u32 = 9;
/// Requested memory in bytes, counting 200 MiB for each container without a request.
pub const NONZERO_MEMORY: u32 = 10;
/// The measured CPU usage of the whole node in millicores, or 0 unless [`USAGE_KNOWN`].
pub const USAGE_CPU: u32 = 11;
/// The measured working set of the whole node in bytes, or 0 unless [`USAGE_KNOWN`].
pub const USAGE_MEMORY: u32 = 12;
/// As [`NONZERO_CPU`], for the pods that are too new to be part of the measurement.
pub const UNMEASURED_CPU: u32 = 13;
/// As [`NONZERO_MEMORY`], for the pods that are too new to be part of the measurement.
pub const UNMEASURED_MEMORY: u32 = 14;
/// The number of pods that are too new to be part of the measurement.
pub const UNMEASURED_PODS: u32 = 15;
/// Entry of [`super::dictionary::NAMES`].
pub const NAME: u32 = 32;
/// 1 if the node is unschedulable.
pub const UNSCHEDULABLE: u32 = 33;
/// Entry of [`super::dictionary::TAINT_SETS`].
pub const TAINTS: u32 = 34;
/// Entry of [`super::dictionary::ZONES`].
pub const ZONE: u32 = 35;
/// 1 if the node has a recent measurement.
pub const USAGE_KNOWN: u32 = 36;
/// Entries of [`super::dictionary::LABELS`].
pub const LABELS: u32 = 64;
/// Entries of [`super::dictionary::IMAGES`].
pub const IMAGES: u32 = 65;
/// Image sizes in bytes, in the order of [`IMAGES`].
pub const IMAGE_SIZES: u32 = 66;
/// Host ports in use, each packed as IP, protocol and port.
pub const HOST_PORTS: u32 = 67;
/// Entries of [`super::dictionary::PODS`], one for each placed pod.
pub const PODS: u32 = 68;
/// Entries of [`super::dictionary::FEATURES`].
pub const FEATURES: u32 = 69;
/// Allocatable units of extended resource 0. The next column holds its requested units, followed by the pair for the
/// next resource.
pub const EXTENDED: u32 = 256;
