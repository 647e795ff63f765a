//! A plugin as toolchains for standalone programs emit it: a core module that imports WASI preview 1.

use crate::{module, world};

/// An admission plugin with `body` as its `mutate`; `$print` writes `$length` bytes at `$at` to `$stream`.
pub fn command(manifest: &str, body: &str) -> Vec<u8> {
    let text = format!(
        r#"(module
            (import "wasi_snapshot_preview1" "fd_write" (func $fd_write (param i32 i32 i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "random_get" (func $random_get (param i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "clock_time_get" (func $clock_time_get (param i32 i64 i32) (result i32)))
            (import "wasi_snapshot_preview1" "environ_sizes_get" (func $environ (param i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "args_sizes_get" (func $args (param i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "fd_prestat_get" (func $prestat (param i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
            (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
            (memory (export "memory") 4)
            (data (i32.const 256) "0123456789abcdef")
            (data (i32.const 128) "hello\0aworld")
            (global $next (mut i32) (i32.const 65536))
            (global $started (mut i32) (i32.const 0))
            (func (export "_initialize") (global.set $started (i32.const 1)))
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
                (local $at i32)
                (local.set $at (i32.and (i32.add (global.get $next) (i32.const 15)) (i32.const -16)))
                (global.set $next (i32.add (local.get $at) (local.get 3)))
                (if (i32.gt_u (global.get $next) (i32.mul (memory.size) (i32.const 65536)))
                    (then (drop (memory.grow (i32.const 4)))))
                (local.get $at))
            (func $print (param $stream i32) (param $at i32) (param $length i32)
                (i32.store (i32.const 1024) (local.get $at))
                (i32.store (i32.const 1028) (local.get $length))
                (if (call $fd_write (local.get $stream) (i32.const 1024) (i32.const 1) (i32.const 1032))
                    (then unreachable)))
            (func $hex (param $at i32) (param $bytes i32)
                (local $i i32) (local $byte i32)
                (loop $next
                    (local.set $byte (i32.load8_u (i32.add (local.get $at) (local.get $i))))
                    (i32.store8 (i32.add (i32.const 2048) (i32.mul (local.get $i) (i32.const 2)))
                        (i32.load8_u (i32.add (i32.const 256) (i32.shr_u (local.get $byte) (i32.const 4)))))
                    (i32.store8 (i32.add (i32.const 2049) (i32.mul (local.get $i) (i32.const 2)))
                        (i32.load8_u (i32.add (i32.const 256) (i32.and (local.get $byte) (i32.const 15)))))
                    (local.set $i (i32.add (local.get $i) (i32.const 1)))
                    (br_if $next (i32.lt_u (local.get $i) (local.get $bytes))))
                (i32.store8 (i32.add (i32.const 2048) (i32.mul (local.get $i) (i32.const 2))) (i32.const 10))
                (call $print (i32.const 1) (i32.const 2048)
                    (i32.add (i32.mul (local.get $i) (i32.const 2)) (i32.const 1))))
            (func (export "orlop:types/lifecycle@1.0.0#init") (param i32 i32) (result i32)
                (if (i32.eqz (global.get $started)) (then unreachable))
                (i32.const 32))
            (func (export "orlop:types/lifecycle@1.0.0#self-test") (result i32) (i32.const 32))
            (func (export "orlop:admission/plugin@2.0.0#mutate") (param $ptr i32) (param $len i32) (result i32)
                {body}
                (memory.fill (i32.const 8192) (i32.const 0) (i32.const 20))
                (i32.store (i32.const 64) (i32.const 8192))
                (i32.store (i32.const 68) (i32.const 1))
                (i32.const 64))
            (func (export "orlop:admission/plugin@2.0.0#validate") (param i32 i32) (result i32) unreachable)
        )"#
    );
    module(&text, &world("admission", "admission"), manifest)
}
