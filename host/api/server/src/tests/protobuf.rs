//! Protobuf responses, which typed Go clients prefer.

use super::*;
use orlop_apimachinery::Gvk;
use orlop_apimachinery::schema::protobuf::{Envelope, envelope};
use orlop_registry::schemas;

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

impl Fixture {
    async fn bytes(&self, path: &str, accept: &str) -> (u16, String, Bytes) {
        let response = self.send(Caller::Admin, "GET", path, &[("accept", accept)], "").await;
        let kind = response.headers()["content-type"].to_str().unwrap().to_owned();
        let code = response.status().as_u16();
        (code, kind, response.into_body().collect().await.unwrap().to_bytes())
    }
}

/// Decodes the kind and the object of a body.
fn read(body: &[u8]) -> (Gvk, Value) {
    let Envelope { gvk, raw } = envelope(body).unwrap();
    let id = schemas().by_kind(&gvk).unwrap();
    let mut object = schemas().decode_protobuf(id, raw).unwrap();
    schemas().normalize(id, &mut object).unwrap();
    (gvk, object)
}

#[test]
fn objects_lists_and_errors_are_encoded_as_protobuf() {
    run(async {
        let f = start().await;
        f.post(MAPS, &config_map("m", json!({"a": "b"}), "1")).await.ok();
        f.post(PODS, &pod("p")).await.ok();
        let both = format!("{PROTOBUF},application/json");
        for path in [format!("{MAPS}/m"), format!("{PODS}/p")] {
            let (code, kind, body) = f.bytes(&path, &both).await;
            assert_eq!((code, kind.as_str()), (200, PROTOBUF));
            let mut json = f.get(&path).await.ok();
            let (gvk, object) = read(&body);
            assert_eq!((&*gvk.version, &*gvk.kind), ("v1", json["kind"].as_str().unwrap()));
            let map = json.as_object_mut().unwrap();
            map.remove("kind");
            map.remove("apiVersion");
            assert_eq!(object, json);
        }
        let (_, _, body) = f.bytes(MAPS, &both).await;
        let (gvk, list) = read(&body);
        let names =
            list["items"].as_array().unwrap().iter().map(|map| map["metadata"]["name"].as_str().unwrap());
        assert!(gvk.kind == "ConfigMapList" && names.collect::<Vec<_>>().contains(&"m"));
        assert!(list["metadata"]["resourceVersion"].is_string());
        let (code, _, body) = f.bytes(&format!("{MAPS}/none"), &both).await;
        let (gvk, status) = read(&body);
        assert_eq!((code, &*gvk.kind, &status["reason"]), (404, "Status", &"NotFound".into()));
        let (_, kind, body) = f.bytes("/apis/apps/v1", &both).await;
        assert_eq!((kind.as_str(), &*read(&body).0.kind), (PROTOBUF, "APIResourceList"));
        // In Go, the verbs are a message that contains a list.
        let verbs = b"\x22\x14\x0a\x03get\x0a\x05patch\x0a\x06update";
        assert!(body.windows(verbs.len()).any(|at| at == verbs));
        // A Table has no protobuf encoding.
        let table = format!("{PROTOBUF};as=Table;v=v1;g=meta.k8s.io");
        assert_eq!(f.bytes(MAPS, &table).await.0, 406);
        let (_, kind, _) =
            f.bytes(MAPS, &format!("{table},application/json;as=Table;v=v1;g=meta.k8s.io")).await;
        assert_eq!(kind, "application/json");
        let partial = format!("{PROTOBUF};as=PartialObjectMetadataList;v=v1;g=meta.k8s.io");
        let (_, _, body) = f.bytes(MAPS, &partial).await;
        assert_eq!(&*envelope(&body).unwrap().gvk.kind, "PartialObjectMetadataList");
    });
}

#[test]
fn events_are_length_prefixed() {
    run(async {
        let f = start().await;
        f.post(MAPS, &config_map("m", json!({}), "1")).await.ok();
        let path = format!("{MAPS}?watch=true&fieldSelector=metadata.name%3Dm&timeoutSeconds=1");
        let (code, kind, stream) = f.bytes(&path, &format!("{PROTOBUF};stream=watch")).await;
        assert_eq!((code, kind.as_str()), (200, "application/vnd.kubernetes.protobuf;stream=watch"));
        let (head, rest) = stream.split_at(4);
        let frame = &rest[..u32::from_be_bytes(head.try_into().unwrap()) as usize];
        // `type` is field 1, `object` field 2, and its `raw` field 1.
        assert_eq!(frame[..7], [10, 5, b'A', b'D', b'D', b'E', b'D']);
        let start = frame.windows(4).position(|at| at == b"k8s\0").unwrap();
        assert_eq!(read(&frame[start..]).1["metadata"]["name"], "m");
    });
}

#[test]
fn crd_schemas_use_the_go_message_layout() {
    run(async {
        let f = start().await;
        let schema = json!({"type": "object", "properties": {
            "a": {"type": "array", "items": {"type": "string"}},
            "b": {"type": "object", "additionalProperties": {"type": "integer"}}}});
        let definition = json!({"metadata": {"name": "as.example.com"}, "spec": {"group": "example.com",
            "scope": "Cluster", "names": {"plural": "as", "kind": "A"}, "versions": [{"name": "v1",
                "served": true, "storage": true, "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": schema}}]}});
        f.post(crds::CRDS, &definition).await.ok();
        let (_, kind, body) = f.bytes(&format!("{}/as.example.com", crds::CRDS), PROTOBUF).await;
        assert_eq!(kind, PROTOBUF);
        for message in
            [&b"\xc2\x01\x0a\x0a\x08\x2a\x06string"[..], b"\xf2\x01\x0d\x08\x01\x12\x09\x2a\x07integer"]
        {
            assert!(body.windows(message.len()).any(|at| at == message), "{}", message.escape_ascii());
        }
        let version = &read(&body).1["spec"]["versions"][0];
        assert_eq!(version["schema"]["openAPIV3Schema"], schema);
        assert_eq!(version["subresources"], json!({"status": {}}));
    });
}
