//! CRDs with a conversion webhook.

use super::crds::{CRDS, until};
use super::webhooks::{Mock, reviewer};
use super::*;
use std::sync::atomic::{AtomicBool, Ordering};

const V1: &str = "/apis/example.com/v1/namespaces/default/places";
const V2: &str = "/apis/example.com/v2/namespaces/default/places";
const CRD: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/places.example.com";

/// `hostPort` in v1 is `host` and `port` in v2.
fn convert(object: &Value, version: &str) -> Value {
    let mut new = object.clone();
    assert_ne!(
        object["apiVersion"], version,
        "the webhook was called for an object that needs no conversion"
    );
    new["apiVersion"] = version.into();
    let map = new.as_object_mut().unwrap();
    match version {
        "example.com/v2" => {
            let both = map.remove("hostPort").unwrap_or_else(|| ":".into());
            let (host, port) = both.as_str().unwrap().split_once(':').unwrap();
            map.insert("host".into(), host.into());
            map.insert("port".into(), port.into());
        }
        _ => {
            let part = |v: Option<Value>| v.and_then(|v| v.as_str().map(str::to_owned)).unwrap_or_default();
            let both = format!("{}:{}", part(map.remove("host")), part(map.remove("port")));
            map.insert("hostPort".into(), both.into());
        }
    }
    new
}

static FAILS: AtomicBool = AtomicBool::new(false);

async fn converter() -> Mock {
    reviewer(|_, review| {
        let request = &review["request"];
        let version = request["desiredAPIVersion"].as_str().unwrap();
        let objects = request["objects"].as_array().unwrap();
        let converted: Vec<Value> = objects.iter().map(|object| convert(object, version)).collect();
        let result = match FAILS.load(Ordering::SeqCst) {
            true => json!({"status": "Failure", "message": "not today"}),
            false => json!({"status": "Success"}),
        };
        json!({"apiVersion": review["apiVersion"], "kind": review["kind"],
            "response": {"uid": request["uid"], "convertedObjects": converted, "result": result}})
    })
    .await
}

fn definition(mock: &Mock) -> Value {
    let text = json!({"type": "string"});
    let version = |name: &str, storage: bool, properties: Value| {
        let fields: Vec<String> =
            properties.as_object().unwrap().keys().map(|key| format!(".{key}")).collect();
        let fields: Vec<Value> = fields.iter().map(|path| json!({"jsonPath": path})).collect();
        json!({"name": name, "served": true, "storage": storage, "selectableFields": fields,
            "schema": {"openAPIV3Schema": {"type": "object", "properties": properties}}})
    };
    let url = format!("https://{}/crdconvert", mock.address);
    json!({"metadata": {"name": "places.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
        "names": {"plural": "places", "kind": "Place"},
        "conversion": {"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1", "v1beta1"],
            "clientConfig": {"url": url, "caBundle": mock.bundle}}},
        "versions": [version("v1", true, json!({"hostPort": text})),
            version("v2", false, json!({"host": text, "port": text}))]}})
}

fn place(version: &str, name: &str, fields: Value) -> Value {
    let mut place =
        json!({"apiVersion": format!("example.com/{version}"), "kind": "Place", "metadata": {"name": name}});
    place.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    place
}

fn names(list: &Value) -> Vec<&str> {
    list["items"].as_array().unwrap().iter().map(|o| o["metadata"]["name"].as_str().unwrap()).collect()
}

#[test]
fn every_version_is_served_whatever_is_stored() {
    run(async {
        let (f, mock) = (start().await, converter().await);
        f.post(CRDS, &definition(&mock)).await.ok();
        until(&f, V2, 200).await;
        f.post(V1, &place("v1", "a", json!({"hostPort": "localhost:8080"}))).await.ok();
        assert!(mock.asked().is_empty(), "nothing needed conversion");
        let seen = f.get(&format!("{V2}/a")).await.ok();
        assert_eq!(
            (&seen["host"], &seen["port"], &seen["hostPort"]),
            (&"localhost".into(), &"8080".into(), &Value::Null)
        );
        assert_eq!(seen["apiVersion"], "example.com/v2");
        f.get(&format!("{V2}/a")).await.ok();
        assert_eq!(mock.asked().len(), 1, "conversion results are cached");

        // The storage version changes, and existing objects stay as they are.
        let change = json!([{"op": "replace", "path": "/spec/versions/0/storage", "value": false},
            {"op": "replace", "path": "/spec/versions/1/storage", "value": true}]);
        let crd = f.patch(CRD, "json-patch+json", &change).await.ok();
        assert_eq!(crd["status"]["storedVersions"], json!(["v1", "v2"]));
        let made = f.post(V1, &place("v1", "b", json!({"hostPort": "example:1"}))).await.ok();
        assert_eq!((&made["hostPort"], &made["apiVersion"]), (&"example:1".into(), &"example.com/v1".into()));
        for (path, field, values) in
            [(V1, "hostPort", ["localhost:8080", "example:1"]), (V2, "host", ["localhost", "example"])]
        {
            let list = f.get(path).await.ok();
            assert_eq!(names(&list), ["a", "b"]);
            let found: Vec<&str> =
                list["items"].as_array().unwrap().iter().map(|o| o[field].as_str().unwrap()).collect();
            assert_eq!(found, values);
        }

        // Writes work in any version, and so do selectors on that version's fields.
        f.patch(&format!("{V2}/a"), "merge-patch+json", &json!({"port": "9"})).await.ok();
        assert_eq!(f.get(&format!("{V1}/a")).await.ok()["hostPort"], "localhost:9");
        let applied = place("v1", "b", json!({"hostPort": "example:2"}));
        f.patch(&format!("{V1}/b?fieldManager=me&force=true"), "apply-patch+yaml", &applied).await.ok();
        assert_eq!(f.get(&format!("{V2}/b")).await.ok()["port"], "2");
        // A field that `me` owns in one version is not available to another manager in the other version.
        let other = place("v2", "b", json!({"host": "example", "port": "3"}));
        let conflict =
            f.patch(&format!("{V2}/b?fieldManager=you"), "apply-patch+yaml", &other).await.refused(409);
        assert!(conflict.ends_with("conflict with \"me\": .hostPort"), "{conflict}");
        let taken =
            f.patch(&format!("{V2}/b?fieldManager=you&force=true"), "apply-patch+yaml", &other).await.ok();
        let owners = taken["metadata"]["managedFields"].as_array().unwrap().iter();
        assert_eq!(owners.map(|owner| &owner["manager"]).collect::<Vec<_>>(), ["you"]);
        f.patch(&format!("{V1}/b?fieldManager=me&force=true"), "apply-patch+yaml", &applied).await.ok();
        assert_eq!(names(&f.get(&format!("{V1}?fieldSelector=hostPort%3Dexample:2")).await.ok()), ["b"]);
        assert_eq!(names(&f.get(&format!("{V2}?fieldSelector=port%3D9")).await.ok()), ["a"]);
        f.get(&format!("{V2}?fieldSelector=hostPort%3Dx")).await.refused(400);
        f.delete(&format!("{V1}?fieldSelector=hostPort%3Dexample:2"), None).await.ok();
        assert_eq!(names(&f.get(V2).await.ok()), ["a"]);
    });
}

#[test]
fn watchers_see_their_version_and_failures_are_reported() {
    run(async {
        let (f, mock) = (start().await, converter().await);
        let mut body = definition(&mock);
        body["spec"]["versions"][0]["served"] = false.into();
        f.post(CRDS, &body).await.ok();
        until(&f, V2, 200).await;
        f.get(V1).await.refused(404);
        let mut all = f.watch(&format!("{V2}?watch=true"), &[]).await;
        let mut some = f.watch(&format!("{V2}?watch=true&fieldSelector=port%3D2"), &[]).await;
        f.post(V2, &place("v2", "a", json!({"host": "h", "port": "1"}))).await.ok();
        let event = all.next().await.unwrap();
        assert_eq!((&event["type"], &event["object"]["host"]), (&"ADDED".into(), &"h".into()));
        f.patch(&format!("{V2}/a"), "merge-patch+json", &json!({"port": "2"})).await.ok();
        assert_eq!(some.brief().await, ("ADDED".into(), "a".into()));
        assert_eq!(all.next().await.unwrap()["object"]["port"], "2");
        let deleted = f.delete(&format!("{V2}/a"), None).await;
        deleted.ok();
        let event = some.next().await.unwrap();
        assert_eq!((&event["type"], &event["object"]["port"]), (&"DELETED".into(), &"2".into()));

        FAILS.store(true, Ordering::SeqCst);
        let refusal = f.post(V2, &place("v2", "b", json!({"host": "h", "port": "1"}))).await.refused(500);
        assert_eq!(refusal, "conversion webhook for example.com/v2, Kind=Place failed: not today");
        FAILS.store(false, Ordering::SeqCst);
        // The CRD can be deleted even though its conversion webhook is gone.
        f.post(V2, &place("v2", "b", json!({"host": "h", "port": "1"}))).await.ok();
        FAILS.store(true, Ordering::SeqCst);
        f.delete(CRD, None).await.ok();
        until(&f, CRD, 404).await;
        FAILS.store(false, Ordering::SeqCst);
    });
}
