//! NVIDIA's convention of selecting GPUs with an environment variable.
//!
//! Only NVIDIA's runtime reads the variable. Without that runtime, the drivers convert it to CDI devices.

/// The variable: comma-separated UUIDs or indexes, or `all`.
pub const VISIBLE_DEVICES: &str = "NVIDIA_VISIBLE_DEVICES";
/// The value with which NVIDIA's runtime leaves a container unchanged.
pub const VOID: &str = "void";
/// The conventional name of the runtime handler.
pub const HANDLER: &str = "nvidia";
/// The kind that `nvidia-ctk cdi generate` writes.
pub(crate) const CDI_KIND: &str = "nvidia.com/gpu";

/// Whether a container may have the GPUs that [`VISIBLE_DEVICES`] names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum GpuAccess {
    /// It may not. CUDA images set the variable to `all`.
    #[default]
    Denied,
    /// A device plugin set the variable, so the container must not start without them.
    Allocated,
    /// The container manages the host's devices, and gets them if the host has any.
    Management,
}

/// Converts a value of [`VISIBLE_DEVICES`] to CDI device names.
pub fn cdi_names(value: &str) -> Vec<String> {
    let ids = value.split(',').map(str::trim).filter(|id| !matches!(*id, "" | "none" | VOID));
    ids.map(|id| if id.contains('=') { id.to_owned() } else { format!("{CDI_KIND}={id}") }).collect()
}
