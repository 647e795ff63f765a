//! A small cluster for the tests of single parts. Its profile has no plugins, so every pod fits every node.

use crate::placement::{Placer, WaitingPod};
use crate::pod::Uid;
use crate::profile::Profile;
use orlop_apimachinery::Object;
use orlop_apimachinery::patch::merge_patch;
use serde_json::{Value, json};
use std::sync::Arc;

pub(crate) fn placer(nodes: &[&str]) -> Placer {
    let mut placer = Placer::new(vec![Profile::new("default-scheduler".to_owned(), Vec::new())], 7);
    for name in nodes {
        placer.node(name, Some(&Object::from_value(&json!({"metadata": {"name": name}})).unwrap()));
    }
    placer
}

/// Adds an unbound pod to the namespace `ns`. Its name is its UID.
pub(crate) fn add_pod(placer: &mut Placer, uid: &Uid, mut metadata: Value) -> WaitingPod {
    merge_patch(&mut metadata, &json!({"namespace": "ns", "name": uid, "uid": uid}));
    let object = Arc::new(Object::from_value(&json!({"metadata": metadata, "spec": {}})).unwrap());

    let facts = placer.facts(&object);
    let parsed = placer.classify(&object, &facts);
    placer.store_unbound(uid, &object, parsed).unwrap()
}
