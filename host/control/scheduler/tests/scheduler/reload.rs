//! Which plugins the scheduler reopens after a change.

use crate::live::{Live, NODES, PODS, node, node_of, pod};
use crate::scripted::{Shared, scripted, wait};
use orlop_native_plugins::Builtin;
use orlop_scheduler::framework::{Hooks, PluginError, PluginFactory, SchedulerPlugin};
use orlop_testkit::{MemoryApi, eventually};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

#[derive(Default)]
struct PluginStore {
    /// Stamps by name.
    there: BTreeMap<String, u32>,
    opened: Vec<String>,
}

/// The built-in plugins, whose stamps never change, and some from a store.
struct Stamped {
    store: Mutex<PluginStore>,
    script: Shared,
}

impl PluginFactory for Stamped {
    fn names(&self) -> Vec<String> {
        Builtin.names().into_iter().chain(self.store.lock().unwrap().there.keys().cloned()).collect()
    }
    fn stamp(&self, name: &str) -> Option<String> {
        Some(self.store.lock().unwrap().there.get(name).copied().unwrap_or(0).to_string())
    }
    fn open(&self, name: &str, args: &Value) -> Result<Box<dyn SchedulerPlugin>, PluginError> {
        let mut store = self.store.lock().unwrap();
        store.opened.push(name.to_owned());
        if store.there.contains_key(name) {
            return Ok(scripted(name, Hooks::PERMIT, &self.script).plugin);
        }
        Builtin.open(name, args)
    }
}

impl Stamped {
    fn put(&self, name: &str, stamp: u32) {
        self.store.lock().unwrap().there.insert(name.to_owned(), stamp);
    }

    fn opened(&self) -> Vec<String> {
        std::mem::take(&mut self.store.lock().unwrap().opened)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_changed_plugins_are_reopened() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("scheduler.yaml");
    let text = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n\
                profiles: [{plugins: {multiPoint: {enabled: [{name: S}, {name: T}]}}}]\n";
    std::fs::write(&file, text).unwrap();
    let plugins = Arc::new(Stamped { store: Mutex::default(), script: Shared::default() });
    plugins.put("S", 1);
    plugins.put("T", 1);
    // All pods wait for T: both are asked, S first.
    let allow = || (orlop_scheduler::framework::Verdict::Allow, vec![]);
    plugins.script.lock().unwrap().permit.extend([allow(), wait(600)]);
    let api = MemoryApi::new();
    api.put(&NODES, node("a", "4")).unwrap();
    let live = Live::with(api.clone(), Some(file), plugins.clone());
    api.put(&PODS, pod("p", "1")).unwrap();
    let asked = |what: &str| plugins.script.lock().unwrap().calls.iter().filter(|c| *c == what).count();
    eventually("the pod waits", || asked("T permit p") == 1).await.unwrap();
    assert!(plugins.opened().len() > 20);

    // First nothing changes; then a plugin changes that neither holds nor reserved the pod.
    let scheduler = live.scheduler.clone();
    let change = || {
        let scheduler = scheduler.clone();
        async move { tokio::task::spawn_blocking(move || scheduler.plugins_changed()).await.unwrap().unwrap() }
    };
    change().await;
    assert_eq!(plugins.opened(), Vec::<String>::new());
    plugins.put("U", 1);
    change().await;
    assert_eq!(plugins.opened(), Vec::<String>::new(), "no profile names it");

    // With a new revision of T, the pod is requeued and then permitted.
    plugins.put("T", 2);
    change().await;
    assert_eq!(plugins.opened(), ["T"]);
    eventually("the pod is bound", || node_of(&api, "p").is_some()).await.unwrap();
    assert_eq!((asked("S permit p"), asked("T permit p")), (2, 2));

    // A removed plugin is dropped, and returns when its name does.
    plugins.store.lock().unwrap().there.remove("S");
    change().await;
    assert_eq!(plugins.opened(), Vec::<String>::new());
    api.put(&PODS, pod("q", "1")).unwrap();
    eventually("another pod is bound", || node_of(&api, "q").is_some()).await.unwrap();
    assert_eq!((asked("S permit q"), asked("T permit q")), (0, 1));
    plugins.put("S", 1);
    change().await;
    assert_eq!(plugins.opened(), ["S"]);
    api.put(&PODS, pod("r", "1")).unwrap();
    eventually("one more", || node_of(&api, "r").is_some()).await.unwrap();
    assert_eq!((asked("S permit r"), asked("T permit r")), (1, 1));
    live.stop().await;
}
