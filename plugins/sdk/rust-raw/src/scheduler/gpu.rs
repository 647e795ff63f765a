//! GPUs and other extended resources.
//!
//! Declare the column `extended` and the pod field `computed.requests` in the manifest.
//!
//! ```
//! use orlop_sdk::scheduler::testing::Nodes;
//! use orlop_sdk::scheduler::{Mirror, Node, gpu};
//! use orlop_sdk::serde_json::json;
//!
//! let mut mirror = Mirror::default();
//! mirror.apply(Nodes::new(2).extended("nvidia.com/gpu", &[8, 0], &[2, 0]).delta());
//! let pod = json!({"computed": {"requests": {"nvidia.com/gpu": 4}}});
//!
//! assert_eq!(gpu::requested(&pod), 4);
//! assert_eq!(Node::new(&mirror, 0).gpus().free(), 6);
//! assert_eq!(Node::new(&mirror, 1).gpus().allocatable, 0);
//! assert_eq!(Node::new(&mirror, 0).extended("example.com/fpga").free(), 0);
//! ```

use super::testing::Nodes;
use super::{Mirror, Node, column, dictionary};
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

/// How much of an extended resource a node has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// The units that the node offers.
    pub allocatable: i64,
    /// The units that the pods on the node request.
    pub requested: i64,
}

impl Amount {
    /// Returns the units that no pod requests. It is 0 if devices that are in use have disappeared.
    #[must_use]
    pub fn free(self) -> i64 {
        self.allocatable.saturating_sub(self.requested).max(0)
    }
}

/// Returns the number of GPUs of any vendor that a pod requests.
#[must_use]
pub fn requested(pod: &Value) -> i64 {
    RESOURCES.iter().map(|resource| requested_units(pod, resource)).fold(0, i64::saturating_add)
}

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

/// Returns a pod's request for a resource, in the units of `computed.requests`.
#[must_use]
pub fn requested_units(pod: &Value, resource: &str) -> i64 {
    pod["computed"]["requests"][resource].as_i64().unwrap_or(0)
}

impl Mirror {
    /// Returns the allocatable and the requested column of an extended resource. Both are empty until a node offers the
    /// resource or a pod requests it.
    #[must_use]
    pub fn extended(&self, resource: &str) -> (&[i64], &[i64]) {
        let Some(number) = self.number(dictionary::EXTENDED, resource) else { return (&[], &[]) };
        let allocatable = column::EXTENDED + 2 * number;
        (self.s64(allocatable), self.s64(allocatable + 1))
    }
}

impl Node<'_> {
    /// Returns the node's amount of an extended resource; column `extended`.
    #[must_use]
    pub fn extended(&self, resource: &str) -> Amount {
        let Some(number) = self.mirror().number(dictionary::EXTENDED, resource) else {
            return Amount::default();
        };
        let allocatable = column::EXTENDED + 2 * number;
        Amount { allocatable: self.s64(allocatable), requested: self.s64(allocatable + 1) }
    }

    /// Returns the node's GPUs of any vendor; column `extended`.
    #[must_use]
    pub fn gpus(&self) -> Amount {
        RESOURCES.iter().map(|resource| self.extended(resource)).fold(Amount::default(), |sum, one| Amount {
            allocatable: sum.allocatable.saturating_add(one.allocatable),
            requested: sum.requested.saturating_add(one.requested),
        })
    }
}

impl Nodes {
    /// Adds an extended resource, with one value per row in each column.
    #[must_use]
    pub fn extended(self, resource: &str, allocatable: &[i64], requested: &[i64]) -> Self {
        let (nodes, number) = self.entry(dictionary::EXTENDED, resource);
        let first = column::EXTENDED + 2 * number;
        nodes.s64(first, allocatable).s64(first + 1, requested)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn fractions_are_exact_decimals_below_one() {
        let parse = |text: &str| fraction(&json!({ "metadata": { "labels": { FRACTION_LABEL: text } } }));
        for (text, expected) in [("0.5", 500), ("0.25", 250), ("0.001", 1), ("0.999", 999), ("0.50000", 500)]
        {
            assert_eq!(parse(text), Ok(Some(expected)), "{text}");
        }
        for text in ["", "0", "0.", "0.0", "1", "1.0", "50", "0.0005", "0.1e1", "half", "0.-5"] {
            assert!(parse(text).is_err(), "{text}");
        }
        assert_eq!(fraction(&json!({})), Ok(None));
    }

    #[test]
    fn the_gpus_of_all_vendors_are_added() {
        let nodes =
            Nodes::new(1).extended("example.com/fpga", &[9], &[1]).extended("amd.com/gpu", &[2], &[3]);
        let mut mirror = Mirror::default();
        mirror.apply(nodes.extended("nvidia.com/gpu", &[4], &[1]).delta());
        let node = Node::new(&mirror, 0);
        assert_eq!(
            (node.gpus(), node.extended("amd.com/gpu").free()),
            (Amount { allocatable: 6, requested: 4 }, 0)
        );
        assert_eq!(mirror.extended("example.com/fpga"), (&[9][..], &[1][..]));
    }
}
