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

pub use orlop_apimachinery::protocol::gpu::{
    DEVICE_LABEL, FRACTION_LABEL, InvalidFraction, RESOURCES, fraction,
};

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
