//! Profiles with different queue sort plugins.

use crate::live::{Live, NODES, PODS, node, node_of, pod};
use crate::scripted::{Shared, scripted};
use orlop_native_plugins::Builtin;
use orlop_scheduler::framework::{Hooks, PluginError, PluginFactory, SchedulerPlugin};
use orlop_scheduler::{Scheduler, SchedulerOptions};
use orlop_testkit::{MemoryApi, eventually};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::sync::Arc;

/// The built-in plugins, and one that sorts.
struct WithSorter(Shared);

impl PluginFactory for WithSorter {
    fn names(&self) -> Vec<String> {
        Builtin.names().into_iter().chain(["S".to_owned()]).collect()
    }
    fn implements(&self, name: &str, hook: Hooks) -> bool {
        name == "S" && hook == Hooks::QUEUE_SORT || Builtin.implements(name, hook)
    }
    fn open(&self, name: &str, args: &Value) -> Result<Box<dyn SchedulerPlugin>, PluginError> {
        if name == "S" {
            return Ok(scripted("S", Hooks::QUEUE_SORT, &self.0).plugin);
        }
        Builtin.open(name, args)
    }
}

fn config(profiles: &str) -> String {
    format!(
        "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nprofiles:\n{profiles}"
    )
}

/// A profile whose queue is sorted by this plugin alone.
fn profile(name: &str, sorter: &str) -> String {
    format!(
        "- {{schedulerName: {name}, plugins: {{queueSort: {{enabled: [{{name: {sorter}}}], disabled: [{{name: '*'}}]}}}}}}\n"
    )
}

fn start(file: PathBuf) -> Result<Scheduler, String> {
    let api = MemoryApi::new();
    let clients = api.clone();
    let scheduler = Scheduler::new(SchedulerOptions {
        client: api.client(),
        clients: Arc::new(move |_: &str| clients.client()),
        definitions: api.client(),
        plugins: Arc::new(WithSorter(Shared::default())),
        config_file: orlop_policy_file::PolicyFile::new(file),
        seed: 1,
        secondary: None,
    });
    scheduler.map_err(|e| e.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn different_sorters_are_rejected_and_the_previous_configuration_stays() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("scheduler.yaml");
    let alike = profile("default-scheduler", "S") + &profile("other", "S");
    let unlike = profile("default-scheduler", "S") + &profile("other", "PrioritySort") + &profile("new", "S");
    std::fs::write(&file, config(&alike)).unwrap();
    let api = MemoryApi::new();
    api.put(&NODES, node("a", "4")).unwrap();
    let live = Live::with(api.clone(), Some(file.clone()), Arc::new(WithSorter(Shared::default())));
    std::fs::write(&file, config(&unlike)).unwrap();
    let scheduler = live.scheduler.clone();
    tokio::task::spawn_blocking(move || scheduler.plugins_changed()).await.unwrap().unwrap();
    for (name, of) in [("new", "new"), ("p", "default-scheduler"), ("q", "other")] {
        let mut pod = pod(name, "1");
        pod["spec"]["schedulerName"] = json!(of);
        api.put(&PODS, pod).unwrap();
    }
    eventually("pods of the old profiles are bound", || {
        ["p", "q"].iter().all(|name| node_of(&api, name).is_some())
    })
    .await
    .unwrap();
    assert_eq!(node_of(&api, "new"), None);
    live.stop().await;
}

/// A queue sort plugin may have appeared or disappeared since the file was accepted.
#[test]
fn different_sorters_do_not_prevent_startup() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("scheduler.yaml");
    for other in ["Gone", "PrioritySort"] {
        std::fs::write(&file, config(&(profile("one", "S") + &profile("two", other)))).unwrap();
        start(file.clone()).map(drop).unwrap();
    }
}

#[test]
fn a_second_queue_sort_plugin_is_reported_until_it_is_the_first() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("scheduler.yaml");
    let uncalled = |profiles: &str| {
        std::fs::write(&file, config(profiles)).unwrap();
        start(file.clone()).unwrap().effective_config().borrow().uncalled.clone()
    };
    let second = uncalled("- {plugins: {multiPoint: {enabled: [{name: S}]}}}\n");
    assert!(second["S"][0].starts_with("S is not called at queueSort because PrioritySort comes first"));
    assert_eq!(second.len(), 1);
    for first in [
        "- {plugins: {multiPoint: {enabled: [{name: S}], disabled: [{name: PrioritySort}]}}}\n",
        "- {plugins: {multiPoint: {enabled: [{name: S}]}, queueSort: {enabled: [{name: S}]}}}\n",
    ] {
        assert!(uncalled(first).is_empty(), "{first}");
    }
}
