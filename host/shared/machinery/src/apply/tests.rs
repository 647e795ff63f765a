use super::*;
use crate::managed_fields::track_update;
use crate::schema::tests::{id, set};
use proptest::prelude::*;
use serde_json::json;

const DEPLOYMENT: &str = "api.apps.v1.Deployment";

fn writer<'a>(manager: &'a str, now: &'a str) -> Writer<'a> {
    Writer { manager, subresource: "", api_version: "apps/v1", now }
}

fn applied(live: Option<&Value>, config: &Value, manager: &str, force: bool) -> Result<Value, ApplyError> {
    apply(set(), id(DEPLOYMENT), live, config, &writer(manager, "2026-01-01T00:00:00Z"), force, None)
}

fn updated(live: Option<&Value>, mut new: Value, manager: &str) -> Value {
    track_update(set(), id(DEPLOYMENT), live, &mut new, &writer(manager, "2026-01-01T00:00:00Z"), None);
    new
}

fn deployment(replicas: i32, containers: Value) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "labels": {"app": "web"}},
        "spec": {"replicas": replicas, "template": {"spec": {"containers": containers}}}})
}

fn fields_of(object: &Value, manager: &str) -> Value {
    let entries = object["metadata"]["managedFields"].as_array().unwrap();
    entries.iter().find(|e| e["manager"] == manager).map_or(Value::Null, |e| e["fieldsV1"].clone())
}

#[test]
fn apply_records_its_fields() {
    let config = deployment(
        1,
        json!([{"name": "a", "image": "x", "ports": [{"containerPort": 80}], "command": ["s"]}]),
    );
    let object = applied(None, &config, "kubectl", false).unwrap();
    assert_eq!(
        object["metadata"]["managedFields"],
        json!([{"manager": "kubectl", "operation": "Apply", "apiVersion": "apps/v1", "time": "2026-01-01T00:00:00Z",
            "fieldsType": "FieldsV1", "fieldsV1": {
                "f:metadata": {"f:labels": {"f:app": {}}},
                "f:spec": {"f:replicas": {}, "f:template": {"f:spec": {"f:containers": {
                    "k:{\"name\":\"a\"}": {".": {}, "f:command": {}, "f:image": {}, "f:name": {},
                        "f:ports": {"k:{\"containerPort\":80,\"protocol\":\"TCP\"}": {".": {}, "f:containerPort": {}}}}}}}}}}])
    );
    let managed = Managed::decode(&object).unwrap();
    assert_eq!(managed.entries[0].fields.to_value(), fields_of(&object, "kubectl"));
}

#[test]
fn duplicate_items_are_rejected_but_stored_duplicates_are_kept() {
    let env = json!([{"name": "MODE", "value": "1"}, {"name": "OTHER"}, {"name": "MODE", "value": "2"}]);
    let config = deployment(1, json!([{"name": "a", "image": "x", "env": env}]));
    let refused = applied(None, &config, "tool", false).unwrap_err().to_string();
    assert_eq!(
        refused,
        "failed to create typed patch object (/web; apps/v1, Kind=Deployment): \
         .spec.template.spec.containers[name=\"a\"].env: duplicate entries for key [name=\"MODE\"]"
    );
    let stored = updated(None, config, "kubectl-create");
    let label = json!({"apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "labels": {"team": "blue"}}});
    let labelled = applied(Some(&stored), &label, "labeller", false).unwrap();
    assert_eq!(labelled["metadata"]["labels"], json!({"app": "web", "team": "blue"}));
    assert_eq!(labelled["spec"], stored["spec"]);
    // Apply again, then without the label: nothing else is removed.
    assert_eq!(applied(Some(&labelled), &label, "labeller", false).unwrap(), labelled);
    let bare = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}});
    let bare = applied(Some(&labelled), &bare, "labeller", false).unwrap();
    assert_eq!((&bare["metadata"]["labels"], &bare["spec"]), (&json!({"app": "web"}), &stored["spec"]));
    // Another manager's item in the same list also leaves both duplicates in place.
    let more = deployment(1, json!([{"name": "a", "image": "x", "env": [{"name": "MORE", "value": "3"}]}]));
    let more = applied(Some(&stored), &more, "more", false).unwrap();
    let env = more["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap();
    let names: Vec<&str> = env.iter().map(|e| e["name"].as_str().unwrap()).collect();
    assert_eq!(names.iter().filter(|n| **n == "MODE").count(), 2, "{names:?}");
    assert!(names.contains(&"MORE") && names.contains(&"OTHER"), "{names:?}");
}

#[test]
fn name_is_kept_when_no_other_metadata_is_owned() {
    let labelled = json!({"apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "uid": "u", "annotations": {"a": "b"}}, "spec": {"replicas": 1}});
    let made = applied(None, &labelled, "tool", false).unwrap();
    let bare = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {"replicas": 1}});
    let bare = applied(Some(&made), &bare, "tool", false).unwrap();
    assert_eq!((&bare["metadata"]["name"], &bare["metadata"]["uid"]), (&json!("web"), &json!("u")));
    assert!(bare["metadata"].get("annotations").is_none(), "{bare}");
}

#[test]
fn sets_and_items_without_keys_are_checked() {
    let finalizers = |list: Value| {
        let mut config = deployment(1, json!([{"name": "a"}]));
        config["metadata"]["finalizers"] = list;
        applied(None, &config, "tool", false)
    };
    assert!(finalizers(json!(["a/b", "a/c"])).is_ok());
    let refused = finalizers(json!(["a/b", "a/b"])).unwrap_err().to_string();
    assert!(refused.ends_with(".metadata.finalizers: duplicate entries for key [=\"a/b\"]"), "{refused}");
    let refused =
        applied(None, &deployment(1, json!([{"image": "x"}])), "tool", false).unwrap_err().to_string();
    assert!(
        refused.contains(
            "element 0: associative list with keys has an element that omits all key fields [\"name\"]"
        ),
        "{refused}"
    );
}

#[test]
fn long_lists_are_applied_in_linear_time() {
    let list = |from: usize| -> Value {
        (from..from + 20_000).map(|i| json!({"name": format!("N{i}"), "value": "x"})).collect()
    };
    let begun = std::time::Instant::now();
    let stored = updated(None, deployment(1, json!([{"name": "a", "env": list(0)}])), "creator");
    let config = deployment(1, json!([{"name": "a", "env": list(10_000)}]));
    let merged = applied(Some(&stored), &config, "tool", false).unwrap();
    assert_eq!(merged["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap().len(), 30_000);
    assert!(begun.elapsed() < std::time::Duration::from_secs(20), "{:?}", begun.elapsed());
}

#[test]
fn update_records_what_changed() {
    let created = updated(None, deployment(1, json!([{"name": "a", "image": "x"}])), "kubectl-create");
    assert_eq!(
        fields_of(&created, "kubectl-create"),
        json!({"f:metadata": {"f:labels": {".": {}, "f:app": {}}},
            "f:spec": {"f:replicas": {}, "f:template": {"f:spec": {"f:containers": {
                "k:{\"name\":\"a\"}": {".": {}, "f:image": {}, "f:name": {}, "f:resources": {}}}}}}})
    );
    let mut scaled = created.clone();
    scaled["spec"]["replicas"] = 3.into();
    let scaled = updated(Some(&created), scaled, "scaler");
    assert_eq!(fields_of(&scaled, "scaler"), json!({"f:spec": {"f:replicas": {}}}));
    assert_eq!(fields_of(&scaled, "kubectl-create")["f:spec"].get("f:replicas"), None);
    // An update that changes nothing records nothing.
    assert_eq!(updated(Some(&scaled), scaled.clone(), "idle"), scaled);
    // A client that omits managedFields keeps them; a client that resets them clears them.
    let mut bare = scaled.clone();
    bare["metadata"].as_object_mut().unwrap().remove("managedFields");
    assert_eq!(updated(Some(&scaled), bare, "idle"), scaled);
    let mut reset = scaled.clone();
    reset["metadata"]["managedFields"] = json!([{}]);
    assert_eq!(updated(Some(&scaled), reset, "idle")["metadata"].get("managedFields"), None);
}

#[test]
fn conflict_messages_match_upstream() {
    let live = updated(None, deployment(1, json!([{"name": "a", "image": "x"}])), "kubectl");
    let config = deployment(2, json!([{"name": "a", "image": "x"}]));
    let error = applied(Some(&live), &config, "tool", false).unwrap_err();
    assert_eq!(
        error.to_string(),
        "Apply failed with 1 conflict: conflict with \"kubectl\" using apps/v1: .spec.replicas"
    );
    let status = error.to_status(&Gvr::new("apps", "v1", "deployments"), "web");
    assert_eq!((status.code, status.reason.as_str()), (409, "Conflict"));
    let details = status.details.unwrap();
    assert_eq!(details.causes[0].reason, "FieldManagerConflict");
    assert_eq!(details.causes[0].message, "conflict with \"kubectl\" using apps/v1");
    assert_eq!(details.causes[0].field, ".spec.replicas");

    let config = deployment(2, json!([{"name": "a", "image": "y"}]));
    assert_eq!(
        applied(Some(&live), &config, "tool", false).unwrap_err().to_string(),
        "Apply failed with 2 conflicts: conflicts with \"kubectl\" using apps/v1:\n- .spec.replicas\n\
         - .spec.template.spec.containers[name=\"a\"].image"
    );
    let forced = applied(Some(&live), &config, "tool", true).unwrap();
    assert_eq!(forced["spec"]["replicas"], 2);
    assert_eq!(fields_of(&forced, "kubectl")["f:spec"].get("f:replicas"), None);
    // Equal values result in shared ownership, not in a conflict.
    let shared =
        applied(Some(&live), &deployment(1, json!([{"name": "a", "image": "x"}])), "tool", false).unwrap();
    assert_eq!(fields_of(&shared, "tool")["f:spec"]["f:replicas"], json!({}));
    assert_eq!(fields_of(&shared, "kubectl")["f:spec"]["f:replicas"], json!({}));
}

#[test]
fn released_fields_are_removed_unless_shared() {
    let two = json!([{"name": "a", "image": "x", "command": ["s"]}, {"name": "b", "image": "y"}]);
    let first = applied(None, &deployment(1, two), "one", false).unwrap();
    let mut config = deployment(1, json!([{"name": "b", "image": "y"}]));
    config["metadata"].as_object_mut().unwrap().remove("labels");
    let second = applied(Some(&first), &config, "one", false).unwrap();
    assert_eq!(second["spec"]["template"]["spec"]["containers"], json!([{"name": "b", "image": "y"}]));
    assert_eq!(second["metadata"].get("labels"), None);

    // The item stays for its other applier, without the released fields.
    let theirs = deployment(1, json!([{"name": "a", "tty": true}]));
    let other = applied(Some(&first), &theirs, "other", false).unwrap();
    let third = applied(Some(&other), &config, "one", false).unwrap();
    assert_eq!(
        third["spec"]["template"]["spec"]["containers"],
        json!([{"name": "a", "tty": true}, {"name": "b", "image": "y"}])
    );
    assert_eq!(third["metadata"]["labels"], json!({"app": "web"}));
}

#[test]
fn server_side_defaults_survive_a_second_apply() {
    let config = deployment(1, json!([{"name": "a", "image": "x"}]));
    let mut live = applied(None, &config, "kubectl", false).unwrap();
    live["spec"]["template"]["spec"]["dnsPolicy"] = "ClusterFirst".into();
    live["spec"]["template"]["spec"]["containers"][0]["imagePullPolicy"] = "Always".into();
    live["spec"]["revisionHistoryLimit"] = 10.into();
    let again = applied(Some(&live), &config, "kubectl", false).unwrap();
    assert_eq!(again, live);
    let changed =
        applied(Some(&live), &deployment(1, json!([{"name": "a", "image": "z"}])), "kubectl", false).unwrap();
    assert_eq!(
        changed["spec"]["template"]["spec"]["containers"][0],
        json!({"name": "a", "image": "z", "imagePullPolicy": "Always"})
    );
    assert_eq!(changed["spec"]["revisionHistoryLimit"], 10);
}

#[test]
fn kubectl_takes_over_from_its_client_side_apply() {
    let config = deployment(1, json!([{"name": "a", "image": "x"}]));
    let mut created = config.clone();
    created["metadata"]["annotations"] = json!({LAST_APPLIED: config.to_string()});
    let live = updated(None, created, "kubectl-client-side-apply");
    let next = deployment(1, json!([{"name": "a", "image": "y"}]));
    assert!(matches!(applied(Some(&live), &next, "tool", false), Err(ApplyError::Conflicts(_))));
    let result = applied(Some(&live), &next, "kubectl", false).unwrap();
    assert_eq!(result["spec"]["template"]["spec"]["containers"][0]["image"], "y");
    assert_eq!(result["metadata"]["annotations"][LAST_APPLIED], format!("{next}\n"));
    // A field that another manager has changed since is still a conflict.
    let mut scaled = live.clone();
    scaled["spec"]["replicas"] = 5.into();
    let scaled = updated(Some(&live), scaled, "scaler");
    assert_eq!(
        applied(Some(&scaled), &next, "kubectl", false).unwrap_err().to_string(),
        "Apply failed with 1 conflict: conflict with \"scaler\" using apps/v1: .spec.replicas"
    );
}

#[test]
fn an_empty_section_keeps_its_defaults() {
    let config = |replicas, strategy: Value| {
        let mut config = deployment(replicas, json!([{"name": "a"}]));
        config["spec"]["strategy"] = strategy;
        config
    };
    let mut first = config(1, json!({"rollingUpdate": {}}));
    first["spec"]["paused"] = true.into();
    let mut live = applied(None, &first, "m", false).unwrap();
    live["spec"]["strategy"]["rollingUpdate"]["maxSurge"] = "25%".into();
    assert_eq!(applied(Some(&live), &first, "m", false).unwrap(), live);
    // The same holds when another field is released.
    let next = applied(Some(&live), &config(2, json!({"rollingUpdate": {}})), "m", false).unwrap();
    assert_eq!((&next["spec"]["strategy"], next["spec"].get("paused")), (&live["spec"]["strategy"], None));

    let live = applied(None, &config(1, json!({"rollingUpdate": {"maxSurge": 1}})), "m", false).unwrap();
    let emptied = applied(Some(&live), &config(1, json!({"rollingUpdate": {}})), "m", false).unwrap();
    assert_eq!(emptied["spec"]["strategy"], json!({"rollingUpdate": {}}));
}

#[test]
fn null_and_empty_lists_are_applied() {
    let live = deployment(1, json!([{"name": "a", "args": ["x"], "env": [{"name": "A"}]}]));
    let live = updated(None, live, "creator");
    let config = deployment(1, json!([{"name": "a", "args": [], "env": null}]));
    let refused = applied(Some(&live), &config, "m", false).unwrap_err().to_string();
    assert!(refused.contains("1 conflict") && refused.ends_with(".args"), "{refused}");
    let forced = applied(Some(&live), &config, "m", true).unwrap();
    assert_eq!(
        forced["spec"]["template"]["spec"]["containers"],
        json!([{"name": "a", "args": [], "env": [{"name": "A"}]}])
    );
}

#[test]
fn an_object_without_managers_is_tracked_from_its_first_apply() {
    let live = deployment(1, json!([{"name": "a"}]));
    let live = updated(Some(&live), deployment(2, json!([{"name": "a"}])), "scaler");
    assert_eq!(live["metadata"].get("managedFields"), None);
    let refused = applied(Some(&live), &deployment(3, json!([{"name": "a"}])), "m", false).unwrap_err();
    assert!(
        refused.to_string().contains("\"before-first-apply\" using apps/v1: .spec.replicas"),
        "{refused}"
    );
}

#[test]
fn the_last_applied_configuration_is_written_as_kubectl_writes_it() {
    let mut created = deployment(1, json!([{"name": "a"}]));
    created["metadata"]["annotations"] = json!({LAST_APPLIED: "{}"});
    let live = updated(None, created, "kubectl-client-side-apply");
    let config =
        deployment(1, json!([{"name": "a", "args": ["a && b"], "resources": {"limits": {"cpu": 0.5}}}]));
    let result = applied(Some(&live), &config, "kubectl", true).unwrap();
    let text = result["metadata"]["annotations"][LAST_APPLIED].as_str().unwrap();
    assert!(text.contains(r"a \u0026\u0026 b") && text.contains(r#""cpu":0.5"#), "{text}");
    // It is dropped rather than making the object invalid.
    let large = deployment(1, json!([{"name": "a", "args": ["x".repeat(MAX_ANNOTATION_BYTES)]}]));
    let result = applied(Some(&live), &large, "kubectl", true).unwrap();
    assert_eq!(result["metadata"]["annotations"].get(LAST_APPLIED), None);
}

#[test]
fn reset_fields_are_not_owned() {
    let mut config = deployment(1, json!([{"name": "a"}]));
    config["status"] = json!({"replicas": 3});
    let reset = fields(&[&["status"]]);
    let object = apply(
        set(),
        id(DEPLOYMENT),
        None,
        &config,
        &writer("k", "2026-01-01T00:00:00Z"),
        false,
        Some(&reset),
    )
    .unwrap();
    assert_eq!(fields_of(&object, "k").get("f:status"), None);
}

#[test]
fn excess_update_managers_are_merged() {
    let mut live = updated(None, deployment(0, json!([{"name": "a"}])), "m00");
    for at in 1..15 {
        let mut new = live.clone();
        new["metadata"]["annotations"][format!("k{at}")] = "v".into();
        live = updated(Some(&live), new, &format!("m{at:02}"));
    }
    let entries = live["metadata"]["managedFields"].as_array().unwrap();
    assert_eq!(entries.len(), 10);
    assert!(entries.iter().any(|e| e["manager"] == "ancient-changes"));
}

#[test]
fn list_order_follows_the_applier() {
    let names = |object: &Value| -> Vec<String> {
        let list = object["spec"]["template"]["spec"]["containers"].as_array().unwrap();
        list.iter().map(|c| c["name"].as_str().unwrap().to_owned()).collect()
    };
    let list = |names: &[&str]| Value::from(names.iter().map(|n| json!({"name": n})).collect::<Vec<_>>());
    let live = updated(None, deployment(1, list(&["a", "b", "c", "d"])), "m");
    assert_eq!(
        names(&applied(Some(&live), &deployment(1, list(&["c", "a"])), "n", false).unwrap()),
        ["b", "c", "d", "a"]
    );
    assert_eq!(
        names(&applied(Some(&live), &deployment(1, list(&["x", "b"])), "n", false).unwrap()),
        ["a", "x", "b", "c", "d"]
    );
    assert_eq!(names(&applied(None, &deployment(1, list(&["x", "b"])), "n", false).unwrap()), ["x", "b"]);
}

fn config() -> impl Strategy<Value = Value> {
    let container = ("[a-c]", proptest::option::of("[x-z]"), proptest::option::of(1..3u16)).prop_map(
        |(name, image, port)| {
            let mut c = json!({"name": name});
            if let Some(image) = image {
                c["image"] = image.into();
            }
            if let Some(port) = port {
                c["ports"] = json!([{"containerPort": port}]);
            }
            c
        },
    );
    (proptest::collection::vec(container, 1..4), 0..3i32).prop_map(|(list, replicas)| {
        let mut seen = std::collections::BTreeSet::new();
        let list: Vec<Value> = list.into_iter().filter(|c| seen.insert(c["name"].to_string())).collect();
        deployment(replicas, list.into())
    })
}

proptest! {
    #[test]
    fn a_single_applier_gets_exactly_its_configuration(first in config(), second in config()) {
        let live = applied(None, &first, "m", false).unwrap();
        let result = applied(Some(&live), &second, "m", false).unwrap();
        prop_assert_eq!(without_managed(&result), second.clone());
        prop_assert_eq!(applied(Some(&result), &second, "m", false).unwrap(), result);
    }

    #[test]
    fn field_sets_round_trip_through_json(config in config()) {
        let set = typed::field_set(set(), id(DEPLOYMENT), &config);
        prop_assert_eq!(FieldSet::from_value(&set.to_value()).unwrap(), set);
    }

    #[test]
    fn set_algebra(a in config(), b in config()) {
        let a = typed::field_set(set(), id(DEPLOYMENT), &a);
        let b = typed::field_set(set(), id(DEPLOYMENT), &b);
        prop_assert_eq!(a.difference(&b).union(&a.intersection(&b)), a.clone());
        prop_assert!(a.difference(&b).intersection(&b).is_empty());
        prop_assert_eq!(a.union(&b), b.union(&a));
    }
}

#[test]
fn the_creator_owns_the_differences_from_an_empty_object() {
    use crate::managed_fields::{STRIPPED, compare};
    let duplicates = json!([{"name": "A", "value": "1"}, {"name": "A"}, {"name": "B\""}]);
    let container =
        json!({"name": "a", "env": duplicates, "ports": [{"containerPort": 80}], "resources": {}});
    let status = fields(&[&["status"]]);
    for containers in [Value::Null, json!([]), json!([container, {"name": "b", "args": ["x"]}])] {
        for reset in [None, Some(&status)] {
            let mut new = deployment(1, containers.clone());
            new["status"] = json!({"conditions": [{"type": "Available"}]});
            new["metadata"]["finalizers"] = json!(["example.com/a"]);
            let expected = compare(set(), id(DEPLOYMENT), &json!({}), &new).without(&STRIPPED, reset);
            track_update(set(), id(DEPLOYMENT), None, &mut new, &writer("m", "2026-01-01T00:00:00Z"), reset);
            assert_eq!(fields_of(&new, "m"), expected.added.join(expected.modified).to_value());
        }
    }
}
