//! Scheduler plugins of a few lines of WebAssembly text, as a toolchain would emit them.

use crate::repository;
use anyhow::Result;
use wit_component::{StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

/// An `init` that succeeds.
pub const INIT_OK: &str = "(i32.const 32)";

/// An `init` that returns the error `no!!`.
pub const INIT_ERROR: &str = "
    (i32.store8 (i32.const 96) (i32.const 1))
    (i32.store (i32.const 100) (i32.const 128))
    (i32.store (i32.const 104) (i32.const 4))
    (i32.const 96)";

/// `filter` that lets up to 64 nodes pass.
pub const PASS: &str = "
    (i64.store (i32.const 8192) (i64.const -1))
    (i32.store (i32.const 64) (i32.const 8192))
    (i32.store (i32.const 68) (i32.const 1))
    (i32.const 64)";

/// `filter` that lets no node pass.
pub const REJECT: &str = "
    (i64.store (i32.const 8192) (i64.const 0))
    (i32.store (i32.const 64) (i32.const 8192))
    (i32.store (i32.const 68) (i32.const 1))
    (i32.const 64)";

/// A `filter` that returns an empty list.
pub const SHORT: &str = "
    (i32.store (i32.const 64) (i32.const 8192))
    (i32.store (i32.const 68) (i32.const 0))
    (i32.const 64)";

/// A `filter` that passes up to 64 nodes, but takes about 100 million cycles.
pub const SLOW: &str = "
    (local $i i32) (local $x i64)
    (local.set $i (i32.const 20000000))
    (loop $more
        (local.set $x (i64.mul (i64.add (local.get $x) (i64.const 12345)) (i64.const 6364136223846793005)))
        (br_if $more (local.tee $i (i32.sub (local.get $i) (i32.const 1)))))
    (i64.store (i32.const 8192) (i64.or (local.get $x) (i64.const -1)))
    (i32.store (i32.const 64) (i32.const 8192))
    (i32.store (i32.const 68) (i32.const 1))
    (i32.const 64)";

/// A body that traps.
pub const TRAP: &str = "unreachable";

/// A body that loops forever.
pub const SPIN: &str = "(loop $forever (br $forever)) unreachable";

/// A body that allocates memory until that fails.
pub const ALLOCATE: &str = "(loop $more (drop (memory.grow (i32.const 16))) (br $more)) unreachable";

/// A body with infinite recursion.
pub const RECURSE: &str = "(drop (call $recurse (i32.const 0))) unreachable";

/// A `filter` that returns a list outside its memory.
pub const OUT_OF_BOUNDS: &str = "
    (i32.store (i32.const 64) (i32.const -64))
    (i32.store (i32.const 68) (i32.const 1))
    (i32.const 64)";

/// A plugin `Guard`.
#[derive(Clone, Copy, Debug)]
pub struct Guard {
    /// Its world.
    pub world: &'static str,
    /// Text of imports.
    pub imports: &'static str,
    /// Body of `init`.
    pub init: &'static str,
    /// Body of `sync`.
    pub sync: &'static str,
    /// Body of `filter`.
    pub filter: &'static str,
    /// Changes the module's digest without changing its behaviour.
    pub version: u32,
}

impl Default for Guard {
    fn default() -> Self {
        Self {
            world: "orlop:scheduler/scheduler@2.0.0",
            imports: "",
            init: INIT_OK,
            sync: "(i32.const 256)",
            filter: PASS,
            version: 1,
        }
    }
}

impl Guard {
    /// Builds the module.
    ///
    /// # Errors
    /// Fails if a body is not valid WebAssembly text.
    pub fn build(&self) -> Result<Vec<u8>> {
        let Self { world, imports, init, sync, filter, version } = self;
        let text = format!(
            r#"(module
                {imports}
                (memory (export "memory") 2)
                (data (i32.const 128) "no!!")
                (data (i32.const 144) "version {version}")
                (global $next (mut i32) (i32.const 16384))
                (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
                    (local $at i32)
                    (local.set $at (i32.and (i32.add (global.get $next) (i32.const 7)) (i32.const -8)))
                    (global.set $next (i32.add (local.get $at) (local.get 3)))
                    (if (i32.gt_u (global.get $next) (i32.const 98304))
                        (then (global.set $next (i32.const 16384))))
                    (local.get $at))
                (func $recurse (param i32) (result i32)
                    (i32.add (i32.const 1) (call $recurse (i32.add (local.get 0) (i32.const 1)))))
                (func (export "orlop:types/lifecycle@1.0.0#init") (param i32 i32) (result i32) {init})
                (func (export "orlop:types/lifecycle@1.0.0#self-test") (result i32) (i32.const 32))
                (func (export "orlop:scheduler/plugin@2.0.0#sync")
                    (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32) (result i32)
                    {sync})
                (func (export "orlop:scheduler/plugin@2.0.0#prepare") (param i32 i32 i32) (result i32)
                    (i32.const 512))
                (func (export "orlop:scheduler/plugin@2.0.0#release") (param i32))
                (func (export "orlop:scheduler/plugin@2.0.0#filter") (param i32 i32 i32) (result i32) {filter})
                (func (export "orlop:scheduler/plugin@2.0.0#score") (param i32 i32 i32) (result i32) unreachable)
                (func (export "orlop:scheduler/plugin@2.0.0#score-raw") (param i32 i32 i32) (result i32) unreachable)
                (func (export "orlop:scheduler/plugin@2.0.0#normalize")
                    (param i32 i32 i32 i32 i32) (result i32) unreachable)
                (func (export "orlop:scheduler/plugin@2.0.0#explain") (param i32 i32 i32) (result i32)
                    (i32.store (i32.const 1032) (i32.const 2048))
                    (i32.store (i32.const 1036) (i32.add (local.get 2) (i32.const 1)))
                    (i32.const 1024))
            )"#
        );
        let mut module = wat::parse_str(&text)?;
        embed(&mut module, "wit/scheduler", "scheduler")?;
        let manifest = format!(
            r#"{{"manifestVersion": 1, "name": "Guard", "kind": "scheduler", "world": "{world}",
                "limits": {{"memoryBytes": 16777216}},
                "scheduler": {{"hooks": ["filter"], "columns": ["node.labels"], "podFields": ["metadata.labels"]}}}}"#
        );
        section(&mut module, "orlop:manifest", manifest.as_bytes());
        Ok(module)
    }
}

/// A plugin `Writer` that requests a ConfigMap before a pod is bound. `permissions` goes into its manifest.
///
/// # Errors
/// Fails if the WIT cannot be read.
pub fn writer(permissions: &str) -> Result<Vec<u8>> {
    let write = r#"{"op": "create", "apiVersion": "v1", "resource": "configmaps", "namespace": "default",
        "body": {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"generateName": "placed-"}}}"#;
    let text = format!(
        r#"(data (i32.const 64) "{answer}") (data (i32.const 512) "{list}") (data (i32.const 1024) "{bytes}")"#,
        answer = numbers(&[0, 0, 0, 0, 512, 1]),
        list = numbers(&[1024, write.len()]),
        bytes = write.bytes().map(|b| format!("\\{b:02x}")).collect::<String>(),
    );
    placer("Writer", "pre-bind", permissions, &text, &[("pre-bind", "(i32.const 64)")])
}

/// A plugin `Pair` that makes the first of every two pods wait for the second.
///
/// # Errors
/// Fails if the WIT cannot be read.
pub fn pair(version: u32) -> Result<Vec<u8>> {
    let text = format!(
        r#"(data (i32.const 144) "version {version}") (data (i32.const 768) "waiting")
        (data (i32.const 640) "{both}") (data (i32.const 704) "{wait}")
        (global $calls (mut i32) (i32.const 0)) (global $first (mut i64) (i64.const 0))"#,
        both = numbers(&[0, 0, 0, 0, 1536, 1]),
        wait = numbers(&[1, 600_000, 768, 7, 0, 0]),
    );
    let permit = "
        (global.set $calls (i32.add (global.get $calls) (i32.const 1)))
        (if (i32.and (global.get $calls) (i32.const 1))
            (then (global.set $first (local.get 0)) (return (i32.const 704))))
        (i64.store (i32.const 1536) (global.get $first))
        (i32.const 640)";
    placer("Pair", "permit", "[]", &text, &[("permit", permit), ("unreserve", "(i32.const 32)")])
}

fn numbers(numbers: &[usize]) -> String {
    let bytes = numbers.iter().flat_map(|n| u32::try_from(*n).unwrap_or(0).to_le_bytes());
    bytes.map(|b| format!("\\{b:02x}")).collect()
}

/// A plugin with one hook between Reserve and PostBind. `text` has its data and globals, and `bodies` its function
/// bodies.
fn placer(name: &str, hook: &str, permissions: &str, text: &str, bodies: &[(&str, &str)]) -> Result<Vec<u8>> {
    let placement = "i64 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32";
    let mut functions = String::new();
    for (function, parameters, result) in [
        ("plugin@2.0.0#sync", "i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32", "(result i32)"),
        ("plugin@2.0.0#prepare", "i32 i32 i32", "(result i32)"),
        ("plugin@2.0.0#release", "i32", ""),
        ("plugin@2.0.0#filter", "i32 i32 i32", "(result i32)"),
        ("plugin@2.0.0#score", "i32 i32 i32", "(result i32)"),
        ("plugin@2.0.0#score-raw", "i32 i32 i32", "(result i32)"),
        ("plugin@2.0.0#normalize", "i32 i32 i32 i32 i32", "(result i32)"),
        ("plugin@2.0.0#explain", "i32 i32 i32", "(result i32)"),
        ("placing@2.0.0#reserve", placement, "(result i32)"),
        ("placing@2.0.0#unreserve", placement, "(result i32)"),
        ("placing@2.0.0#permit", placement, "(result i32)"),
        ("placing@2.0.0#pre-bind", placement, "(result i32)"),
        ("placing@2.0.0#bind", placement, "(result i32)"),
        ("placing@2.0.0#post-bind", placement, ""),
    ] {
        let short = function.rsplit('#').next().unwrap_or_default();
        let body = match (bodies.iter().find(|(of, _)| *of == short), short) {
            (Some((_, body)), _) => *body,
            (None, "sync" | "prepare") => "(i32.const 32)",
            (None, "release") => "",
            _ => "unreachable",
        };
        functions.push_str(&format!(
            "(func (export \"orlop:scheduler/{function}\") (param {parameters}) {result} {body})\n"
        ));
    }
    let text = format!(
        r#"(module
            (memory (export "memory") 2)
            {text}
            (global $next (mut i32) (i32.const 16384))
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
                (local $at i32)
                (local.set $at (i32.and (i32.add (global.get $next) (i32.const 7)) (i32.const -8)))
                (global.set $next (i32.add (local.get $at) (local.get 3)))
                (if (i32.gt_u (global.get $next) (i32.const 98304)) (then (global.set $next (i32.const 16384))))
                (local.get $at))
            (func (export "orlop:types/lifecycle@1.0.0#init") (param i32 i32) (result i32) (i32.const 32))
            (func (export "orlop:types/lifecycle@1.0.0#self-test") (result i32) (i32.const 32))
            {functions})"#
    );
    let mut module = wat::parse_str(&text)?;
    let mut resolve = Resolve::default();
    resolve.push_path(repository().join("wit/scheduler"))?;
    let world = "package test:fixture;\nworld fixture { include orlop:scheduler/scheduler@2.0.0; \
                 export orlop:scheduler/placing@2.0.0; }";
    let package = resolve.push_str("fixture.wit", world)?;
    let id = resolve.select_world(&[package], Some("fixture"))?;
    embed_component_metadata(&mut module, &resolve, id, StringEncoding::UTF8)?;
    let manifest = format!(
        r#"{{"manifestVersion": 1, "name": "{name}", "kind": "scheduler",
            "world": "orlop:scheduler/scheduler-full@2.0.0", "limits": {{"memoryBytes": 16777216}},
            "permissions": {permissions}, "scheduler": {{"hooks": ["{hook}"]}}}}"#
    );
    section(&mut module, "orlop:manifest", manifest.as_bytes());
    Ok(module)
}

/// Embeds the types of a world, read from a WIT directory, in a custom section.
fn embed(module: &mut Vec<u8>, directory: &str, world: &str) -> Result<()> {
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_path(repository().join(directory))?;
    let id = resolve.select_world(&[package], Some(world))?;
    embed_component_metadata(module, &resolve, id, StringEncoding::UTF8)
}

/// Appends a custom section.
fn section(module: &mut Vec<u8>, name: &str, data: &[u8]) {
    let mut body = Vec::new();
    leb128(&mut body, name.len());
    body.extend_from_slice(name.as_bytes());
    body.extend_from_slice(data);
    module.push(0);
    leb128(module, body.len());
    module.extend_from_slice(&body);
}

fn leb128(out: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        out.push(0x80 | u8::try_from(value & 0x7f).unwrap_or(0));
        value >>= 7;
    }
    out.push(u8::try_from(value).unwrap_or(0));
}
