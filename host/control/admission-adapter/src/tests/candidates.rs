//! Admission candidates: a shadow sees every request and decides none, and a canary decides its share.

use super::*;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use orlop_plugin_set::comparison::{Candidate, Mode};
use orlop_testkit::eventually;
use orlop_types::resources::{NAMESPACES, PLUGINS};
use serde_json::Value;

pub(super) struct Fixture {
    pub(super) door: PluginAdmission,
    pub(super) manager: Arc<PluginManager>,
    pub(super) api: Arc<MemoryApi>,
    pub(super) cancel: CancellationToken,
    pub(super) log: Arc<Log>,
    _policy: watch::Sender<Arc<PluginPolicy>>,
}

/// The log lines of all plugins.
#[derive(Debug, Default)]
pub(super) struct Log(pub(super) parking_lot::Mutex<Vec<String>>);

impl orlop_plugin::Observer for Log {
    fn log(&self, _: &str, _: u32, message: &str) {
        self.0.lock().push(message.to_owned());
    }
}

impl Fixture {
    /// An admission chain whose built-in plugin `it` has this code.
    async fn new(wasm: Vec<u8>) -> Self {
        Self::over(wasm, "{}", |api| api.client()).await
    }

    /// Like `new`, with plugin policies and another source of context objects.
    pub(super) async fn over(
        wasm: Vec<u8>,
        plugins: &str,
        contexts: impl FnOnce(&MemoryApi) -> Arc<dyn ApiClient>,
    ) -> Self {
        let log = Arc::new(Log::default());
        let options = RuntimeOptions { observer: Some(log.clone()), ..RuntimeOptions::default() };
        let runtime = Arc::new(Runtime::new(&options).unwrap());
        let policy = watch::Sender::new(Arc::new(PluginPolicy::parse(&with("It", plugins)).unwrap()));
        let bytes: &'static [u8] = Box::leak(wasm.into_boxed_slice());
        let builtins = Box::leak(Box::new([("it", orlop_plugin_set::object::EmbeddedModule::Plain(bytes))]));
        let manager = Arc::new(PluginManager::new(runtime.clone(), builtins, policy.subscribe()));
        let api = Arc::new(MemoryApi::new());
        api.put(&NAMESPACES, json!({ "metadata": { "name": "default" } })).unwrap();
        let (cancel, tasks) = (CancellationToken::new(), TaskTracker::new());
        tasks.spawn(manager.clone().run(api.client(), cancel.clone()));
        let door = PluginAdmission::start(
            runtime,
            &*manager,
            policy.subscribe(),
            contexts(&api),
            tasks,
            cancel.clone(),
        )
        .unwrap();
        manager.complete().wait_for(|c| *c).await.unwrap();
        Self { door, manager, api, cancel, log, _policy: policy }
    }

    pub(super) async fn propose(&self, name: &str, wasm: &[u8], rollout: Value) -> Arc<Candidate> {
        self.put(name, wasm, rollout);
        let candidate = || self.manager.sets().borrow().candidates.get(name).cloned();
        eventually("there is a candidate", || candidate().is_some()).await.unwrap();
        candidate().unwrap()
    }

    /// Activates a user plugin.
    pub(super) async fn install(&self, name: &str, wasm: &[u8]) {
        self.put(name, wasm, Value::Null);
        let active = || self.manager.sets().borrow().plugins.get(name).is_some_and(|p| !p.builtin);
        eventually("it is active", active).await.unwrap();
    }

    fn put(&self, name: &str, wasm: &[u8], rollout: Value) {
        let shown = json!({ "apiGroups": ["*"], "resources": ["*"], "verbs": ["list", "watch"] });
        let mut spec = json!({ "source": { "inline": STANDARD.encode(wasm) }, "grants": [shown] });
        if !rollout.is_null() {
            spec["rollout"] = rollout;
        }
        let object = json!({ "apiVersion": "orlop.dev/v1", "kind": "Plugin",
            "metadata": { "name": name, "generation": 1 }, "spec": spec });
        // The built-in plugin's object is created soon, and this spec must then replace its own.
        let spec = object["spec"].clone();
        if self.api.put(&PLUGINS, object).is_err() {
            self.api.modify(&PLUGINS, "", name, |plugin| {
                plugin["spec"] = spec;
                plugin["metadata"]["generation"] = json!(2);
            });
        }
    }

    pub(super) async fn ask(&self, name: &str) -> Verdict {
        let request = AdmissionRequest {
            name: name.into(),
            object: Some(json!({ "metadata": { "name": name } })),
            ..create("shop", anybody())
        };
        self.door.mutate(&mut [request]).await.remove(0)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shadow_decides_nothing_and_is_compared() {
    let fixture = Fixture::new(admission::plugin("It", admission::ALLOW)).await;
    let shadow = json!({ "shadow": { "minimumRequests": 1000 } });
    let candidate = fixture.propose("it", &admission::plugin("It", admission::DENY), shadow).await;
    for i in 0..20 {
        assert!(fixture.ask(&format!("web-{i}")).await.denied.is_none());
    }
    eventually("all are compared", || {
        let n = candidate.comparison.numbers();
        n.compared + n.dropped == 20
    })
    .await
    .unwrap();
    let numbers = candidate.comparison.numbers();
    assert_eq!(numbers.compared, numbers.different);
    assert!(numbers.candidate.count > 0 && numbers.active.count > 0, "{numbers:?}");
    let example = &candidate.comparison.examples()[0];
    assert_eq!(example.key, "create pods/shop/web-0");
    assert_eq!(example.active, "allowed");
    assert!(example.candidate.starts_with("denied (403): pods \"web-0\" is forbidden"), "{example:?}");
    assert_eq!(candidate.plugin.health.report().failures, 0);
    assert!(candidate.plugin.health.memory_bytes() > 0);
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_plugin_in_shadow_is_compared_with_its_absence() {
    let fixture = Fixture::new(admission::plugin("It", admission::ALLOW)).await;
    let shadow = json!({ "shadow": { "minimumRequests": 1000 } });
    let candidate = fixture.propose("mine", &admission::plugin("Mine", admission::DENY), shadow).await;
    assert!(fixture.ask("web").await.denied.is_none());
    eventually("it is compared", || candidate.comparison.numbers().different == 1).await.unwrap();
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_canary_decides_a_stable_share() {
    let fixture = Fixture::new(admission::plugin("It", admission::ALLOW)).await;
    let canary = json!({ "canary": { "percent": 50, "minimumRequests": 100_000 } });
    let candidate = fixture.propose("it", &admission::plugin("It", admission::DENY), canary).await;
    assert_eq!(candidate.mode, Mode::Canary { percent: 50 });
    let mut denied = 0;
    for i in 0..40 {
        let name = format!("web-{i}");
        let mine = candidate.decides(&format!("pods/shop/{name}"));
        for _ in 0..2 {
            assert_eq!(fixture.ask(&name).await.denied.is_some(), mine, "{name}");
        }
        denied += u64::from(mine) * 2;
    }
    assert!((10..70).contains(&denied), "{denied}");
    assert_eq!(candidate.comparison.numbers().candidate.count, denied);
    fixture.cancel.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_canary_affects_no_request() {
    for (what, body, reason) in admission::BAD.iter().take(3) {
        let fixture = Fixture::new(admission::plugin("It", admission::ALLOW)).await;
        let canary = json!({ "canary": { "percent": 100, "minimumRequests": 100_000 } });
        let candidate = fixture.propose("it", &admission::plugin("It", body), canary).await;
        for i in 0..5 {
            assert!(fixture.ask(&format!("web-{i}")).await.denied.is_none(), "{what}");
        }
        assert_eq!(candidate.plugin.health.report().last.unwrap().0, *reason, "{what}");
        let gone = || fixture.manager.sets().borrow().candidates.is_empty();
        eventually("it is given up", gone).await.unwrap();
        assert!(fixture.manager.sets().borrow().plugins["it"].builtin);
        fixture.cancel.cancel();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_shadows_keep_their_instances() {
    // Traps on the second call to an instance.
    let once =
        "(if (i32.load (i32.const 1024)) (then unreachable)) (i32.store (i32.const 1024) (i32.const 1))";
    let body = admission::ALLOW.replacen("(block", &format!("{once} (block"), 1);
    let fixture = Fixture::new(admission::plugin("It", admission::ALLOW)).await;
    let shadow = json!({ "shadow": {}, "paused": true });
    let one = fixture.propose("one", &admission::plugin("One", &body), shadow.clone()).await;
    fixture.propose("two", &admission::plugin("Two", admission::ALLOW), shadow).await;

    fixture.ask("a").await;
    fixture.ask("b").await;
    eventually("an instance is called twice", || one.plugin.health.report().failures > 0).await.unwrap();
    assert_eq!(one.comparison.numbers().compared, 1);
    fixture.cancel.cancel();
}
