//! The `usage` of a golden test: the measurements of its nodes.

use super::SimulatedCluster;
use crate::golden::{InputError, check_names};
use orlop_scheduler::columns::ColumnSet;
use orlop_scheduler::table::NodeUsage;
use serde_json::Value;

impl SimulatedCluster {
    /// Loads the measurements. Nodes without one are unknown.
    pub(super) fn measure(&mut self, input: &Value) -> Result<(), InputError> {
        let usage = match &input["usage"] {
            Value::Null => return Ok(()),
            Value::Object(usage) => usage,
            _ => return Err(InputError::mismatch("usage", "a map from node names to their cpu and memory")),
        };
        if !self.descriptor().is_some_and(|plugin| plugin.columns.intersects(ColumnSet::USAGE)) {
            return Err(InputError::mismatch(
                "usage",
                "omitted, because the manifest declares no usage column",
            ));
        }
        for (node, measured) in usage {
            let at = format!("usage.{node}");
            check_names(measured, &at, &["cpu", "memory"])?;
            let slot = self
                .table
                .slot(node)
                .ok_or_else(|| InputError::mismatch(&at, "named after a node in `nodes`"))?;
            let measured = NodeUsage::from_value(measured).ok_or_else(|| {
                InputError::mismatch(&at, "two quantities, such as {cpu: 500m, memory: 1Gi}")
            })?;
            self.table.set_usage(slot, Some(measured));
        }
        Ok(())
    }
}
