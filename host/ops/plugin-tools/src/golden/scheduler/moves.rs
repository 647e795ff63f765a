//! The `moves` of a golden test, which are proposed to the `rebalance` hook.

use super::{SimulatedCluster, full_name, plain};
use crate::golden::{InputError, check_names, list};
use orlop_apimachinery::json::pointer::text;
use orlop_plugin_set::record::{self, Call, Outcome, Proposal};
use serde_json::{Value, json};
use std::time::Instant;

impl SimulatedCluster {
    /// Returns the plugin's settings, or a failure if the scheduler would reject them.
    pub(super) fn rebalance_settings(&mut self) -> Outcome {
        let settings = self.profile.ask(0, &self.table, false, Instant::now(), |plugin| {
            let settings = plugin.rebalance_settings()?;
            settings.range_error().map_or(Ok(settings), |message| Err(plugin.reject_output(message)))
        });
        match settings {
            Ok(settings) => Outcome::Answer(record::rebalance_settings(settings)),
            Err(error) => Outcome::Failure(record::failure_of(&error)),
        }
    }

    /// Returns the plugin's decision about each move. The moves are independent of each other.
    pub(super) fn moves(&mut self, input: &Value) -> Result<Vec<Value>, InputError> {
        let moves = list(input, "moves")?;
        let placed = list(input, "placed")?;
        moves
            .iter()
            .enumerate()
            .map(|(i, given)| self.propose(given, &format!("moves[{i}]"), placed))
            .collect()
    }

    fn propose(&mut self, given: &Value, at: &str, placed: &[Value]) -> Result<Value, InputError> {
        check_names(given, at, &["pod", "to", "sourceScore", "targetScore", "rejectedBy"])?;
        let invalid = |field: &str, expected| InputError::mismatch(format!("{at}.{field}"), expected);
        let name = text(given, "/pod");
        let name = if name.contains('/') { name.to_owned() } else { format!("default/{name}") };
        let pod = placed.iter().find(|pod| full_name(pod) == name);
        let mut facts =
            self.facts(pod.ok_or_else(|| invalid("pod", "the name or namespace/name of a pod in `placed`"))?);
        let slot = |node: &str| self.table.slot(node).filter(|slot| self.table.is_live(*slot));
        let source = slot(&facts.node).ok_or_else(|| invalid("pod", "a pod on one of the `nodes`"))?;
        let target = slot(text(given, "/to")).filter(|target| *target != source);
        let score = |field: &str| match &given[field] {
            Value::Null => Ok(0),
            score => score.as_i64().ok_or_else(|| invalid(field, "an integer")),
        };
        let rejected_by: Result<Option<Vec<String>>, _> = serde_json::from_value(given["rejectedBy"].clone());
        let proposal = Proposal {
            source,
            target: target.ok_or_else(|| invalid("to", "the name of another node in `nodes`"))?,
            source_score: score("sourceScore")?,
            target_score: score("targetScore")?,
            rejected_by: rejected_by
                .map_err(|_| invalid("rejectedBy", "a list of plugin names"))?
                .unwrap_or_default(),
        };

        // As in a cluster, the plugin sees the pod without its node, and its node without the pod.
        let footprint = facts.footprint(&mut self.table);
        if let Some(spec) = facts.value.get_mut("spec").and_then(Value::as_object_mut) {
            spec.remove("nodeName");
        }
        let pod = self.fields(&facts);
        let movable = plain(self.call(&Call::Movable { pod: pod.clone() }));
        let mut out = json!({ "pod": name, "to": given["to"], "movable": movable });
        if movable == true {
            self.table.remove_pod(source, &footprint);
            self.table.add_unmeasured(source, &footprint, -1);
            out["approveMove"] = plain(self.call(&Call::ApproveMove { pod, proposal }));
            self.table.add_pod_at(source, &footprint);
            self.table.add_unmeasured(source, &footprint, 1);
        }
        Ok(out)
    }
}
