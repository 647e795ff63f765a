//! Admission plugins, both well-behaved and misbehaving.
//!
//! A verdict has 20 bytes: the case of its outcome (allow, deny, ask or fail, from 0), the address and length of the
//! outcome's value, and the address and length of its messages.

use crate::{module, world};
use serde_json::Value;

/// Allows every request.
pub const ALLOW: &str = "
    (local $i i32)
    (block $done (loop $next
        (br_if $done (i32.ge_u (local.get $i) (local.get $len)))
        (i32.store8 (i32.add (i32.const 8192) (i32.mul (local.get $i) (i32.const 20))) (i32.const 0))
        (local.set $i (i32.add (local.get $i) (i32.const 1)))
        (br $next)))
    (i32.store (i32.const 64) (i32.const 8192))
    (i32.store (i32.const 68) (local.get $len))
    (i32.const 64)";

/// Allows every request, long after its deadline.
pub const LATE: &str = "
    (local $i i32) (local $n i64)
    (local.set $n (i64.const 10000000000))
    (loop $more
        (br_if $more (i64.ne (local.tee $n (i64.sub (local.get $n) (i64.const 1))) (i64.const 0))))
    (block $done (loop $next
        (br_if $done (i32.ge_u (local.get $i) (local.get $len)))
        (i32.store8 (i32.add (i32.const 8192) (i32.mul (local.get $i) (i32.const 20))) (i32.const 0))
        (local.set $i (i32.add (local.get $i) (i32.const 1)))
        (br $next)))
    (i32.store (i32.const 64) (i32.const 8192))
    (i32.store (i32.const 68) (local.get $len))
    (i32.const 64)";

/// Denies every request, without a message.
pub const DENY: &str = "
    (local $i i32)
    (block $done (loop $next
        (br_if $done (i32.ge_u (local.get $i) (local.get $len)))
        (i32.store8 (i32.add (i32.const 8192) (i32.mul (local.get $i) (i32.const 20))) (i32.const 1))
        (local.set $i (i32.add (local.get $i) (i32.const 1)))
        (br $next)))
    (i32.store (i32.const 64) (i32.const 8192))
    (i32.store (i32.const 68) (local.get $len))
    (i32.const 64)";

/// Misbehaving bodies of `mutate`, each with the text that the error must contain.
pub const BAD: &[(&str, &str, &str)] = &[
    ("trap", "unreachable", "Trap"),
    ("out of bounds", "(i32.load (i32.const -16))", "Trap"),
    ("spin", "(loop $forever (br $forever)) unreachable", "Deadline"),
    ("valid but late", LATE, "Deadline"),
    ("recursion", "(call $recurse (i32.const 0))", "Trap"),
    (
        "greed",
        "(loop $more (drop (memory.grow (i32.const 16))) (br $more)) unreachable",
        "MemoryLimit",
    ),
    (
        "too few verdicts",
        "(i32.store (i32.const 64) (i32.const 8192)) (i32.store (i32.const 68) (i32.const 0)) (i32.const 64)",
        "BadOutput",
    ),
    (
        "a list beyond the memory",
        "(i32.store (i32.const 64) (i32.const -64)) (i32.store (i32.const 68) (i32.const 1000)) (i32.const 64)",
        "BadOutput",
    ),
    (
        "a huge list",
        "(i32.store (i32.const 64) (i32.const 0)) (i32.store (i32.const 68) (i32.const 2147483647)) (i32.const 64)",
        "BadOutput",
    ),
    ("a result beyond the memory", "(i32.const -4)", "BadOutput"),
    (
        "many strings over the same bytes",
        "(local $i i32)
         (drop (memory.grow (i32.const 64)))
         (loop $next
            (i32.store (i32.add (i32.const 131076) (i32.mul (local.get $i) (i32.const 20))) (i32.const 3000000))
            (i32.store (i32.add (i32.const 131080) (i32.mul (local.get $i) (i32.const 20))) (i32.const 1000000))
            (local.set $i (i32.add (local.get $i) (i32.const 1)))
            (br_if $next (i32.lt_u (local.get $i) (i32.const 100000))))
         (i32.store (i32.const 8204) (i32.const 131072))
         (i32.store (i32.const 8208) (i32.const 100000))
         (i32.store (i32.const 64) (i32.const 8192))
         (i32.store (i32.const 68) (i32.const 1))
         (i32.const 64)",
        "BadOutput",
    ),
];

/// A manifest of an admission plugin that mutates pods.
pub fn manifest(name: &str) -> String {
    format!(
        r#"{{"manifestVersion": 1, "name": "{name}", "kind": "admission",
            "world": "orlop:admission/admission@2.0.0",
            "limits": {{"memoryBytes": 16777216, "deadlineMilliseconds": 100}},
            "admission": {{"phases": ["mutate"],
                "rules": [{{"operations": ["CREATE"], "apiGroups": [""], "resources": ["pods"]}}]}}}}"#
    )
}

/// A plugin with `body` as its `mutate` ($ptr and $len are the list of requests).
pub fn plugin(name: &str, body: &str) -> Vec<u8> {
    build(&manifest(name), "", "(i32.const 32)", body)
}

/// A plugin whose `init` returns an error.
pub fn refusing(name: &str) -> Vec<u8> {
    let init = "(i32.store8 (i32.const 96) (i32.const 1))
        (i32.store (i32.const 100) (i32.const 128)) (i32.store (i32.const 104) (i32.const 4)) (i32.const 96)";
    build(&manifest(name), "", init, ALLOW)
}

/// A plugin with an additional import.
pub fn importing(name: &str, import: &str) -> Vec<u8> {
    build(
        &manifest(name),
        &format!("(import \"{import}\" \"get\" (func (result i32)))"),
        "(i32.const 32)",
        ALLOW,
    )
}

/// Builds a module from the given parts.
pub fn build(manifest: &str, imports: &str, init: &str, mutate: &str) -> Vec<u8> {
    with_phases(manifest, imports, init, mutate, ALLOW)
}

/// Like `build`, with a body for `validate` too.
pub fn with_phases(manifest: &str, imports: &str, init: &str, mutate: &str, validate: &str) -> Vec<u8> {
    let text = format!(
        r#"(module
            {imports}
            (memory (export "memory") 2)
            (data (i32.const 128) "no!!")
            (global $next (mut i32) (i32.const 16384))
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
                (local $at i32)
                (local.set $at (i32.and (i32.add (global.get $next) (i32.const 7)) (i32.const -8)))
                (global.set $next (i32.add (local.get $at) (local.get 3)))
                (if (i32.gt_u (global.get $next) (i32.const 65536)) (then (global.set $next (i32.const 16384))))
                (local.get $at))
            (func $recurse (param i32) (result i32)
                (i32.add (i32.const 1) (call $recurse (i32.add (local.get 0) (i32.const 1)))))
            (func (export "orlop:types/lifecycle@1.0.0#init") (param i32 i32) (result i32) {init})
            (func (export "orlop:types/lifecycle@1.0.0#self-test") (result i32) (i32.const 32))
            (func (export "orlop:admission/plugin@2.0.0#mutate") (param $ptr i32) (param $len i32) (result i32) {mutate})
            (func (export "orlop:admission/plugin@2.0.0#validate") (param $ptr i32) (param $len i32) (result i32) {validate})
        )"#
    );
    module(&text, &world("admission", "admission"), manifest)
}

/// A plugin for one request at a time. It decides by the `status` of the first pair whose text occurs in the request's
/// attributes or object. It allows the request if that status is empty, or if no text occurs. As in a recording,
/// `{"queries": [...]}` asks and `{"error": "..."}` fails. Any other status denies.
pub fn scripted(manifest: &str, script: &[(&str, &str)]) -> Vec<u8> {
    const DATA: usize = 1024;
    const CONTAINS: &str = "
        (func $contains (param $list i32) (param $text i32) (param $size i32) (result i32)
            (local $at i32) (local $i i32)
            (loop $next
                (if (i32.eq (local.get $i) (local.get $size)) (then (return (i32.const 1))))
                (if (i32.gt_u (i32.add (local.get $at) (local.get $size)) (i32.load offset=4 (local.get $list)))
                    (then (return (i32.const 0))))
                (if (i32.eq (i32.load8_u (i32.add (local.get $text) (local.get $i)))
                        (i32.load8_u (i32.add (i32.load (local.get $list)) (i32.add (local.get $at) (local.get $i)))))
                    (then (local.set $i (i32.add (local.get $i) (i32.const 1))))
                    (else (local.set $i (i32.const 0)) (local.set $at (i32.add (local.get $at) (i32.const 1)))))
                (br $next))
            unreachable)";

    let mut data = String::new();
    let mut body =
        "(i32.store (i32.const 64) (i32.const 8192)) (i32.store (i32.const 68) (i32.const 1))".to_owned();
    for (text, status) in script.iter().chain(&[("", "")]) {
        let arguments = format!("(i32.const {}) (i32.const {})", DATA + data.len(), text.len());
        data.push_str(text);

        let (case, value) = outcome(status);
        body.push_str(&format!(
            "(if (i32.or (call $contains (i32.add (local.get $ptr) (i32.const 64)) {arguments})
                         (call $contains (i32.add (local.get $ptr) (i32.const 88)) {arguments}))
                (then (i32.store8 (i32.const 8192) (i32.const {case}))
                      (i32.store (i32.const 8196) (i32.const {}))
                      (i32.store (i32.const 8200) (i32.const {}))
                      (return (i32.const 64))))",
            DATA + data.len(),
            value.len()
        ));
        data.push_str(&value);
    }
    body.push_str("unreachable");

    let definitions = format!("(data (i32.const {DATA}) {data:?}) {CONTAINS}");
    with_phases(manifest, &definitions, "(i32.const 32)", &body, &body)
}

/// Returns the case and the value of the outcome that a script's status stands for.
fn outcome(status: &str) -> (u8, String) {
    let parsed: Value = serde_json::from_str(status).unwrap_or_default();
    match (parsed.get("queries"), parsed["error"].as_str()) {
        (_, Some(error)) => (3, error.to_owned()),
        (Some(queries), None) => (2, queries.to_string()),
        (None, None) => (u8::from(!status.is_empty()), status.to_owned()),
    }
}
