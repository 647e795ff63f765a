//! An interpreter for controllers and admission plugins, whose programs are lines of text.
//!
//! The first line is the manifest. Each call logs its input, and returns the next of the other lines, in a cycle. For
//! admission, a line is a patch if it begins with `[`, `{"queries":[...]}` asks, `{"error":"..."}` fails, and any other
//! line is the status of a denial. A program that begins with `!` is a syntax error. In the format `orlop:files/1`, the
//! program is in the place of the dependencies.

use crate::{repository, section};
use wit_component::{StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

const WORLD: &str = "package test:interpreter;
    world lines {
        include orlop:controller/controller@1.0.0;
        include orlop:admission/admission@2.0.0;
        import orlop:extensions/metrics@1.0.0;
        export orlop:extensions/interpreter@1.0.0;
        export orlop:extensions/description@1.0.0;
    }";

/// Returns a complete module.
pub fn module(program: &str, first: &str) -> Vec<u8> {
    let mut module = code(first);
    section(&mut module, "orlop:source", program.as_bytes());
    section(&mut module, "orlop:manifest", program.lines().next().unwrap().as_bytes());
    module
}

/// Returns code that reports a sample of the metric `calls`, with up to two labels `call`.
pub fn sample(labels: u32, value: &str) -> String {
    format!(
        "(call $observe (i32.const 128) (i32.const 5) (i32.const 136) (i32.const {labels}) (f64.const {value}))"
    )
}

/// Returns the interpreter without a program or a manifest. `reconcile` begins with the code `first`.
pub fn code(first: &str) -> Vec<u8> {
    let text = format!(
        r#"(module
            (import "orlop:types/log@1.0.0" "log" (func $log (param i32 i32 i32)))
            (import "orlop:extensions/metrics@1.0.0" "observe" (func $observe (param i32 i32 i32 i32 f64)))
            (memory (export "memory") 4)
            (data (i32.const 128) "calls\00\00\00" "\80\00\00\00\04\00\00\00" "\80\00\00\00\04\00\00\00")
            (data (i32.const 160) "{{\22querie" "{{\22error\22")
            (global $free (mut i32) (i32.const 65536))
            (global $second (mut i32) (i32.const 1024))
            (global $next (mut i32) (i32.const 1024))
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
                (global.get $free)
                (global.set $free (i32.and (i32.add (i32.add (global.get $free) (local.get 3)) (i32.const 7)) (i32.const -8))))
            ;; Stores the address and length of the next line at $to.
            (func $line (param $to i32) (local $end i32)
                (global.set $free (i32.const 65536))
                (local.set $end (global.get $next))
                (loop $more (if (i32.gt_u (i32.load8_u (local.get $end)) (i32.const 10)) (then
                    (local.set $end (i32.add (local.get $end) (i32.const 1)))
                    (br $more))))
                (i32.store (local.get $to) (global.get $next))
                (i32.store offset=4 (local.get $to) (i32.sub (local.get $end) (global.get $next)))
                (global.set $next (i32.add (local.get $end) (i32.const 1)))
                (if (i32.eqz (i32.load8_u (global.get $next))) (then (global.set $next (global.get $second)))))
            ;; If the verdict's value begins with the 8 bytes at $prefix, sets its case, and removes the first $head
            ;; bytes of the value and 12 bytes in all.
            (func $unwrap (param $prefix i32) (param $head i32) (param $case i32)
                (if (i64.ne (i64.load (i32.load (i32.const 260))) (i64.load (local.get $prefix))) (then (return)))
                (i32.store8 (i32.const 256) (local.get $case))
                (i32.store (i32.const 260) (i32.add (i32.load (i32.const 260)) (local.get $head)))
                (i32.store (i32.const 264) (i32.sub (i32.load (i32.const 264)) (i32.const 12))))
            (func (export "orlop:extensions/interpreter@1.0.0#load") (param i32 i32) (result i32)
                (memory.copy (i32.const 1024) (local.get 0) (local.get 1))
                (if (i32.eq (i32.load8_u (i32.const 1024)) (i32.const 111)) (then
                    (call $line (i32.const 52))
                    (call $line (i32.const 52))))
                (call $line (i32.const 52))
                (global.set $second (global.get $next))
                (i32.store8 (i32.const 48) (i32.eq (i32.load8_u (i32.load (i32.const 52))) (i32.const 33)))
                (i32.const 48))
            (func (export "orlop:extensions/description@1.0.0#describe") (result i32) (i32.const 48))
            (func (export "orlop:types/lifecycle@1.0.0#init") (param i32 i32) (result i32) (i32.const 32))
            (func (export "orlop:types/lifecycle@1.0.0#self-test") (result i32) (i32.const 32))
            (func (export "orlop:controller/reconciler@1.0.0#reconcile") (param i32 i32) (result i32)
                {first}
                (call $log (i32.const 2) (local.get 0) (local.get 1))
                (call $line (i32.const 68))
                (i32.const 64))
            (func (export "orlop:admission/plugin@2.0.0#mutate") (export "orlop:admission/plugin@2.0.0#validate")
                (param i32 i32) (result i32)
                (call $log (i32.const 2) (i32.load offset=88 (local.get 0)) (i32.load offset=92 (local.get 0)))
                (memory.fill (i32.const 256) (i32.const 0) (i32.const 20))
                (i32.store8 (i32.const 256) (i32.ne (i32.load8_u (global.get $next)) (i32.const 91)))
                (call $line (i32.const 260))
                (call $unwrap (i32.const 160) (i32.const 11) (i32.const 2))
                (call $unwrap (i32.const 168) (i32.const 10) (i32.const 3))
                (i32.store (i32.const 96) (i32.const 256))
                (i32.store (i32.const 100) (i32.const 1))
                (i32.const 96)))"#
    );

    let mut resolve = Resolve::default();
    for file in ["types/types", "controller/controller", "admission/admission", "extensions/extensions"] {
        resolve.push_file(repository().join(format!("wit/{file}.wit"))).unwrap();
    }
    let package = resolve.push_str("lines.wit", WORLD).unwrap();
    let world = resolve.select_world(&[package], None).unwrap();

    let mut module = wat::parse_str(text).unwrap();
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8).unwrap();
    module
}
