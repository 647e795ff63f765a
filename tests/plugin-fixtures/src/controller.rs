//! Minimal controllers in WebAssembly text that reconcile one object at a time.

mod handler;

pub use handler::handler;

use crate::{module, world};
use serde_json::json;
use std::fmt::Write as _;

/// A plan that does nothing, for one key.
pub const ONE: &str = r#"{"plans": [{}]}"#;

/// Misbehaving code that `reconcile` runs before or instead of returning, each with the text that the error must
/// contain.
pub const BAD: &[(&str, &str, &str)] = &[
    ("traps", "unreachable", "Trap"),
    ("loops", "(loop $forever (br $forever))", "Deadline"),
    (
        "answers late",
        "(local.set $n (i64.const 10000000000))
         (loop $more
            (br_if $more (i64.ne (local.tee $n (i64.sub (local.get $n) (i64.const 1))) (i64.const 0))))",
        "Deadline",
    ),
    ("calls itself without end", "(drop (call $recurse (i32.const 0)))", "Trap"),
    ("eats memory", "(loop $more (drop (memory.grow (i32.const 16))) (br $more))", "MemoryLimit"),
];

/// A controller named `Clerk` that runs `first`, then returns `answer`.
pub fn clerk(answer: &str, first: &str) -> Vec<u8> {
    build("", answer, first)
}

/// The same controller, with an import that no host provides.
pub fn importing() -> Vec<u8> {
    build("(import \"other:sockets/tcp@0.2.0\" \"connect\" (func (result i32)))", ONE, "")
}

/// Builds a controller from a manifest and a text module that exports the controller world.
pub fn assemble(text: &str, manifest: &str) -> Vec<u8> {
    module(text, &world("controller", "controller"), manifest)
}

/// A handler with a finalizer, a metric, and the CRD of Widgets, which have one string `field`.
pub fn widgets(field: &str) -> Vec<u8> {
    widgets_with_finalizer(field, "example.org/cleanup")
}

/// The same handler with another finalizer, or with none if that is empty.
pub fn widgets_with_finalizer(field: &str, finalizer: &str) -> Vec<u8> {
    let schema = json!({ "type": "object", "properties": { field: { "type": "string" } } });
    let manifest = json!({
        "manifestVersion": 1, "name": "Widgets", "kind": "controller",
        "world": "orlop:handler/controller@1.0.0", "queries": {},
        "permissions": [{ "apiGroups": ["example.org"], "resources": ["widgets"], "verbs": ["patch"] }],
        "metrics": [{ "name": "widgets_total", "type": "counter" }],
        "controller": { "name": "widgets", "primaries": [{
            "apiVersion": "example.org/v1", "resource": "widgets", "kind": "Widget", "finalizer": finalizer,
        }] },
        "customResourceDefinitions": [{
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": { "name": "widgets.example.org" },
            "spec": {
                "group": "example.org", "scope": "Namespaced", "names": { "plural": "widgets", "kind": "Widget" },
                "versions": [{ "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": schema } }],
            },
        }],
    });
    handler(&manifest.to_string(), &json!({}))
}

fn code(imports: &str, answer: &str, first: &str) -> String {
    let text = answer.bytes().fold(String::new(), |mut text, byte| {
        write!(text, "\\{byte:02x}").unwrap();
        text
    });
    let length = answer.len();
    // Leave space for a request after the response.
    let room = (1024 + length).next_multiple_of(1 << 16);
    let pages = room / (1 << 16) + 16;
    format!(
        r#"(module
            {imports}
            (memory (export "memory") {pages})
            (data (i32.const 1024) "{text}")
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const {room}))
            (func $recurse (param i32) (result i32)
                (i32.add (i32.const 1) (call $recurse (i32.add (local.get 0) (i32.const 1)))))
            (func (export "orlop:types/lifecycle@1.0.0#init") (param i32 i32) (result i32) (i32.const 32))
            (func (export "orlop:types/lifecycle@1.0.0#self-test") (result i32) (i32.const 32))
            (func (export "orlop:controller/reconciler@1.0.0#reconcile") (param i32 i32) (result i32)
                (local $n i64)
                {first}
                (i32.store (i32.const 68) (i32.const 1024))
                (i32.store (i32.const 72) (i32.const {length}))
                (i32.const 64)))"#
    )
}

fn build(imports: &str, answer: &str, first: &str) -> Vec<u8> {
    let manifest = json!({
        "manifestVersion": 1, "name": "Clerk", "kind": "controller",
        "world": "orlop:controller/controller@1.0.0",
        "limits": { "memoryBytes": 16 << 20, "deadlineMilliseconds": 200 },
        "permissions": [{ "apiGroups": [""], "resources": ["configmaps"], "verbs": ["patch"] }],
        "controller": {
            "name": "clerk", "batch": 1, "primary": { "apiVersion": "v1", "resource": "configmaps" },
            "watches": [{ "apiVersion": "v1", "resource": "configmaps", "keys": [{ "by": "self" }] }],
        },
    });
    assemble(&code(imports, answer, first), &manifest.to_string())
}
