//! Probe requests, which distinguish a controller that fails on one key from a controller that fails on all.
//!
//! The plans that they produce are discarded.

use orlop_apimachinery::patch::merge_patch;
use orlop_controller_manager::Declaration;
use orlop_plugin_set::health::PROBE_BYTES;
use serde_json::{Map, Value, json};
use std::sync::OnceLock;

const NAME: &str = "orlop-probe";

/// The requests of one revision, each with its number of items.
pub(super) struct Probe {
    /// The first small request that the revision handled.
    known_good: OnceLock<(Vec<u8>, usize)>,
    /// One object with nothing but metadata, and no inputs.
    synthetic: Vec<u8>,
}

impl Probe {
    pub(super) fn new(declaration: &Declaration) -> Self {
        let object = |api_version: &str| {
            json!({
                "apiVersion": api_version,
                "metadata": {
                    "namespace": "default", "name": NAME, "uid": NAME, "resourceVersion": "1", "generation": 1,
                    "creationTimestamp": "1970-01-01T00:00:00Z",
                },
                "spec": {},
            })
        };
        let inputs: Map<String, Value> =
            declaration.inputs.iter().map(|input| (input.name.clone(), json!([]))).collect();
        let mut item = json!({
            "key": { "namespace": "default", "name": NAME },
            "object": declaration.primary.as_ref().map(|primary| object(&primary.api_version)),
            "inputs": inputs, "attempt": 0, "memo": null,
        });
        if let Some(primary) = declaration.primaries.first() {
            let key = json!({ "apiVersion": primary.api_version, "resource": primary.resource });
            merge_patch(&mut item, &json!({ "key": key, "object": object(&primary.api_version) }));
            merge_patch(&mut item, &json!({ "object": { "kind": primary.kind } }));
        }

        let request = if declaration.is_handler {
            merge_patch(&mut item, &json!({ "children": [] }));
            json!({ "now": 0, "seed": NAME, "items": [item] })
        } else {
            json!({ "now": 0, "items": [item] })
        };
        Self { known_good: OnceLock::new(), synthetic: request.to_string().into_bytes() }
    }

    /// Must be called after each successful call.
    pub(super) fn handled(&self, request: &[u8], items: usize) {
        if request.len() <= PROBE_BYTES {
            self.known_good.get_or_init(|| (request.to_vec(), items));
        }
    }

    /// The controller works if it handles one of these.
    pub(super) fn requests(&self) -> impl Iterator<Item = (&[u8], usize)> {
        let known = self.known_good.get().map(|(request, items)| (request.as_slice(), *items));
        known.into_iter().chain([(self.synthetic.as_slice(), 1)])
    }
}
