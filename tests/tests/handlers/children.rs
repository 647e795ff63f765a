//! Rejected, replaced and large children, with the real API server and interpreter.

use super::Stage;
use anyhow::{Result, ensure};
use serde_json::{Value, json};

fn wait_for_ready(stage: &Stage, name: &str, status: &str) -> Result<()> {
    stage.c.wait_for(&["thing", name], "{.status.conditions[0].status}", status)
}

fn frozen(name: &str, key: &str, value: &str, replace: &str) -> Value {
    let metadata = json!({ "name": name, "labels": { "frozen": value }, "annotations": { "orlop.dev/replace": replace } });
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "immutable": true, "data": { key: value } })
}

pub(super) fn an_immutable_field_stops_no_pruning_and_can_be_replaced(stage: &Stage) -> Result<()> {
    let set = |children: &[Value]| stage.set("team", json!({ "mode": "return", "children": children }));
    let stored = |values| stage.c.wait_for(&["configmaps", "-lfrozen"], "{.items[*].data.role}", values);
    set(&[frozen("demoted", "role", "edit", "false"), frozen("left", "role", "admin", "false")])?;
    stored("edit admin")?;

    set(&[frozen("demoted", "role", "view", "false"), frozen("left", "role", "admin", "false")])?;
    wait_for_ready(stage, "team", "False")?;
    stage.wait_for_event("team", "orlop.dev/replace=true")?;

    set(&[frozen("demoted", "role", "view", "false")])?;
    stored("edit")?;

    let uid = || stage.c.jsonpath(&["configmap", "demoted"], "{.metadata.uid}");
    let before = uid()?;
    set(&[frozen("demoted", "invalid key", "view", "true")])?;
    stage.wait_for_event("team", "invalid key")?;
    ensure!(uid()? == before, "a child was deleted for an invalid replacement");

    set(&[frozen("demoted", "role", "view", "true")])?;
    stored("view")?;
    wait_for_ready(stage, "team", "True")
}

pub(super) fn children_are_limited_only_by_the_memory(stage: &Stage) -> Result<()> {
    // The second run also gets all of them as its input.
    for count in [500, 501] {
        stage.set("bundle", json!({ "mode": "bundle", "count": count }))?;
        stage.wait_for_value("bundle", &count.to_string())?;
        wait_for_ready(stage, "bundle", "True")?;
    }
    stage.c.kubectl(&["get", "configmap/bundle-500", "-oname"])?;

    stage.set("bundle", json!({ "mode": "bundle", "count": 2000 }))?;
    stage.wait_for_event("bundle", "exceeded its memory limit of 256 MiB")?;
    wait_for_ready(stage, "bundle", "False")
}
