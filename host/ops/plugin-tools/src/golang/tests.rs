//! Tests the adapter with handwritten modules that imitate Go's output. Real Go builds are tested in tests/languages.

use super::*;
use crate::sections::{with_manifest, with_world};
use orlop_plugin::controller::ControllerWorld;
use orlop_plugin::{Observer, PluginOptions, Runtime, RuntimeOptions, Slot};
use std::path::Path;
use std::sync::Arc;

const WORLD: &str = "orlop:controller/controller@1.0.0";
const MANIFEST: &str = r#"{"manifestVersion": 1, "name": "t", "kind": "controller",
    "world": "orlop:controller/controller@1.0.0", "controller": {"name": "t", "watches": []}}"#;

/// Builds a controller that runs `reconcile` and returns `!`. It runs `realloc` when the host allocates memory.
fn module(reconcile: &str, realloc: &str) -> Vec<u8> {
    let text = format!(
        r#"(module
            (import "wasi_snapshot_preview1" "fd_write" (func $fd_write (param i32 i32 i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "fd_read" (func $fd_read (param i32 i32 i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "fd_fdstat_get" (func $fdstat (param i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "fd_prestat_get" (func $prestat (param i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "random_get" (func $random_get (param i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "clock_time_get" (func $clock (param i32 i64 i32) (result i32)))
            (import "wasi_snapshot_preview1" "environ_sizes_get" (func $environ (param i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
            (import "wasi_snapshot_preview1" "orlop_quiet" (func $quiet (param i32)))
            (memory (export "memory") 4)
            (data (i32.const 128) "hello\0a")
            (data (i32.const 256) "!")
            (data (i32.const 16) "of the program..")
            (global $next (mut i32) (i32.const 65536))
            (global $started (mut i32) (i32.const 0))
            (func $must (param i32) (if (i32.eqz (local.get 0)) (then unreachable)))
            ;; Writes `hello` to a file.
            (func $print (param $fd i32) (result i32)
                (i32.store (i32.const 1024) (i32.const 128))
                (i32.store (i32.const 1028) (i32.const 6))
                (call $fd_write (local.get $fd) (i32.const 1024) (i32.const 1) (i32.const 1032)))
            (func (export "_initialize")
                (call $must (i32.eqz (call $clock (i32.const 1) (i64.const 0) (i32.const 2048))))
                (call $must (i32.eqz (call $random_get (i32.const 2048) (i32.const 9))))
                (global.set $started (i32.const 1)))
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
                (local $at i32)
                (call $must (global.get $started))
                {realloc}
                (local.set $at (i32.and (i32.add (global.get $next) (i32.const 15)) (i32.const -16)))
                (global.set $next (i32.add (local.get $at) (local.get 3)))
                (local.get $at))
            (func (export "orlop:types/lifecycle@1.0.0#init") (param i32 i32) (result i32) (i32.const 32))
            (func (export "orlop:types/lifecycle@1.0.0#self-test") (result i32) (i32.const 32))
            (func (export "orlop:controller/reconciler@1.0.0#reconcile") (param i32 i32) (result i32)
                {reconcile}
                ;; What lies where the adapter has the host write is as it was.
                (call $must (i64.eq (i64.load (i32.const 16)) (i64.load (i32.const 48))))
                (call $must (i64.eq (i64.load (i32.const 24)) (i64.load (i32.const 56))))
                (i32.store (i32.const 68) (i32.const 256))
                (i32.store (i32.const 72) (i32.const 1))
                (i32.const 64))
            (data (i32.const 48) "of the program..")
        )"#
    );
    let mut wasm = wat::parse_str(text).unwrap();
    wasm.extend([0, 12, 10]);
    wasm.extend(b"go:buildid.");
    let wit = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../wit/controller");
    with_world(wasm, &wit, WORLD).unwrap()
}

#[derive(Debug, Default)]
struct Log(parking_lot::Mutex<Lines>);

impl Observer for Log {
    fn log(&self, _plugin: &str, level: u32, message: &str) {
        self.0.lock().push((level, message.to_owned()));
    }
}

/// Logged lines with their levels.
type Lines = Vec<(u32, String)>;

/// Returns the controller's result and its log.
fn run(reconcile: &str, realloc: &str) -> (Result<Vec<u8>, String>, Lines) {
    let wasm = componentize(module(reconcile, realloc)).unwrap();
    assert!(Parser::is_component(&wasm));
    let log = Arc::new(Log::default());
    let runtime =
        Runtime::new(&RuntimeOptions { observer: Some(log.clone()), ..RuntimeOptions::default() }).unwrap();
    let compiled = runtime.compile(&with_manifest(wasm, MANIFEST.as_bytes())).unwrap();
    let options = PluginOptions::from_manifest(compiled.manifest());
    let mut slot = Slot::new(Arc::new(runtime.link::<ControllerWorld>(&compiled, options).unwrap()));
    let answer = slot.reconcile(b"{}").map_err(|e| e.to_string());
    let said = std::mem::take(&mut *log.0.lock());
    (answer, said)
}

#[test]
fn only_go_modules_are_converted() {
    let wit = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../wit/controller");
    let plain = with_world(wat::parse_str("(module)").unwrap(), &wit, WORLD).unwrap();
    assert_eq!(componentize(plain.clone()).unwrap(), plain);
    let component = componentize(module("", "")).unwrap();
    assert_eq!(componentize(component.clone()).unwrap(), component);
    assert!(componentize(b"no wasm".to_vec()).is_err());
}

#[test]
fn a_module_without_the_exports_of_its_world_is_rejected_with_the_reason() {
    let text = r#"(module (import "wasi_snapshot_preview1" "sched_yield" (func (result i32))) (memory (export "memory") 1))"#;
    let mut wasm = wat::parse_str(text).unwrap();
    wasm.extend([0, 12, 10]);
    wasm.extend(b"go:buildid.");
    let wit = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../wit/controller");
    let error = componentize(with_world(wasm, &wit, WORLD).unwrap()).unwrap_err().to_string();
    assert!(error.contains("the Go module") && error.contains("lifecycle@1.0.0` function `init`"), "{error}");
}

#[test]
fn the_adapter_works_before_the_module_can_allocate_and_output_is_logged() {
    let (answer, said) = run(
        "(call $must (i32.eqz (call $print (i32.const 1))))
        (call $must (i32.eq (i32.load (i32.const 1032)) (i32.const 6)))
        (call $must (i32.eqz (call $print (i32.const 2))))
        (call $must (i32.eq (call $print (i32.const 3)) (i32.const 8)))",
        "",
    );
    assert_eq!(answer.unwrap(), b"!");
    assert_eq!(said, [(2, "hello".to_owned()), (1, "hello".to_owned())]);
}

#[test]
fn clocks_are_readable() {
    let (answer, _) = run(
        "(call $must (i32.eqz (call $clock (i32.const 0) (i64.const 0) (i32.const 2048))))
        (call $must (i64.gt_u (i64.load (i32.const 2048)) (i64.const 1700000000000000000)))
        (call $must (i32.eqz (call $clock (i32.const 1) (i64.const 0) (i32.const 2048))))
        (call $must (i64.gt_u (i64.load (i32.const 2048)) (i64.const 1)))",
        "",
    );
    answer.unwrap();
}

#[test]
fn random_get_fills_exactly_the_requested_bytes() {
    let (answer, _) = run(
        "(i64.store (i32.const 2048) (i64.const 0)) (i64.store (i32.const 2056) (i64.const 0))
        (i64.store (i32.const 2064) (i64.const 0))
        (call $must (i32.eqz (call $random_get (i32.const 2048) (i32.const 17))))
        (call $must (i32.wrap_i64 (i64.shr_u (i64.load (i32.const 2048)) (i64.const 32))))
        (call $must (i64.ne (i64.load (i32.const 2048)) (i64.load (i32.const 2056))))
        (call $must (i64.lt_u (i64.load (i32.const 2064)) (i64.const 256)))",
        "",
    );
    answer.unwrap();
}

#[test]
fn there_are_no_files_or_environment_and_polling_does_not_block() {
    let (answer, _) = run(
        "(call $must (i32.eq (call $prestat (i32.const 3) (i32.const 2048)) (i32.const 8)))
        (call $must (i32.eqz (call $fdstat (i32.const 0) (i32.const 2048))))
        (call $must (i32.eq (i32.load8_u (i32.const 2048)) (i32.const 2)))
        (call $must (i32.eq (call $fdstat (i32.const 3) (i32.const 2048)) (i32.const 8)))
        (i32.store (i32.const 2048) (i32.const 7))
        (call $must (i32.eqz (call $fd_read (i32.const 0) (i32.const 1024) (i32.const 1) (i32.const 2048))))
        (call $must (i32.eqz (i32.load (i32.const 2048))))
        (i64.store (i32.const 2048) (i64.const -1))
        (call $must (i32.eqz (call $environ (i32.const 2048) (i32.const 2052))))
        (call $must (i64.eqz (i64.load (i32.const 2048))))
        ;; The clock in an hour, and a file.
        (i64.store (i32.const 4096) (i64.const 7)) (i32.store8 (i32.const 4104) (i32.const 0))
        (i64.store (i32.const 4120) (i64.const 3600000000000))
        (i64.store (i32.const 4144) (i64.const 9)) (i32.store8 (i32.const 4152) (i32.const 1))
        (call $must (i32.eqz (call $poll (i32.const 4096) (i32.const 5000) (i32.const 2) (i32.const 6000))))
        (call $must (i32.eq (i32.load (i32.const 6000)) (i32.const 2)))
        (call $must (i64.eq (i64.load (i32.const 5000)) (i64.const 7)))
        (call $must (i32.eqz (i32.load (i32.const 5008))))
        (call $must (i64.eq (i64.load (i32.const 5032)) (i64.const 9)))
        (call $must (i32.eq (i32.load (i32.const 5040)) (i32.const 0x10008)))",
        "",
    );
    answer.unwrap();
}

#[test]
fn no_import_is_called_while_the_host_allocates_memory() {
    let all = "(call $must (i32.eqz (call $clock (i32.const 0) (i64.const 0) (i32.const 2048))))
        (call $must (i64.ge_u (i64.load (i32.const 2048)) (i64.const 946684800000000000)))
        (call $must (i32.eqz (call $clock (i32.const 1) (i64.const 0) (i32.const 2048))))
        (call $must (i64.ge_u (i64.load (i32.const 2048)) (i64.const 1)))
        (call $must (i32.eqz (call $random_get (i32.const 2048) (i32.const 9))))
        (call $must (i32.eqz (call $print (i32.const 1))))
        (call $must (i32.eq (i32.load (i32.const 1032)) (i32.const 6)))";
    let (answer, said) = run("", &format!("(call $quiet (i32.const 1)) {all} (call $quiet (i32.const 0))"));
    assert_eq!(answer.unwrap(), b"!");
    assert_eq!(said, [], "what is printed then is lost");
    let (answer, _) = run("", all);
    let why = answer.unwrap_err();
    assert!(
        why.contains("cannot leave component instance"),
        "else there is nothing to be quiet about: {why}"
    );
}

#[test]
fn exiting_traps() {
    let (answer, _) = run("(call $exit (i32.const 2))", "");
    let why = answer.unwrap_err();
    assert!(why.contains("exited with a failure"), "{why}");
    let (answer, _) = run("", "(call $quiet (i32.const 1)) (call $exit (i32.const 2))");
    assert!(answer.unwrap_err().contains("unreachable"));
}
