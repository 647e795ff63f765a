//! Plugins that misbehave are refused or contained, each within its deadline.

use orlop_plugin::admission::{AdmissionWorld, Request};
use orlop_plugin::{Compiled, Plugin, PluginError, PluginOptions, Runtime, RuntimeOptions, Slot};
use orlop_plugin_fixtures::admission;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Far longer than any deadline, because test hosts are busy.
const SOON: Duration = Duration::from_secs(20);

fn runtime() -> Runtime {
    Runtime::new(&RuntimeOptions::default()).unwrap()
}

fn link(runtime: &Runtime, compiled: &Compiled) -> Arc<Plugin<AdmissionWorld>> {
    let options = PluginOptions::from_manifest(compiled.manifest());
    Arc::new(runtime.link(compiled, options).unwrap())
}

fn slot(runtime: &Runtime, wasm: &[u8]) -> Slot<AdmissionWorld> {
    Slot::new(link(runtime, &runtime.compile(wasm).unwrap()))
}

fn request(name: &str) -> Request {
    Request {
        operation: 1,
        group: String::new(),
        version: "v1".into(),
        resource: "pods".into(),
        subresource: String::new(),
        kind: "Pod".into(),
        namespace: "default".into(),
        name: name.into(),
        dry_run: false,
        object: br#"{"metadata":{"name":"p"}}"#.to_vec(),
        old_object: Vec::new(),
        context: vec![b"null".to_vec()],
        attributes: b"{}".to_vec(),
        seed: 1,
    }
}

#[test]
fn a_valid_plugin_handles_repeated_calls() {
    let runtime = runtime();
    let mut slot = slot(&runtime, &admission::plugin("Good", admission::ALLOW));
    for n in [1, 3, 64] {
        let requests: Vec<Request> = (0..n).map(|i| request(&format!("p{i}"))).collect();
        let verdicts = slot.mutate(&requests).unwrap();
        assert_eq!(verdicts.len(), n);
        assert!(verdicts.iter().all(|v| v.is_allowed() && v.patch().is_empty()));
    }
}

#[test]
fn each_misbehaviour_returns_its_error_and_is_isolated() {
    let runtime = runtime();
    let mut good = slot(&runtime, &admission::plugin("Good", admission::ALLOW));
    for (what, body, reason) in admission::BAD {
        let mut bad = slot(&runtime, &admission::plugin("Bad", body));
        for _ in 0..2 {
            let begin = Instant::now();
            let error = bad.mutate(&[request("p")]).expect_err(what);
            assert_eq!(error.reason(), *reason, "{what}: {error}");
            assert!(begin.elapsed() < SOON, "{what}: {:?}", begin.elapsed());
        }
        assert!(bad.validate(&[request("p")]).is_ok(), "{what}: a new instance works");
        assert!(good.mutate(&[request("p")]).is_ok(), "{what}: others go on");
    }
}

/// The engine checks the deadline in loops and on function entry, and a sequence of host calls has neither.
#[test]
fn a_long_sequence_of_host_calls_has_a_deadline() {
    let runtime = runtime();
    let import = r#"(import "orlop:types/log@1.0.0" "log" (func $log (param i32 i32 i32)))"#;
    let call = "(call $log (i32.const 3) (i32.const 131072) (i32.const 8000000))";
    let body = format!("(drop (memory.grow (i32.const 127))) {} (i32.const 64)", call.repeat(60_000));
    let wasm = admission::build(&admission::manifest("Talks"), import, "(i32.const 32)", &body);
    let begin = Instant::now();
    let error = slot(&runtime, &wasm).mutate(&[request("p")]).unwrap_err();
    assert_eq!(error.reason(), "Deadline", "{error}");
    assert!(begin.elapsed() < SOON, "{:?}", begin.elapsed());
}

#[test]
fn a_broken_instance_takes_no_further_calls() {
    let runtime = runtime();
    let compiled = runtime.compile(&admission::plugin("Bad", "unreachable")).unwrap();
    let mut instance = link(&runtime, &compiled).instantiate().unwrap();
    instance.poison();
    let error = instance.call(|_, _| Ok(())).unwrap_err();
    assert!(matches!(error, PluginError::Gone));
}

#[test]
fn invalid_modules_are_rejected_with_a_reason() {
    let runtime = runtime();
    let compile = |wasm: &[u8]| runtime.compile(wasm).err().map(|e| e.to_string()).unwrap_or_default();
    assert!(compile(b"").contains("not a loadable WebAssembly plugin"));
    assert!(compile(b"\x7fELF").contains("does not begin with"));
    assert!(compile(b"\0asm\x01\0\0\0").contains("has no manifest"));
    assert!(compile(b"\0asm\x09\0\0\0\0").contains("not a loadable"));

    let imports = compile(&admission::importing("Wasi", "other:clocks/wall-clock@0.2.0"));
    assert!(imports.contains("the plugin imports \"other:clocks/wall-clock@0.2.0\""), "{imports}");

    let newer = admission::manifest("New").replace("admission@2.0.0", "admission@2.7.0");
    let newer = compile(&admission::build(&newer, "", "(i32.const 32)", admission::ALLOW));
    assert!(
        newer.contains("built for world orlop:admission/admission@2.7.0, but this host serves"),
        "{newer}"
    );
    let other = admission::manifest("Other").replace("\"kind\": \"admission\"", "\"kind\": \"scheduler\"");
    let other = compile(&admission::build(&other, "", "(i32.const 32)", admission::ALLOW));
    assert!(other.contains("this host serves orlop:scheduler/"), "{other}");

    let mut twice = admission::plugin("Twice", admission::ALLOW);
    orlop_plugin_fixtures::section(&mut twice, "orlop:manifest", admission::manifest("Twice").as_bytes());
    assert!(compile(&twice).contains("more than one manifest"));

    let globals = "(global i64 (i64.const 0))".repeat(10_000);
    let many = compile(&admission::build(
        &admission::manifest("Many"),
        &globals,
        "(i32.const 32)",
        admission::ALLOW,
    ));
    assert!(many.contains("more than 10000 globals"), "{many}");

    let mut cut = admission::plugin("Cut", admission::ALLOW);
    cut.truncate(cut.len() / 2);
    assert!(!compile(&cut).is_empty());

    // No `component-type`: a plain module of another toolchain.
    let mut plain = wat::parse_str("(module (func (export \"f\")))").unwrap();
    orlop_plugin_fixtures::section(&mut plain, "orlop:manifest", admission::manifest("Plain").as_bytes());
    let plain = runtime.compile(&plain).and_then(|c| {
        runtime.link::<AdmissionWorld>(&c, PluginOptions::from_manifest(c.manifest()))?.self_test().map(drop)
    });
    let plain = plain.unwrap_err();
    assert_eq!(plain.reason(), "Incompatible", "{plain}");
}

#[test]
fn init_can_fail_with_its_own_message() {
    let runtime = runtime();
    let compiled = runtime.compile(&admission::refusing("Choosy")).unwrap();
    let error = link(&runtime, &compiled).self_test().err().unwrap();
    assert_eq!(error.to_string(), "init failed: no!!");
}

#[test]
fn start_up_is_limited_too() {
    let runtime = runtime();
    for (init, reason) in [
        ("unreachable", "Trap"),
        ("(loop $forever (br $forever)) unreachable", "Deadline"),
        ("(loop $more (drop (memory.grow (i32.const 16))) (br $more)) unreachable", "MemoryLimit"),
    ] {
        let wasm = admission::build(&admission::manifest("Bad"), "", init, admission::ALLOW);
        let error = link(&runtime, &runtime.compile(&wasm).unwrap()).instantiate().err().unwrap();
        assert_eq!(error.reason(), reason, "{error}");
    }
}

#[test]
fn compiled_code_is_cached_in_a_private_directory() {
    use std::os::unix::fs::PermissionsExt;
    let directory = tempfile::tempdir().unwrap();
    let cache = directory.path().join("cache");
    let wasm = admission::plugin("Good", admission::ALLOW);
    let options = RuntimeOptions { cache: Some(cache.clone()), ..RuntimeOptions::default() };
    for _ in 0..2 {
        let runtime = Runtime::new(&options).unwrap();
        assert!(slot(&runtime, &wasm).mutate(&[request("p")]).is_ok());
    }
    assert_eq!(std::fs::metadata(&cache).unwrap().permissions().mode() & 0o777, 0o700);
    let code: Vec<_> = std::fs::read_dir(&cache)
        .unwrap()
        .map(|e| e.unwrap().path())
        .filter(|p| p.extension().is_some_and(|e| e == "cwasm"))
        .collect();
    assert_eq!(code.len(), 1);

    // A torn or modified file is recompiled instead of executed.
    let mut bytes = std::fs::read(&code[0]).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0xff;
    std::fs::write(&code[0], &bytes).unwrap();
    let runtime = Runtime::new(&options).unwrap();
    assert!(slot(&runtime, &wasm).mutate(&[request("p")]).is_ok());

    std::fs::set_permissions(&cache, std::fs::Permissions::from_mode(0o770)).unwrap();
    let error = Runtime::new(&options).err().unwrap();
    assert!(error.to_string().contains("cannot use"), "{error}");
}

#[test]
fn instances_come_and_go_without_a_leak() {
    let runtime = runtime();
    let plugin = link(&runtime, &runtime.compile(&admission::plugin("Good", admission::ALLOW)).unwrap());
    for _ in 0..2_000 {
        let mut slot = Slot::new(plugin.clone());
        slot.mutate(&[request("p")]).unwrap();
        assert!(slot.instance().unwrap().0.memory_bytes() <= 1 << 20);
    }
}

#[test]
fn damaged_plugins_are_refused_or_contained() {
    let runtime = runtime();
    let good = admission::plugin("Good", admission::ALLOW);
    // A linear congruential generator: the same damage in every run.
    let mut state = 0x2545_f491_4f6c_dd1d_u64;
    let mut next = |below: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(state >> 33).unwrap() % below
    };
    let mut loaded = 0;
    for _ in 0..400 {
        let mut bytes = good.clone();
        for _ in 0..=next(3) {
            let at = next(bytes.len());
            bytes[at] = u8::try_from(next(256)).unwrap();
        }
        let begin = Instant::now();
        if let Ok(compiled) = runtime.compile(&bytes)
            && let Ok(plugin) =
                runtime.link::<AdmissionWorld>(&compiled, PluginOptions::from_manifest(compiled.manifest()))
        {
            // The result does not matter, but the call must return in time.
            let _ = Slot::new(Arc::new(plugin)).mutate(&[request("p")]);
            loaded += 1;
        }
        assert!(begin.elapsed() < SOON);
    }
    assert!(loaded > 0, "some damage is in places that do not matter");
}

/// Compiles a valid plugin that also has the module fields in `extra`.
fn compile_with(extra: &str) -> Result<Compiled, PluginError> {
    let wasm = admission::build(&admission::manifest("Extra"), extra, "(i32.const 32)", admission::ALLOW);
    runtime().compile(&wasm)
}

#[test]
fn the_documented_proposals_are_enabled() {
    for extra in [
        "(func (result v128) (v128.const i64x2 0 0))",
        "(func (result i32 i32) (i32.extend8_s (i32.const 0)) (i32.trunc_sat_f32_s (f32.const 0)))",
        "(func $again (return_call $again))",
        "(global i32 (i32.add (i32.const 1) (i32.const 2)))",
        "(type $f (func)) (func (param (ref $f)) (call_ref $f (local.get 0)))",
    ] {
        assert_eq!(compile_with(extra).err().map(|error| error.to_string()), None, "{extra}");
    }
}

#[test]
fn other_proposals_are_rejected() {
    for extra in [
        // An indirect call through a subtype aborted hosts without a garbage collector (RUSTSEC-2026-0570).
        "(type $base (sub (func))) (type $derived (sub $base (func))) (func (type $derived))",
        "(func (param funcref) (result i32) (ref.test (ref func) (local.get 0)))",
        "(func (param externref))",
        "(tag $failure) (func (throw $failure))",
        "(func (param v128) (result v128) (i8x16.relaxed_swizzle (local.get 0) (local.get 0)))",
        "(table i64 1 funcref)",
        "(func (atomic.fence))",
    ] {
        assert!(compile_with(extra).is_err(), "{extra}");
    }
}
