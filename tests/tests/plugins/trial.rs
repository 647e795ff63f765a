//! The rollout of a new scheduler plugin from shadow mode to disabled, and latency budgets.

use super::fixture::{Guard, PASS, REJECT, SLOW, TRAP};
use super::scheduling::Fleet;
use super::{huge, profile, unschedulable, until_logged, write_profile};
use anyhow::{Context, Result, ensure};
use orlop_tests::eventually;
use serde_json::{Value, json};
use std::fs;

/// Sets the object's source and rollout, and enables it.
fn try_out(fleet: &Fleet, guard: &Guard, rollout: &Value) -> Result<()> {
    let file = fleet.cluster.dir().join(format!("guard-{}.wasm", guard.version));
    fs::write(&file, guard.build()?)?;
    let source = json!({ "inline": null, "file": file });
    let limits = json!({ "deadlineMilliseconds": 10_000 });
    let spec =
        json!({ "enabled": null, "source": source, "digest": null, "limits": limits, "rollout": rollout });
    until_opened(fleet, "Guard", || fleet.patch("guard", &spec))
}

/// Runs an action that makes the scheduler reload a plugin, and waits until it has.
fn until_opened(fleet: &Fleet, plugin: &str, act: impl FnOnce() -> Result<()>) -> Result<()> {
    until_logged(&fleet.cluster, &format!("opened=\"{plugin}\""), act)
}

/// The same, for an `orlop plugin` command.
fn until_switched(fleet: &Fleet, plugin: &str, args: &[&str]) -> Result<()> {
    until_opened(fleet, plugin, || {
        let said = fleet.plugin(args)?;
        ensure!(said.contains("is active"), "{said}");
        Ok(())
    })
}

/// Creates a pod, and checks that the plugin rejects all nodes for it.
fn kept_out(fleet: &Fleet, name: &str) -> Result<()> {
    fleet.runtime.block_on(fleet.create(name, name))?;
    unschedulable(&fleet.cluster, name).with_context(|| fleet.cluster.log_tail())
}

#[test]
fn a_new_plugin_starts_in_shadow_and_is_promoted_and_disabled() -> Result<()> {
    let mut fleet = Fleet::start(2)?;
    let strict = Guard { filter: REJECT, ..Guard::default() };
    let file = fleet.cluster.dir().join("strict.wasm");
    fs::write(&file, strict.build()?)?;
    let said = fleet.plugin(&["apply", "--shadow", &file.to_string_lossy()])?;
    ensure!(said.contains("is in stage Shadow"), "{said}");
    let enabled = profile("{multiPoint: {enabled: [{name: Guard}]}}")?;
    until_logged(&fleet.cluster, "Guard\"", || write_profile(&fleet.cluster, &enabled))?;

    // It rejects every node, but in shadow mode that has no effect.
    fleet.place("shadow", 5)?;
    eventually("its differences", || {
        let inputs = fleet.status("shadow.differencesAt.filter.inputs")?.parse::<u32>().unwrap_or(0);
        let nodes = fleet.status("shadow.differencesAt.filter.nodes")?.parse::<u32>().unwrap_or(0);
        let choices = fleet.status("shadow.differencesAt.choice.inputs")?.parse::<u32>().unwrap_or(0);
        Ok((inputs >= 5 && nodes >= 15 && choices >= 1).then_some(()))
    })
    .with_context(|| fleet.cluster.log_tail())?;
    ensure!(fleet.status("shadow.comparedWith")? == "nothing");
    ensure!(fleet.status("activeRevision")?.is_empty() && fleet.status("candidateRevision")? == "1");
    fleet.until_rejection_is_described()?;

    // Promote, disable and enable it. Its first revision has no predecessor.
    until_switched(&fleet, "Guard", &["promote", "guard"])?;
    kept_out(&fleet, "held")?;
    let said = fleet.plugin(&["rollback", "guard"])?;
    ensure!(said.contains("is disabled, because it has no earlier revision"), "{said}");
    fleet.runtime.block_on(fleet.bound("held"))?;
    ensure!(fleet.status("state")? == "Disabled" && fleet.status("plugin")? == "Guard");
    until_switched(&fleet, "Guard", &["rollback", "guard", "--undo"])?;
    kept_out(&fleet, "held-again")?;
    let said = fleet.plugin(&["rollback", "guard"])?;
    ensure!(said.contains("is disabled"), "{said}");

    // As a canary it decides for its percentage, here 100, until it is rolled back.
    let version = |version, filter| Guard { version, filter, ..Guard::default() };
    try_out(
        &fleet,
        &version(2, REJECT),
        &json!({ "canary": { "percent": 100, "minimumRequests": 1_000_000 } }),
    )?;
    fleet.until("state", "Canary")?;
    kept_out(&fleet, "canary")?;
    fleet.plugin(&["rollback", "guard"])?;
    fleet.runtime.block_on(fleet.bound("canary"))?;

    // A failing candidate is abandoned without any effect, also after a restart.
    let rollout = json!({ "canary": null, "shadow": { "minimumRequests": 1_000 }, "maximumFailures": 0 });
    try_out(&fleet, &version(3, TRAP), &rollout)?;
    fleet.until("state", "Shadow")?;
    fleet.place("trap", 3)?;
    fleet.until("state", "RolledBack")?;
    let message = fleet.status("message")?;
    ensure!(message.contains("trap") && message.contains("no revision is active"), "{message}");
    fleet.place("rest", 2)?;
    fleet.placed_once()?;
    fleet.cluster.stop()?;
    fleet.cluster.restart()?;
    let manifest = "apiVersion: v1\nkind: Pod\nmetadata: {name: later}\nspec:\n  nodeSelector: {fleet: \"1\"}\n  \
                    tolerations: [{operator: Exists}]\n  containers: [{name: c, image: none}]\n";
    fleet.cluster.apply(manifest)?;
    eventually("a pod to be bound after a restart", || {
        Ok((!fleet.cluster.jsonpath(&["pod", "later"], "{.spec.nodeName}")?.is_empty()).then_some(()))
    })
    .with_context(|| fleet.cluster.log_tail())?;
    ensure!(fleet.status("state")? == "RolledBack");
    Ok(())
}

#[test]
fn a_disabled_built_in_plugin_returns_through_shadow_mode() -> Result<()> {
    const FIT: &str = "node-resources-fit";
    let fleet = Fleet::start(2)?;
    let c = &fleet.cluster;
    let until =
        |field: &str, wanted: &str| c.wait_for(&["plugin", FIT], &format!("{{.status.{field}}}"), wanted);
    until("state", "Active")?;
    c.apply(&huge("too-large"))?;
    unschedulable(c, "too-large")?;
    fleet.patch(FIT, &json!({ "enabled": false }))?;
    until("state", "Disabled")?;
    let node = |pod: &str| c.jsonpath(&["pod", pod], "{.spec.nodeName}");
    eventually("the pod to be bound", || Ok((!node("too-large")?.is_empty()).then_some(())))
        .with_context(|| c.log_tail())?;

    // It mirrors and evaluates the nodes as usual, but its results are not used.
    until_opened(&fleet, "NodeResourcesFit", || {
        fleet.patch(FIT, &json!({ "enabled": null, "rollout": { "shadow": {}, "paused": true } }))
    })?;
    until("state", "Shadow")?;
    c.apply(&huge("as-large"))?;
    eventually("another one to be bound", || Ok((!node("as-large")?.is_empty()).then_some(())))
        .with_context(|| c.log_tail())?;
    eventually("its differences", || {
        let nodes = c.jsonpath(&["plugin", FIT], "{.status.shadow.differencesAt.filter.nodes}")?;
        Ok((nodes.parse::<u32>().unwrap_or(0) >= 3).then_some(()))
    })
    .with_context(|| c.log_tail())?;
    until("shadow.failures", "0")?;
    until_switched(&fleet, "NodeResourcesFit", &["promote", FIT])?;
    c.apply(&huge("still-too-large"))?;
    unschedulable(c, "still-too-large")
}

#[test]
fn a_revision_that_exceeds_its_latency_budget_is_abandoned() -> Result<()> {
    let fleet = Fleet::start(1)?;
    fleet.install("Guard", &Guard::default().build()?)?;
    // More calls than a latency verdict needs.
    const ENOUGH: usize = 25;
    // A slow call takes tens of milliseconds, and its deadline is ten seconds.
    for (version, stage, rollout, words) in [
        (
            2,
            "Shadow",
            json!({ "shadow": { "minimumRequests": 1_000_000 }, "latencyBudget": { "ratio": 20.0 } }),
            "the limit is 20 times as long",
        ),
        (
            3,
            "Canary",
            json!({ "shadow": null, "canary": { "percent": 100, "minimumRequests": 1_000_000 },
                "latencyBudget": { "ratio": null, "milliseconds": 10.0 } }),
            "above the limit of 10 ms",
        ),
    ] {
        try_out(&fleet, &Guard { version, filter: SLOW, ..Guard::default() }, &rollout)?;
        fleet.until("state", stage)?;
        fleet.place(&format!("slow-{version}"), ENOUGH)?;
        fleet.until("state", "RolledBack").with_context(|| fleet.cluster.log_tail())?;
        let message = fleet.status("message")?;
        ensure!(message.contains(words) && message.contains(&stage.to_string()), "{message}");
        fleet.until("conditions[?(@.type=='Ready')].reason", "TooSlow")?;
        ensure!(fleet.status("activeRevision")? == "1" && fleet.status("failures")? == "0");
    }

    // A revision that meets its budget for as many calls becomes active.
    let rollout = json!({ "canary": { "percent": 100, "minimumRequests": ENOUGH },
        "latencyBudget": { "milliseconds": 5_000.0 } });
    try_out(&fleet, &Guard { version: 4, filter: PASS, ..Guard::default() }, &rollout)?;
    fleet.until("state", "Canary")?;
    fleet.place("fast", ENOUGH)?;
    fleet.until("state", "Active")?;
    ensure!(fleet.status("activeRevision")? == "4");
    fleet.placed_once()
}
