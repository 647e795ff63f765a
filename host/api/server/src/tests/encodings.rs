//! Whatever the API accepts can be read in every encoding, and by the typed clients of a node.

use super::*;
use k8s_openapi::api::core::v1 as core;
use orlop_apimachinery::schema::{Resolved, Shape, StructType};
use orlop_cacher::storage as stored;
use orlop_registry::schemas;
use orlop_store::{Op, Txn};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

const SEEDS: u64 = 60;
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

/// Generates values that have the right JSON type, in the spellings that decoders disagree about.
struct Generator(StdRng);

impl Generator {
    fn object(&mut self, of: &StructType, depth: u32) -> Value {
        // Large types get as many fields as small ones.
        let chance = (3.0 / of.fields.len().max(1) as f64).min(0.9);
        let fields: Vec<_> = of.fields.iter().filter(|_| depth < 9 && self.0.random_bool(chance)).collect();
        fields
            .into_iter()
            .map(|field| (field.name.to_string(), self.value(&field.node.shape, depth)))
            .collect()
    }

    fn value(&mut self, shape: &Shape, depth: u32) -> Value {
        if self.0.random_bool(0.03) {
            return Value::Null;
        }

        let choices = match schemas().resolve(shape) {
            Resolved::Struct(_, of) => return self.object(of, depth + 1),
            Resolved::Shape(Shape::List(item)) => {
                return (0..self.0.random_range(0..3)).map(|_| self.value(&item.shape, depth)).collect();
            }
            Resolved::Shape(Shape::Map(item)) => {
                let keys = ["a", "é\"\n"].into_iter().take(self.0.random_range(0..3));
                return keys.map(|key| (key, self.value(&item.shape, depth))).collect();
            }
            Resolved::Shape(scalar) => scalars(scalar),
        };
        choices.as_array().unwrap().choose(&mut self.0).unwrap().clone()
    }
}

fn scalars(shape: &Shape) -> Value {
    match shape {
        Shape::Bytes => json!(["", "YQ==", "YR==", "YWJ=", "YWJj\nZGVm\n", "YW\r\nI\n=", "\n", "+/+/"]),
        Shape::Time | Shape::MicroTime => json!([
            "2024-02-29T23:59:60Z",
            "2024-01-01T00:00:00.123456789+05:30",
            "1969-12-31T23:59:59.5Z",
            "0001-01-01T00:00:00Z",
            "0000-01-01T00:00:00+01:00",
            "9999-12-30T00:00:00Z",
        ]),
        Shape::Duration => json!(["1m30s", "0s", "1.5h"]),
        Shape::Bool => json!([true, false]),
        Shape::Int32 => json!([0, 1, -1, i32::MAX, i32::MIN]),
        Shape::Int64 => json!([0, 1, -1, i64::MAX, i64::MIN]),
        Shape::Number => json!([0, -0.5, 1e300, 7]),
        Shape::IntOrString => json!([0, -1, i32::MAX, "", "25%", "7"]),
        Shape::Quantity => json!([1, 0.5, "1e3", " 1Gi ", "-1m", "100E", "0.000000001", "+1"]),
        Shape::Any => json!([{}, {"a": [null, 1.5]}]),
        _ => json!(["", "a", "two\nlines", "\u{0}\u{2028}\\\"", "😀"]),
    }
}

/// Decodes the kinds that a node reads as it does.
fn typed(kind: &str, object: &Value) -> Result<(), serde_json::Error> {
    fn parse<T: serde::de::DeserializeOwned>(object: &Value) -> Result<(), serde_json::Error> {
        serde_json::from_str::<T>(&object.to_string()).map(drop)
    }

    match kind {
        "ConfigMap" => parse::<core::ConfigMap>(object),
        "Node" => parse::<core::Node>(object),
        "PersistentVolume" => parse::<core::PersistentVolume>(object),
        "PersistentVolumeClaim" => parse::<core::PersistentVolumeClaim>(object),
        "Pod" => parse::<core::Pod>(object),
        "Secret" => parse::<core::Secret>(object),
        "Service" => parse::<Option<core::ServiceSpec>>(&object["spec"]),
        _ => Ok(()),
    }
}

/// Validation only rejects more, so it is left out. Stored objects are also encoded without it.
#[test]
fn every_object_that_decodes_can_be_encoded() {
    let mut accepted = 0;

    for row in orlop_registry::built_in() {
        let Some(id) = schemas().by_kind(&row.gvk()) else { continue };
        for seed in 0..SEEDS {
            let mut object = Generator(StdRng::seed_from_u64(seed)).object(schemas().get(id).unwrap(), 0);
            (object["apiVersion"], object["kind"]) =
                (row.gvk().api_version().into(), (*row.gvk().kind).into());
            if schemas().normalize(id, &mut object).is_err() {
                continue;
            }
            accepted += 1;

            let context = format!("{} with seed {seed}: {object}", row.gvk());
            let mut again = object.clone();
            schemas().normalize(id, &mut again).expect(&context);
            assert_eq!(again, object, "{context}");

            let yaml = orlop_yaml::first(orlop_yaml::to_string(&object).as_bytes()).expect(&context);
            assert_eq!(yaml.unwrap().to_value().expect(&context).0, object, "{context}");
            typed(&row.gvk().kind, &object).expect(&context);

            if schemas().has_protobuf(id) {
                let mut message = Vec::new();
                schemas().encode_protobuf(id, object.to_string().as_bytes(), &mut message).expect(&context);

                // Metrics are never written.
                if row.gvk().group != "metrics.k8s.io" {
                    let mut decoded = schemas().decode_protobuf(id, &message).expect(&context);
                    schemas().normalize(id, &mut decoded).expect(&context);
                }
            }
        }
    }
    assert!(accepted > 40 * SEEDS, "only {accepted} objects were accepted");
}

async fn is_served_as_protobuf(f: &Fixture, path: &str) -> bool {
    let list = f.call(Caller::Admin, "GET", path, &[("accept", PROTOBUF)], "").await;

    let mut watch = f.watch(&format!("{path}?watch=true"), &[("accept", PROTOBUF)]).await;
    let frame = watch.body.frame().await.unwrap().unwrap().into_data().unwrap();
    list.code == 200 && frame.windows(5).any(|bytes| bytes == b"ADDED")
}

#[test]
fn base64_is_stored_in_its_canonical_form() {
    run(async {
        let f = start().await;
        for (path, field) in [(MAPS, "binaryData"), ("/api/v1/namespaces/default/secrets", "data")] {
            let object = json!({"metadata": {"name": "wrapped"}, field: {"a": "YWJj\r\nZB==\n"}});
            assert_eq!(f.post(path, &object).await.ok()[field]["a"], "YWJjZA==");
            assert!(is_served_as_protobuf(&f, path).await);
        }
    });
}

#[test]
fn what_earlier_releases_stored_is_served() {
    run(async {
        let f = start().await;
        let metadata =
            json!({"name": "old", "namespace": "default", "deletionTimestamp": "-001-12-31T23:00:00Z"});
        let old = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "immutable": true});
        let mut wrapped = json!({"binaryData": {"a": "YWJj\nZA==\n"}, "metadata": {"name": "wrapped", "namespace": "default"}});
        (wrapped["apiVersion"], wrapped["kind"], wrapped["immutable"]) =
            ("v1".into(), "ConfigMap".into(), true.into());

        for object in [old, wrapped] {
            let key = stored::key("configmaps", "default", object["metadata"]["name"].as_str().unwrap());
            f.store.txn(Txn::of([Op::Put { key, value: stored::encode(&object).unwrap() }])).await.unwrap();
        }
        assert!(is_served_as_protobuf(&f, MAPS).await);
    });
}
