;; The parts of WASI preview 1 that Go programs need, implemented on WASI 0.2; see ../golang.rs.
;;
;; The adapter has no memory, stack or open files of its own. It returns preview 1 error numbers: 0 for success, 8
;; for "bad file descriptor" and 29 for an I/O error.
(module
  (import "env" "memory" (memory 0))
  (import "wasi:cli/stdout@0.2.0" "get-stdout" (func $stdout (result i32)))
  (import "wasi:cli/stderr@0.2.0" "get-stderr" (func $stderr (result i32)))
  (import "wasi:cli/exit@0.2.0" "exit" (func $exit (param i32)))
  (import "wasi:io/streams@0.2.0" "[method]output-stream.blocking-write-and-flush"
    (func $write (param i32 i32 i32 i32)))
  (import "wasi:io/streams@0.2.0" "[resource-drop]output-stream" (func $close (param i32)))
  (import "wasi:clocks/wall-clock@0.2.0" "now" (func $wall (param i32)))
  (import "wasi:clocks/monotonic-clock@0.2.0" "now" (func $monotonic (result i64)))
  (import "wasi:clocks/monotonic-clock@0.2.0" "subscribe-duration" (func $timer (param i64) (result i32)))
  (import "wasi:io/poll@0.2.0" "[method]pollable.block" (func $block (param i32)))
  (import "wasi:io/poll@0.2.0" "[resource-drop]pollable" (func $drop_timer (param i32)))
  (import "wasi:random/random@0.2.0" "get-random-u64" (func $random (result i64)))

  ;; Set by the program while the host allocates memory (`cabi_realloc`), when no import may be called. If Go's
  ;; garbage collector reads the clock then, it gets the previous reading.
  (global $quiet (mut i32) (i32.const 0))
  (global $wall_time (mut i64) (i64.const 946684800000000000))
  (global $monotonic_time (mut i64) (i64.const 1))
  (global $last_random (mut i64) (i64.const 1))
  (func (export "orlop_quiet") (param $quiet i32) (global.set $quiet (local.get $quiet)))

  ;; WASI 0.2 writes record results to the 16 bytes at address 16. Those bytes belong to the program, so they are
  ;; restored.

  (func $read_wall_clock
    (local $first i64) (local $second i64)
    (local.set $first (i64.load (i32.const 16)))
    (local.set $second (i64.load (i32.const 24)))
    (call $wall (i32.const 16))
    (global.set $wall_time
      (i64.add
        (i64.mul (i64.load (i32.const 16)) (i64.const 1000000000))
        (i64.load32_u (i32.const 24))))
    (i64.store (i32.const 16) (local.get $first))
    (i64.store (i32.const 24) (local.get $second)))

  (func (export "clock_time_get") (param $clock i32) (param $precision i64) (param $to i32) (result i32)
    (if (i32.eqz (local.get $clock))
      (then
        (if (i32.eqz (global.get $quiet)) (then (call $read_wall_clock)))
        (i64.store align=1 (local.get $to) (global.get $wall_time)))
      (else
        ;; Go treats a monotonic clock that returns 0 as broken, so this one starts at 1.
        (if (i32.eqz (global.get $quiet))
          (then (global.set $monotonic_time (i64.add (call $monotonic) (i64.const 1)))))
        (i64.store align=1 (local.get $to) (global.get $monotonic_time))))
    (i32.const 0))

  ;; Gets a random number from the host or, while imports are forbidden, by xorshift from the previous one.
  (func $draw (result i64)
    (local $x i64)
    (if (i32.eqz (global.get $quiet))
      (then (global.set $last_random (i64.or (call $random) (i64.const 1))))
      (else
        (local.set $x (global.get $last_random))
        (local.set $x (i64.xor (local.get $x) (i64.shl (local.get $x) (i64.const 13))))
        (local.set $x (i64.xor (local.get $x) (i64.shr_u (local.get $x) (i64.const 7))))
        (global.set $last_random (i64.xor (local.get $x) (i64.shl (local.get $x) (i64.const 17))))))
    (global.get $last_random))

  (func (export "random_get") (param $to i32) (param $length i32) (result i32)
    (local $drawn i64) (local $left i32)
    (block $done
      (loop $next
        (br_if $done (i32.eqz (local.get $length)))
        (if (i32.eqz (local.get $left))
          (then
            ;; Skips the lowest byte, whose lowest bit is always set to keep the number nonzero.
            (local.set $drawn (i64.shr_u (call $draw) (i64.const 8)))
            (local.set $left (i32.const 7))))
        (i64.store8 (local.get $to) (local.get $drawn))
        (local.set $drawn (i64.shr_u (local.get $drawn) (i64.const 8)))
        (local.set $left (i32.sub (local.get $left) (i32.const 1)))
        (local.set $to (i32.add (local.get $to) (i32.const 1)))
        (local.set $length (i32.sub (local.get $length) (i32.const 1)))
        (br $next)))
    (i32.const 0))

  ;; Only standard output (1) and standard error (2) are open for writing.
  (func (export "fd_write") (param $fd i32) (param $pieces i32) (param $count i32) (param $written i32) (result i32)
    (local $stream i32) (local $total i32) (local $length i32)
    (local $first i64) (local $second i64) (local $failed i32)
    (if (i32.eqz (i32.or (i32.eq (local.get $fd) (i32.const 1)) (i32.eq (local.get $fd) (i32.const 2))))
      (then (return (i32.const 8))))
    (if (i32.eqz (global.get $quiet))
      (then
        (if (i32.eq (local.get $fd) (i32.const 1))
          (then (local.set $stream (call $stdout)))
          (else (local.set $stream (call $stderr))))))
    (block $done
      (loop $next
        (br_if $done (i32.eqz (local.get $count)))
        (local.set $length (i32.load offset=4 (local.get $pieces)))
        (if (i32.and (i32.ne (local.get $length) (i32.const 0)) (i32.eqz (global.get $quiet)))
          (then
            (local.set $first (i64.load (i32.const 16)))
            (local.set $second (i64.load (i32.const 24)))
            (call $write (local.get $stream) (i32.load (local.get $pieces)) (local.get $length) (i32.const 16))
            (local.set $failed (i32.load8_u (i32.const 16)))
            (i64.store (i32.const 16) (local.get $first))
            (i64.store (i32.const 24) (local.get $second))
            (br_if $done (local.get $failed))))
        (local.set $total (i32.add (local.get $total) (local.get $length)))
        (local.set $pieces (i32.add (local.get $pieces) (i32.const 8)))
        (local.set $count (i32.sub (local.get $count) (i32.const 1)))
        (br $next)))
    (if (i32.eqz (global.get $quiet)) (then (call $close (local.get $stream))))
    (i32.store (local.get $written) (local.get $total))
    (select (i32.const 29) (i32.const 0) (local.get $failed)))

  ;; Standard input is always at end of file.
  (func (export "fd_read") (param $fd i32) (param i32 i32) (param $read i32) (result i32)
    (if (local.get $fd) (then (return (i32.const 8))))
    (i32.store (local.get $read) (i32.const 0))
    (i32.const 0))

  ;; The standard streams are character devices with all rights.
  (func (export "fd_fdstat_get") (param $fd i32) (param $to i32) (result i32)
    (if (i32.gt_u (local.get $fd) (i32.const 2)) (then (return (i32.const 8))))
    (i64.store (local.get $to) (i64.const 2))
    (i64.store offset=8 (local.get $to) (i64.const -1))
    (i64.store offset=16 (local.get $to) (i64.const -1))
    (i32.const 0))
  (func $standard (param $fd i32) (result i32)
    (select (i32.const 8) (i32.const 0) (i32.gt_u (local.get $fd) (i32.const 2))))
  (func (export "fd_fdstat_set_flags") (param $fd i32) (param i32) (result i32) (call $standard (local.get $fd)))
  (func (export "fd_close") (param $fd i32) (result i32) (call $standard (local.get $fd)))

  ;; Sleeps if a subscription is for a relative time, which is the only kind of timeout that Go uses.
  (func $sleep (param $subscription i32)
    (local $timer i32)
    (if (global.get $quiet) (then (return)))
    (if (i32.load8_u offset=8 (local.get $subscription)) (then (return)))
    (if (i32.load16_u offset=40 (local.get $subscription)) (then (return)))
    (if (i64.eqz (i64.load offset=24 (local.get $subscription))) (then (return)))
    (local.set $timer (call $timer (i64.load offset=24 (local.get $subscription))))
    (call $block (local.get $timer))
    (call $drop_timer (local.get $timer)))

  ;; Every subscription (48 bytes) gets its event (32 bytes). File subscriptions get an error at once, so only a single
  ;; subscription can block.
  (func (export "poll_oneoff") (param $in i32) (param $out i32) (param $count i32) (param $events i32) (result i32)
    (local $type i32)
    (if (i32.eq (local.get $count) (i32.const 1)) (then (call $sleep (local.get $in))))
    (i32.store (local.get $events) (local.get $count))
    (block $done
      (loop $next
        (br_if $done (i32.eqz (local.get $count)))
        (local.set $type (i32.load8_u offset=8 (local.get $in)))
        (i64.store (local.get $out) (i64.load (local.get $in)))
        (i32.store16 offset=8 (local.get $out) (select (i32.const 8) (i32.const 0) (local.get $type)))
        (i32.store8 offset=10 (local.get $out) (local.get $type))
        (i64.store offset=16 (local.get $out) (i64.const 0))
        (i64.store offset=24 (local.get $out) (i64.const 0))
        (local.set $in (i32.add (local.get $in) (i32.const 48)))
        (local.set $out (i32.add (local.get $out) (i32.const 32)))
        (local.set $count (i32.sub (local.get $count) (i32.const 1)))
        (br $next)))
    (i32.const 0))
  (func (export "sched_yield") (result i32) (i32.const 0))

  (func (export "proc_exit") (param $code i32)
    (if (i32.eqz (global.get $quiet)) (then (call $exit (i32.ne (local.get $code) (i32.const 0)))))
    unreachable)

  ;; No arguments, no environment.
  (func $none (param $count i32) (param $size i32) (result i32)
    (i32.store (local.get $count) (i32.const 0))
    (i32.store (local.get $size) (i32.const 0))
    (i32.const 0))
  (export "args_sizes_get" (func $none))
  (export "environ_sizes_get" (func $none))
  (func $nothing (param i32 i32) (result i32) (i32.const 0))
  (export "args_get" (func $nothing))
  (export "environ_get" (func $nothing))

  ;; There are no files, directories or sockets.
  (func $bad1 (param i32) (result i32) (i32.const 8))
  (export "fd_sync" (func $bad1))
  (func $bad2 (param i32 i32) (result i32) (i32.const 8))
  (export "fd_filestat_get" (func $bad2))
  (export "fd_prestat_get" (func $bad2))
  (export "sock_shutdown" (func $bad2))
  (func $bad3 (param i32 i32 i32) (result i32) (i32.const 8))
  (export "fd_prestat_dir_name" (func $bad3))
  (export "path_create_directory" (func $bad3))
  (export "path_remove_directory" (func $bad3))
  (export "path_unlink_file" (func $bad3))
  (export "sock_accept" (func $bad3))
  (func $bad5 (param i32 i32 i32 i32 i32) (result i32) (i32.const 8))
  (export "path_filestat_get" (func $bad5))
  (export "path_symlink" (func $bad5))
  (func $bad6 (param i32 i32 i32 i32 i32 i32) (result i32) (i32.const 8))
  (export "path_readlink" (func $bad6))
  (export "path_rename" (func $bad6))
  (func (export "path_link") (param i32 i32 i32 i32 i32 i32 i32) (result i32) (i32.const 8))
  (func (export "fd_filestat_set_size") (param i32 i64) (result i32) (i32.const 8))
  (func (export "fd_fdstat_set_rights") (param i32 i64 i64) (result i32) (i32.const 8))
  (func (export "fd_seek") (param i32 i64 i32 i32) (result i32) (i32.const 8))
  (func $at (param i32 i32 i32 i64 i32) (result i32) (i32.const 8))
  (export "fd_pread" (func $at))
  (export "fd_pwrite" (func $at))
  (export "fd_readdir" (func $at))
  (func (export "path_filestat_set_times") (param i32 i32 i32 i32 i64 i64 i32) (result i32) (i32.const 8))
  (func (export "path_open") (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32) (i32.const 8))
)
