//! Probe requests, which distinguish a controller that fails on one key from a controller that fails on all.
//!
//! The plans that they produce are discarded.

use crate::health::PROBE_BYTES;
use orlop_controller_manager::Declaration;
use orlop_plugin::Manifest;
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
    pub(super) fn new(manifest: &Manifest) -> Self {
        let declaration =
            manifest.controller.as_ref().and_then(|section| Declaration::parse(&section.0).ok());
        let inputs = declaration.iter().flat_map(|declared| &declared.inputs);
        let inputs: Map<String, Value> = inputs.map(|input| (input.name.clone(), json!([]))).collect();
        let object = declaration.as_ref().and_then(|declared| declared.primary.as_ref()).map(|primary| {
            json!({
                "apiVersion": primary.api_version,
                "metadata": {
                    "namespace": "default", "name": NAME, "uid": NAME, "resourceVersion": "1", "generation": 1,
                    "creationTimestamp": "1970-01-01T00:00:00Z",
                },
                "spec": {},
            })
        });
        let key = json!({ "namespace": "default", "name": NAME });
        let item = json!({ "key": key, "object": object, "inputs": inputs, "attempt": 0, "memo": null });
        let synthetic = json!({ "now": 0, "items": [item] }).to_string().into_bytes();
        Self { known_good: OnceLock::new(), synthetic }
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
