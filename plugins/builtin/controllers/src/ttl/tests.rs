//! Clusters that grow and shrink.

use super::*;
use orlop_sdk::controller::serve;
use orlop_sdk::serde_json::{self, Value};

#[test]
fn steps_have_hysteresis() {
    let mut held = 0;
    let mut seconds = |nodes: usize| {
        held = step(held, nodes);
        STEPS[held].2
    };
    let sizes = [1, 100, 101, 95, 90, 89, 500, 501, 450, 449, 5_000, 1_799, 20_000, 9_500, 0];
    assert_eq!(sizes.map(&mut seconds), [0, 0, 15, 15, 15, 0, 15, 30, 30, 15, 300, 60, 600, 600, 0]);
}

#[test]
fn nodes_with_another_ttl_are_updated() {
    let node = |name: &str, ttl: Value| json!({"metadata": {"name": name, "uid": name, "annotations": ttl}});
    let nodes =
        [node("a", json!({ANNOTATION: "0"})), node("b", json!({ANNOTATION: "soon"})), node("c", Value::Null)];
    let request = json!({"now": 0, "items": [{"key": {"name": "nodes"}, "inputs": {"nodes": nodes}}]});
    let answer = serve(&Ttl, request.to_string().as_bytes()).unwrap();
    let plan = serde_json::from_slice::<Value>(&answer).unwrap()["plans"][0].clone();
    let names: Vec<&Value> = plan["writes"].as_array().unwrap().iter().map(|write| &write["name"]).collect();
    assert_eq!(names, ["b", "c"]);
    assert_eq!(plan["writes"][0]["body"]["metadata"]["annotations"][ANNOTATION], "0");
    assert_eq!(plan["memo"], json!({"step": 0}));
}
