//! A finalizer that no active revision handles does not block a deletion in silence.

use anyhow::{Result, ensure};
use orlop_plugin_fixtures::controller::widgets_with_finalizer;
use orlop_tests::{Cluster, eventually};

const CLEANUP: &str = "example.org/cleanup";

fn add_widget(c: &Cluster, name: &str) -> Result<()> {
    c.apply(&format!("apiVersion: example.org/v1\nkind: Widget\nmetadata: {{name: {name}}}"))?;
    c.wait_for(&["widget", name], "{.metadata.finalizers[*]}", CLEANUP)
}

/// Deletes a Widget, and waits until its Event and `orlop doctor` give this advice.
fn delete_blocked(c: &Cluster, name: &str, advice: &str) -> Result<()> {
    c.kubectl(&["delete", "widget", name, "--wait=false"])?;
    wait_for_report(c, name, advice)
}

/// Waits until an Event about the object `name` and `orlop doctor` contain `advice`.
fn wait_for_report(c: &Cluster, name: &str, advice: &str) -> Result<()> {
    let selector = format!("--field-selector=reason=FinalizerStranded,involvedObject.name={name}");
    eventually("the Event and the finding", || {
        let events = c.jsonpath(&["events", &selector], "{.items[*].message}")?;
        let findings = c.try_orlop(&["doctor", "--output=json"])?.stdout;
        Ok([events, findings]
            .iter()
            .all(|text| text.contains(CLEANUP) && text.contains(advice))
            .then_some(()))
    })
}

#[test]
fn a_stranded_finalizer_is_reported_until_the_user_resolves_it() -> Result<()> {
    let mut c = Cluster::dev(&["--nodes=1"])?;
    std::fs::write(c.dir().join("plain.wasm"), widgets_with_finalizer("a", ""))?;
    std::fs::write(c.dir().join("cleanup.wasm"), widgets_with_finalizer("a", CLEANUP))?;
    c.plugin("apply plain.wasm --grant", 0, "is active")?;
    c.plugin("apply cleanup.wasm", 0, "is active")?;
    add_widget(&c, "a")?;
    c.kubectl(&["create", "namespace", "team"])?;
    c.apply("apiVersion: example.org/v1\nkind: Widget\nmetadata: {name: w, namespace: team}")?;
    c.wait_for(&["widget", "w", "--namespace=team"], "{.metadata.finalizers[*]}", CLEANUP)?;

    c.plugin("rollback widgets", 0, "blocks the deletion of 2 objects of widgets.example.org")?;
    c.plugin("status widgets", 1, CLEANUP)?;
    c.kill()?;
    c.restart()?;

    // A terminating namespace accepts no Events.
    c.kubectl(&["delete", "namespace", "team", "--wait=false"])?;
    wait_for_report(&c, "team", "team/w")?;

    delete_blocked(&c, "a", "orlop plugin finalizers widgets --remove")?;
    c.plugin("finalizers widgets --remove example.org/typo", 2, "has no finalizer")?;
    c.plugin("finalizers widgets --remove example.org/cleanup", 0, "rolled back to revision 1")?;
    ensure!(c.jsonpath(&["widgets"], "{.items[*].metadata.name}")?.is_empty());

    // The removal does not apply to the next update.
    c.plugin("apply cleanup.wasm", 0, "is active")?;
    add_widget(&c, "b")?;
    c.plugin("apply plain.wasm", 1, "the update drops the finalizer example.org/cleanup")?;
    c.plugin("apply plain.wasm --finalizers=remove", 0, "is active")?;
    ensure!(c.jsonpath(&["widget", "b"], "{.metadata.finalizers[*]}")?.is_empty());

    c.plugin("apply cleanup.wasm", 0, "is active")?;
    add_widget(&c, "c")?;
    c.kubectl(&["delete", "plugin", "widgets"])?;
    let records = ["configmaps", "--namespace=kube-system", "--selector=orlop.dev/stranded-finalizers"];
    c.wait_for(&records, "{.items[*].data.plugin}", "widgets")?;
    c.kill()?;
    c.restart()?;
    delete_blocked(&c, "c", "install the plugin widgets again")?;

    c.plugin("apply cleanup.wasm --grant", 0, "is active")?;
    c.wait_for(&["widgets"], "{.items[*].metadata.name}", "b")?;
    c.wait_for(&records, "{.items[*].data.message}", "")
}
