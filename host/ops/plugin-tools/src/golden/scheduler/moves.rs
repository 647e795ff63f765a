//! The `moves` of a golden test, which are proposed to the `rebalance` hook.

use super::{SchedulerInput, SchedulerTest, plain};
use crate::golden::InputError;
use crate::golden::format::described;
use orlop_plugin_set::record::{self, Call, Outcome, Proposal, failure_of, perform};
use serde::Deserialize;
use serde_json::{Value, json};

described! {
    plugin_names = "a list of plugin names";
}

/// An item of `moves`.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Move {
    pod: String,
    to: String,
    source_score: i64,
    target_score: i64,
    #[serde(deserialize_with = "plugin_names")]
    rejected_by: Vec<String>,
}

/// Returns the plugin's settings, or a failure if the scheduler would reject them.
pub(super) fn settings(test: &mut SchedulerTest) -> Outcome {
    let settings = test.ask(|plugin| {
        let settings = plugin.rebalance_settings()?;
        settings.range_error().map_or(Ok(settings), |message| Err(plugin.reject_output(message)))
    });
    match settings {
        Ok(settings) => Outcome::Answer(record::rebalance_settings(settings)),
        Err(error) => Outcome::Failure(failure_of(&error)),
    }
}

/// Returns the plugin's decision about each move. The moves are independent of each other.
pub(super) fn propose_all(
    test: &mut SchedulerTest,
    input: &SchedulerInput,
) -> Result<Vec<Value>, InputError> {
    let moves = input.moves.iter().enumerate();
    moves.map(|(i, given)| propose(test, given, &format!("moves[{i}]"))).collect()
}

fn propose(test: &mut SchedulerTest, given: &Move, at: &str) -> Result<Value, InputError> {
    let invalid = |field: &str, expected: &str| InputError::mismatch(format!("{at}.{field}"), expected);

    let name = given.pod.as_str();
    let name = if name.contains('/') { name.to_owned() } else { format!("default/{name}") };
    let pod = test
        .placed(&name)
        .ok_or_else(|| invalid("pod", "the name or namespace/name of a pod in `placed`"))?;
    let source = test.slot(&pod.input.node).ok_or_else(|| invalid("pod", "a pod on one of the `nodes`"))?;
    let target = test.slot(&given.to).filter(|target| *target != source);

    let proposal = Proposal {
        source,
        target: target.ok_or_else(|| invalid("to", "the name of another node in `nodes`"))?,
        source_score: given.source_score,
        target_score: given.target_score,
        rejected_by: given.rejected_by.clone(),
    };

    let fields = test.fields(&pod)?;
    let movable = plain(test.call(&pod, &Call::Movable { pod: fields.clone() }));
    if movable != true {
        return Ok(json!({ "pod": name, "to": given.to, "movable": movable }));
    }

    let call = Call::ApproveMove { pod: fields, proposal };
    let now = test.now;
    let outcome = test.engine.without_pod(&pod.uid, |mut plugins| {
        plugins.ask(&pod.profile, 0, now, |plugin| Ok(perform(plugin, &call)))
    });
    let approval = plain(outcome.unwrap_or_else(|error| Outcome::Failure(failure_of(&error))));
    Ok(json!({ "pod": name, "to": given.to, "movable": movable, "approveMove": approval }))
}
