//! Restarts with another build of a built-in plugin.

use super::*;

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
        let new = Cluster::start_with(api, builtins, Arc::new(crate::access::GrantsOnly)).await;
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
