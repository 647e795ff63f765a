//! The names under which pods request whole GPUs and fractions of one.

use serde_json::Value;
use std::fmt;

/// The resources under which the vendors' device plugins advertise whole GPUs.
pub const RESOURCES: [&str; 4] = ["nvidia.com/gpu", "amd.com/gpu", "gpu.intel.com/i915", "gpu.intel.com/xe"];

/// The label with which a pod requests a fraction of one GPU, such as `0.25`.
pub const FRACTION_LABEL: &str = "orlop.dev/gpu-fraction";
/// The label in which the plugin GpuPacking records the index of the GPU that holds a pod's fraction.
pub const DEVICE_LABEL: &str = "orlop.dev/gpu-device";

/// The value of a [`FRACTION_LABEL`] that is not a fraction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidFraction(String);

impl fmt::Display for InvalidFraction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the label {FRACTION_LABEL} must be a number from 0.001 to 0.999, such as 0.25, not {:?}",
            self.0
        )
    }
}

impl std::error::Error for InvalidFraction {}

/// Returns the thousandths of one GPU that a pod requests with [`FRACTION_LABEL`]. Declare the field `metadata.labels`.
///
/// # Errors
/// If the label is not a decimal number between 0 and 1 with at most three significant places.
pub fn fraction(pod: &Value) -> Result<Option<u16>, InvalidFraction> {
    let Some(text) = pod["metadata"]["labels"][FRACTION_LABEL].as_str() else { return Ok(None) };
    let is_valid =
        |digits: &&str| (1..=3).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_digit());
    let digits = text.strip_prefix("0.").map(|digits| digits.trim_end_matches('0')).filter(is_valid);
    digits
        .and_then(|digits| format!("{digits:0<3}").parse().ok())
        .map(Some)
        .ok_or_else(|| InvalidFraction(text.to_owned()))
}
