//! What a pod requests.

use orlop_sdk::scheduler::gpu::{self, DEVICE_LABEL, FRACTION_LABEL};
use orlop_sdk::serde_json::Value;

/// One GPU, in the unit of fractions.
pub(crate) const WHOLE: u16 = 1000;

/// The resources that matter for packing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Request {
    /// Whole GPUs.
    pub(crate) gpus: u16,
    /// Thousandths of one GPU, below [`WHOLE`]. It is 0 if `gpus` is not.
    pub(crate) fraction: u16,
    /// Milli-CPU.
    pub(crate) cpu: i64,
    /// Bytes.
    pub(crate) memory: i64,
}

impl Request {
    /// Reads the resource requests of a pod, without its fraction.
    pub(crate) fn of_resources(pod: &Value) -> Self {
        Self {
            gpus: u16::try_from(gpu::requested(pod)).unwrap_or(u16::MAX),
            fraction: 0,
            cpu: gpu::requested_units(pod, "cpu"),
            memory: gpu::requested_units(pod, "memory"),
        }
    }

    /// Reads a pod. The error is a message for its owner.
    pub(crate) fn of(pod: &Value) -> Result<Self, String> {
        let request = Self::of_resources(pod);
        let Some(fraction) = gpu::fraction(pod).map_err(|error| error.to_string())? else {
            return Ok(request);
        };
        if request.gpus > 0 {
            return Err(format!("a pod with the label {FRACTION_LABEL} cannot also request whole GPUs"));
        }
        Ok(Self { fraction, ..request })
    }

    /// Returns the GPU capacity that it takes, in thousandths.
    pub(crate) fn milli_gpu(&self) -> u32 {
        u32::from(self.gpus) * u32::from(WHOLE) + u32::from(self.fraction)
    }
}

/// Returns the device in a pod's label.
pub(crate) fn device(pod: &Value) -> Option<u16> {
    pod["metadata"]["labels"][DEVICE_LABEL].as_str()?.parse().ok()
}
