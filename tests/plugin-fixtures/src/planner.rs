//! Minimal planners in WebAssembly text, which return prepared responses.

use crate::{module, world};
use serde_json::json;
use std::fmt::Write as _;

/// A plan without steps.
pub const IDLE: &str = r#"{"plan": {}}"#;

/// Ways to misbehave: a description, the response, the code that runs before it, and the reason of the failure.
pub const BAD: &[(&str, &str, &str, &str)] = &[
    ("traps", IDLE, "unreachable", "Trap"),
    ("loops", IDLE, "(loop $forever (br $forever))", "Deadline"),
    ("eats memory", IDLE, "(loop $more (drop (memory.grow (i32.const 16))) (br $more))", "MemoryLimit"),
    ("returns invalid JSON", r#"{"plan": "#, "", "BadOutput"),
    ("returns neither questions nor a plan", "{}", "", "BadOutput"),
    ("takes an impossible step", r#"{"plan": {"steps": [{"op": "start", "group": 999}]}}"#, "", "BadOutput"),
];

/// A planner that starts each group that fits, among those with the first 32 IDs.
#[must_use]
pub fn greedy(name: &str) -> Vec<u8> {
    let start = |group| json!({ "step": { "op": "start", "group": group }, "keep": true });
    let questions = json!({ "questions": (1..=32).map(start).collect::<Vec<_>>() });
    scripted(name, &[&questions.to_string(), IDLE], "")
}

/// A planner whose instances return `responses` in turn, again and again. Each call runs `first` before it returns.
#[must_use]
pub fn scripted(name: &str, responses: &[&str], first: &str) -> Vec<u8> {
    // Each response has a `result<list<u8>, string>` of 16 bytes in a table at 64, and its text from 1024.
    let (mut data, mut at) = (String::new(), 1024_u32);
    let escape = |bytes: &[u8]| {
        bytes.iter().fold(String::new(), |mut text, byte| {
            write!(text, "\\{byte:02x}").unwrap();
            text
        })
    };
    for (i, response) in responses.iter().enumerate() {
        let length = u32::try_from(response.len()).unwrap();
        let result = escape(&[0, at, length].map(u32::to_le_bytes).concat());
        let (entry, text) = (64 + 16 * i, escape(response.as_bytes()));
        write!(data, r#"(data (i32.const {entry}) "{result}") (data (i32.const {at}) "{text}")"#).unwrap();
        at += length;
    }
    let count = responses.len();
    let text = format!(
        r#"(module
            (memory (export "memory") 32)
            {data}
            (global $calls (mut i32) (i32.const -1))
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 65536))
            (func (export "orlop:types/lifecycle@1.0.0#init") (param i32 i32) (result i32) (i32.const 32))
            (func (export "orlop:types/lifecycle@1.0.0#self-test") (result i32) (i32.const 32))
            (func (export "orlop:planner/passes@1.0.0#exchange") (param i32 i32) (result i32)
                {first}
                (global.set $calls (i32.add (global.get $calls) (i32.const 1)))
                (i32.add (i32.const 64) (i32.mul (i32.const 16) (i32.rem_u (global.get $calls) (i32.const {count}))))))"#
    );
    let manifest = json!({
        "manifestVersion": 1, "name": name, "kind": "planner", "world": "orlop:planner/planner@1.0.0",
        "limits": { "memoryBytes": 16 << 20, "deadlineMilliseconds": 100 },
    });
    module(&text, &world("planner", "planner"), &manifest.to_string())
}
