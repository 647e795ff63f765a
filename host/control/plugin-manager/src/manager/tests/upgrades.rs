//! Restarts with another build of a built-in plugin.

use super::*;
use orlop_plugin_fixtures::controller;
use orlop_types::resources::CONFIG_MAPS;

#[tokio::test]
async fn a_built_in_plugin_has_its_active_settings_before_the_first_request() {
    let selector = json!({ "matchLabels": { "checked": "yes" } });
    let shadow = json!({ "shadow": { "minimumRequests": 1000 } });
    let source = json!({ "builtin": "good" });

    for (mut spec, state, history) in [
        (json!({ "objectSelector": selector, "rollout": shadow }), "Active", None),
        (json!({ "failurePolicy": "Ignore", "rollout": shadow }), "Shadow", Some([2, 1, 0])),
        (json!({ "rollout": shadow }), "Shadow", Some([2, 1, 0])),
        (json!({ "kind": "controller" }), "Refused", Some([2, 1, 0])),
        (json!({ "revision": 2 }), "Active", Some([2, 1, 0])),
    ] {
        let api = used_api();
        let old = Cluster::start(api.clone()).await;
        old.active_revision("good", 1).await;
        old.apply("good", json!({ "source": source, "objectSelector": selector }));
        old.active_revision("good", 2).await;

        spec["source"] = source.clone();
        old.apply("good", spec.clone());
        old.until("good", state).await;
        old.stop().await;

        let module = admission::plugin("Good", admission::DENY);
        let digest = orlop_plugin::Digest::of(&module).to_string();
        let builtins = Box::leak(Box::new([("good", leak(module))]));
        let new = Cluster::start_with(api, builtins, Arc::new(orlop_plugin_set::access::GrantsOnly)).await;
        new.manager.users_loaded().wait_for(|loaded| *loaded).await.unwrap();
        assert_eq!(
            new.active("good").unwrap().facts.spec.object_selector.as_ref(),
            Some(&selector),
            "{spec}"
        );
        assert!(new.manager.sets().borrow().awaited.is_empty(), "{spec}");

        eventually("the new module is reported", || new.status("good", "activeDigest") == digest)
            .await
            .unwrap();
        new.until("good", state).await;
        let replaced = [new.active("good").unwrap().number(), 1, 0];
        assert_eq!(new.status("good", "activeHistory"), json!(history.unwrap_or(replaced)), "{spec}");
        new.stop().await;
    }
}

#[tokio::test]
async fn defaults_do_not_replace_a_config_that_a_built_in_plugin_rejects() {
    const IDLE: &str = r#"(module
        (memory (export "memory") 2)
        (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024))
        (func (export "orlop:types/lifecycle@1.0.0#init") (param i32 i32) (result i32) (i32.const 32))
        (func (export "orlop:types/lifecycle@1.0.0#self-test") (result i32) (i32.const 32))
        (func (export "orlop:controller/reconciler@1.0.0#reconcile") (param i32 i32) (result i32) unreachable))"#;
    let clerk = orlop_plugin::manifest_of(&controller::clerk(controller::ONE, "")).unwrap();
    let spec = |name: &str, config: Value| json!({ "source": { "builtin": name }, "config": config });
    let start = async |api: Arc<MemoryApi>, schema: Value| {
        let with_schema = |mut manifest: Value| {
            manifest["configSchema"] = schema.clone();
            manifest.to_string()
        };
        let good = with_schema(serde_json::from_str(&admission::manifest("Good")).unwrap());
        let good = admission::build(&good, "", "(i32.const 32)", admission::ALLOW);
        let clerk = controller::assemble(IDLE, &with_schema(json!(clerk)));

        let builtins = Box::leak(Box::new([("clerk", leak(clerk)), ("good", leak(good))]));
        Cluster::start_with(api, builtins, Arc::new(orlop_plugin_set::access::GrantsOnly)).await
    };

    let api = used_api();
    api.serve(vec![MemoryApi::describe(&CONFIG_MAPS, "ConfigMap", true)]);
    let old = start(api.clone(), json!({ "type": "object" })).await;
    for name in ["clerk", "good"] {
        old.active_revision(name, 1).await;
        old.apply(name, spec(name, json!({ "strict": true })));
        old.active_revision(name, 2).await;
    }
    old.stop().await;

    let schema = json!({ "type": "object", "properties": { "strict": { "type": "string" } } });
    let new = start(api, schema).await;
    new.set_policy("admission: {order: [Good]}");
    new.manager.complete().wait_for(|complete| *complete).await.unwrap();
    assert!(new.manager.sets().borrow().awaited.contains_key("good"));
    assert!(new.active("clerk").is_none());

    for name in ["clerk", "good"] {
        new.until(name, "Refused").await;
        new.apply(name, spec(name, json!({ "strict": "yes" })));
        new.until(name, "Active").await;
    }
    assert!(new.manager.sets().borrow().awaited.is_empty() && new.active("clerk").is_some());
    new.stop().await;
}
