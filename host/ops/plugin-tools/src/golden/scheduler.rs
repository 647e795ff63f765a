//! Golden tests of scheduler plugins: the scheduler's own engine, with the plugin alone in its profile.
//!
//! `input` reads the objects, `cluster` passes them to the engine and carries out its actions, and `calls` keeps what
//! the plugin has answered. This file turns that into the output.

mod calls;
mod cluster;
mod input;
mod moves;
#[cfg(test)]
mod tests;

pub(crate) use cluster::{SchedulerTest, open_profiles};
pub(crate) use input::SchedulerInput;

use super::{InputError, failure};
use crate::workbench::{CallMode, Workbench};
use cluster::TestPod;
use orlop_plugin::Compiled;
use orlop_plugin_set::record::{Call, Outcome};
use orlop_scheduler::engine::Evaluation;
use orlop_scheduler::framework::Hooks;
use serde_json::{Map, Value, json};

pub(super) fn run(
    input: &SchedulerInput,
    config: &Value,
    workbench: &Workbench,
    plugin: &Compiled,
) -> Result<Value, InputError> {
    let open = || open_profiles(input, || workbench.open_scheduler(plugin, config, CallMode::Cached));
    let mut test = match open() {
        Ok(profiles) => SchedulerTest::new(profiles, plugin.manifest(), input)?,
        Err(error) => return Ok(failure(&error)),
    };

    let mut pods = Vec::new();
    for pod in test.pods() {
        pods.push(schedule(&mut test, &pod, input)?);
    }

    if !test.has(Hooks::REBALANCE) {
        if !input.moves.is_empty() {
            return Err(InputError::mismatch(
                "moves",
                "omitted, because the manifest lacks the hook `rebalance`",
            ));
        }
        return Ok(json!({ "pods": pods }));
    }

    // Moves start from the cluster of the input, without the pods that were placed above.
    let mut test = match open() {
        Ok(profiles) => SchedulerTest::new(profiles, plugin.manifest(), input)?,
        Err(error) => return Ok(failure(&error)),
    };
    let settings = match moves::settings(&mut test) {
        Outcome::Answer(settings) => settings,
        Outcome::Failure(error) => return Ok(failure(&error)),
    };
    pods.extend(moves::propose_all(&mut test, input)?);
    Ok(json!({ "pods": pods, "rebalanceSettings": settings }))
}

/// Gives a pod its turn, and returns all of the plugin's decisions about it.
fn schedule(test: &mut SchedulerTest, pod: &TestPod, input: &SchedulerInput) -> Result<Value, InputError> {
    let mut out = Map::new();
    out.insert("pod".to_owned(), pod.full_name().into());

    test.enqueue(pod);
    let fields = test.fields(pod)?;
    out.extend(test.calls.lock().queueing(&fields));

    match test.evaluate(pod)? {
        Err(message) => _ = out.insert("failure".to_owned(), message.into()),
        Ok(evaluated) => {
            out.extend(evaluated.failures);
            if !evaluated.skips.is_empty() {
                out.insert("skips".to_owned(), json!(evaluated.skips));
            }

            if !evaluated.prepared.rejected.is_null() {
                out.insert("rejected".to_owned(), evaluated.prepared.rejected);
            } else if test.has(Hooks::FILTER) || test.has(Hooks::SCORE) {
                describe_nodes(test, pod, &evaluated.nodes, &mut out);
            }

            let devices = &input.devices;
            if let Some(slot) = evaluated.nodes.best {
                if test.has(Hooks::SCORE_DEVICES) && !devices.is_empty() {
                    let call = Call::ScoreDevices { pod: fields, slot, offer: json!(devices).to_string() };
                    out.insert("deviceScores".to_owned(), plain(test.call(pod, &call)));
                }
                if test.places_pods {
                    out.extend(test.place(pod).map(|placing| ("placing".to_owned(), placing)));
                }
            }
        }
    }

    test.end_turn(pod);
    Ok(Value::Object(out))
}

fn describe_nodes(test: &mut SchedulerTest, pod: &TestPod, nodes: &Evaluation, out: &mut Map<String, Value>) {
    let score = |total: i64| if test.has(Hooks::SCORE) { json!(total) } else { json!(true) };
    let fits = nodes.scores.iter().map(|(slot, total)| (test.node_name(*slot), score(*total)));
    out.insert("fits".to_owned(), fits.collect());
    if nodes.rejected.is_empty() {
        return;
    }

    let explained = test.call(pod, &Call::Explain { class: nodes.class, rows: nodes.rejected.clone() });
    let reasons = |row: usize| match &explained {
        Outcome::Answer(reasons) => reasons[row].clone(),
        Outcome::Failure(error) => failure(error),
    };
    let rejected = nodes.rejected.iter().enumerate().map(|(row, slot)| (test.node_name(*slot), reasons(row)));
    out.insert("rejected".to_owned(), rejected.collect());
}

fn plain(outcome: Outcome) -> Value {
    match outcome {
        Outcome::Answer(answer) => answer,
        Outcome::Failure(error) => failure(&error),
    }
}
