//! Minimal scheduler plugins (interface 2.0) in WebAssembly text, as a toolchain would emit them.
//!
//! Unless a body is given, every function returns zeros: no bits, no classes, allowed, the host binds.

use crate::{module, repository};
use wit_parser::Resolve;

/// Optional interfaces.
pub const OPTIONAL: [&str; 5] = ["overlay", "objects", "queue", "placing", "preemption"];

/// Interface, function, flat parameters and result.
const FUNCTIONS: [(&str, &str, &str, bool); 22] = [
    ("plugin", "sync", "i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32", true),
    ("plugin", "prepare", "i32 i32 i32", true),
    ("plugin", "release", "i32", false),
    ("plugin", "filter", "i32 i32 i32", true),
    ("plugin", "score", "i32 i32 i32", true),
    ("plugin", "score-raw", "i32 i32 i32", true),
    ("plugin", "normalize", "i32 i32 i32 i32 i32", true),
    ("plugin", "explain", "i32 i32 i32", true),
    ("overlay", "filter", "i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32", true),
    ("objects", "update", "i32 i32 i32", true),
    ("queue", "pre-enqueue", "i32 i32", true),
    ("queue", "sort-key", "i32 i32", true),
    ("placing", "reserve", "i64 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32", true),
    ("placing", "unreserve", "i64 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32", true),
    ("placing", "permit", "i64 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32", true),
    ("placing", "pre-bind", "i64 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32", true),
    ("placing", "bind", "i64 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32", true),
    ("placing", "post-bind", "i64 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32", false),
    ("preemption", "eligible", "i32 i32 i32 i32", true),
    ("preemption", "victims", "i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32", true),
    ("preemption", "choose", "i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32", true),
    ("lifecycle", "init", "i32 i32", true),
];

/// A function body that returns a list of `count` items, encoded in `items`.
pub fn list(count: usize, items: &[u8]) -> String {
    parts(&[], &[(count, items)])
}

/// A function body that returns a record of 32-bit numbers followed by lists.
pub fn parts(numbers: &[u32], lists: &[(usize, &[u8])]) -> String {
    let mut body = String::new();
    let mut store = |at: usize, value: u32| {
        body.push_str(&format!("(i32.store (i32.const {at}) (i32.const {}))\n", value.cast_signed()));
    };
    for (i, number) in numbers.iter().enumerate() {
        store(64 + 4 * i, *number);
    }
    let mut data = 8192;
    for (i, (count, items)) in lists.iter().enumerate() {
        store(64 + 4 * (numbers.len() + 2 * i), data);
        store(68 + 4 * (numbers.len() + 2 * i), u32::try_from(*count).unwrap());
        for (k, chunk) in items.chunks(4).enumerate() {
            let mut word = [0; 4];
            word[..chunk.len()].copy_from_slice(chunk);
            store(data as usize + 4 * k, u32::from_le_bytes(word));
        }
        data += 1024;
    }
    body.push_str("(i32.const 64)");
    body
}

/// A function body that runs `before` until this many seconds after 1970 on WASI's wall clock, and then `after`.
pub fn until(seconds: u64, before: &str, after: &str) -> String {
    format!(
        "(call $wall_clock (i32.const 4096))
        (if (result i32) (i64.lt_u (i64.load (i32.const 4096)) (i64.const {seconds}))
            (then {before}) (else {after}))"
    )
}

const WALL_CLOCK_WIT: &str = "package wasi:clocks@0.2.0;
    interface wall-clock { record datetime { seconds: u64, nanoseconds: u32 } now: func() -> datetime; }";

/// Encodes numbers as bytes.
pub fn words(numbers: &[u32]) -> Vec<u8> {
    numbers.iter().flat_map(|n| n.to_le_bytes()).collect()
}

/// The manifest of a plugin for interface 2.0, with `section` as its `scheduler` object.
pub fn manifest(section: &str) -> String {
    format!(
        r#"{{"manifestVersion": 1, "name": "Fixture", "kind": "scheduler",
            "world": "orlop:scheduler/scheduler-full@2.0.0",
            "limits": {{"memoryBytes": 16777216, "deadlineMilliseconds": 100}}, "scheduler": {section}}}"#
    )
}

/// A plugin that exports `plugin` and the given optional interfaces. `bodies` holds function bodies by interface and
/// name.
pub fn build(manifest: &str, interfaces: &[&str], bodies: &[(&str, &str)]) -> Vec<u8> {
    let mut functions = String::new();
    for (interface, name, parameters, answers) in FUNCTIONS {
        if OPTIONAL.contains(&interface) && !interfaces.contains(&interface) {
            continue;
        }
        let package = match interface {
            "lifecycle" => "orlop:types/lifecycle@1.0.0".to_owned(),
            _ => format!("orlop:scheduler/{interface}@2.0.0"),
        };
        let path = format!("{interface}.{name}");
        let given = bodies.iter().find(|(function, _)| *function == path).map(|(_, body)| *body);
        let (result, body) = match (answers, interface, name) {
            (true, "preemption", "choose") => ("(result i32)", given.unwrap_or("(i32.const 0)")),
            (true, ..) => ("(result i32)", given.unwrap_or("(i32.const 32)")),
            (false, ..) => ("", given.unwrap_or("")),
        };
        functions.push_str(&format!(
            "(func (export \"{package}#{name}\") (param {parameters}) {result} {body})\n"
        ));
    }
    let (clock_import, clock_interface) = match functions.contains("$wall_clock") {
        true => (
            r#"(import "wasi:clocks/wall-clock@0.2.0" "now" (func $wall_clock (param i32)))"#,
            "import wasi:clocks/wall-clock@0.2.0;",
        ),
        false => ("", ""),
    };
    let text = format!(
        r#"(module
            {clock_import}
            (memory (export "memory") 4)
            (global $next (mut i32) (i32.const 16384))
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
                (local $at i32)
                (local.set $at (i32.and (i32.add (global.get $next) (i32.const 7)) (i32.const -8)))
                (global.set $next (i32.add (local.get $at) (local.get 3)))
                (if (i32.gt_u (global.get $next) (i32.const 196608)) (then (global.set $next (i32.const 16384))))
                (local.get $at))
            (func $recurse (param i32) (result i32)
                (i32.add (i32.const 1) (call $recurse (i32.add (local.get 0) (i32.const 1)))))
            (func (export "orlop:types/lifecycle@1.0.0#self-test") (result i32) (i32.const 32))
            {functions})"#
    );
    let exports: String = interfaces.iter().map(|i| format!("export orlop:scheduler/{i}@2.0.0;")).collect();
    let world = format!(
        "package test:fixture;\nworld fixture {{ include orlop:scheduler/scheduler@2.0.0; {clock_interface} {exports} }}"
    );
    let mut resolve = Resolve::default();
    resolve.push_path(repository().join("wit/scheduler")).unwrap();
    resolve.push_str("clocks.wit", WALL_CLOCK_WIT).unwrap();
    let package = resolve.push_str("fixture.wit", &world).unwrap();
    let world = resolve.select_world(&[package], Some("fixture")).unwrap();
    module(&text, &(resolve, world), manifest)
}
