//! Modules that import WASI run, but get no system access.

use orlop_plugin::admission::{AdmissionWorld, Request};
use orlop_plugin::{Observer, PluginError, PluginOptions, Runtime, RuntimeOptions, Slot};
use orlop_plugin_fixtures::admission;
use orlop_plugin_fixtures::command::command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[derive(Debug, Default)]
struct Log(Mutex<Vec<(u32, String)>>);

impl Observer for Log {
    fn log(&self, _plugin: &str, level: u32, message: &str) {
        self.0.lock().unwrap().push((level, message.to_owned()));
    }
}

fn request() -> Request {
    Request {
        operation: 1,
        group: String::new(),
        version: "v1".into(),
        resource: "pods".into(),
        subresource: String::new(),
        kind: "Pod".into(),
        namespace: "default".into(),
        name: "p".into(),
        dry_run: false,
        object: b"{}".to_vec(),
        old_object: Vec::new(),
        context: Vec::new(),
        attributes: b"{}".to_vec(),
        seed: 1,
    }
}

fn open(manifest: &str, body: &str, predictable_random: bool) -> (Slot<AdmissionWorld>, Arc<Log>) {
    let log = Arc::new(Log::default());
    let options =
        RuntimeOptions { observer: Some(log.clone()), predictable_random, ..RuntimeOptions::default() };
    let runtime = Runtime::new(&options).unwrap();
    let compiled = runtime.compile(&command(manifest, body)).unwrap();
    let options = PluginOptions {
        deadline: Duration::from_secs(10),
        ..PluginOptions::from_manifest(compiled.manifest())
    };
    (Slot::new(Arc::new(runtime.link(&compiled, options).unwrap())), log)
}

/// The log of one call on each of two instances, and how the second ended.
fn run(manifest: &str, body: &str) -> (Vec<(u32, String)>, Result<(), PluginError>) {
    let (mut slot, log) = open(manifest, body, false);
    let _ = slot.mutate(&[request()]);
    slot.clear();
    let end = slot.mutate(&[request()]).map(|verdicts| assert!(verdicts[0].is_allowed()));
    let reported = std::mem::take(&mut *log.0.lock().unwrap());
    (reported, end)
}

fn manifest() -> String {
    admission::manifest("Program")
}

#[test]
fn output_goes_to_the_log_line_by_line() {
    let body = "(call $print (i32.const 1) (i32.const 128) (i32.const 11))
        (call $print (i32.const 2) (i32.const 128) (i32.const 5))";
    let (reported, end) = run(&manifest(), body);
    end.unwrap();
    let once = [(2, "hello"), (2, "world"), (1, "hello")].map(|(level, line)| (level, line.to_owned()));
    // An unterminated line is logged when the call ends, stdout first.
    assert_eq!(reported, [once.clone(), once].concat());
}

const LOG_RANDOM: &str = "(if (call $random_get (i32.const 4096) (i32.const 16)) (then unreachable))
    (call $hex (i32.const 4096) (i32.const 16))";

fn draw(slot: &mut Slot<AdmissionWorld>, log: &Log) -> String {
    slot.mutate(&[request()]).unwrap();
    log.0.lock().unwrap().pop().unwrap().1
}

#[test]
fn random_numbers_differ_between_calls_and_instances_unless_a_seed_is_repeated() {
    let (mut slot, log) = open(&manifest(), LOG_RANDOM, RuntimeOptions::default().predictable_random);
    assert!(!slot.plugin().has_used_random());
    let first = draw(&mut slot, &log);
    let seed = slot.last_seed();
    assert!(slot.plugin().has_used_random());

    slot.clear();
    assert_ne!(draw(&mut slot, &log), first);

    slot.repeat_seed(seed);
    assert_eq!(draw(&mut slot, &log), first);
    assert_ne!(draw(&mut slot, &log), first);
    assert_ne!(slot.last_seed(), seed);
}

#[test]
fn predictable_random_numbers_are_those_that_existing_golden_files_contain() {
    let (mut slot, log) = open(&manifest(), LOG_RANDOM, true);
    let digest = slot.plugin().digest().hex();
    let block = |n: u64| orlop_plugin::Digest::of(&[digest.as_bytes(), &n.to_le_bytes()].concat()).hex();

    assert_eq!(draw(&mut slot, &log), block(1)[..32]);
    assert_eq!(draw(&mut slot, &log), block(2)[..32]);
    slot.clear();
    assert_eq!(draw(&mut slot, &log), block(1)[..32]);
}

/// Logs the wall clock (0) or the monotonic clock (1).
fn log_clock(clock: u32) -> String {
    format!(
        "(if (call $clock_time_get (i32.const {clock}) (i64.const 1) (i32.const 4096)) (then unreachable))
        (call $hex (i32.const 4096) (i32.const 8))"
    )
}

fn parse_time(line: &str) -> Duration {
    Duration::from_nanos(u64::from_str_radix(line, 16).unwrap().swap_bytes())
}

#[test]
fn the_wall_clock_is_real_in_a_cluster_and_fixed_in_tests() {
    let with_time = manifest().replacen('{', r#"{"wasi": {"time": true}, "#, 1);
    for (manifest, is_test) in [(manifest(), false), (with_time, true)] {
        let (mut slot, log) = open(&manifest, &log_clock(0), is_test);
        let before = std::time::UNIX_EPOCH.elapsed().unwrap();
        assert!(parse_time(&draw(&mut slot, &log)).as_millis() >= before.as_millis(), "{manifest}");
    }

    let (mut slot, log) = open(&manifest(), &log_clock(0), true);
    assert_eq!(parse_time(&draw(&mut slot, &log)).as_secs(), 946_684_800);
}

#[test]
fn a_read_of_the_wall_clock_is_noticed_and_can_be_repeated() {
    let (mut slot, log) = open(&manifest(), &log_clock(0), false);
    let first = draw(&mut slot, &log);
    let time = slot.last_time().unwrap();
    assert_eq!(parse_time(&first), Duration::from_millis(time));

    slot.clear();
    slot.set_next_time(Some(1500));
    assert_eq!(parse_time(&draw(&mut slot, &log)), Duration::from_millis(1500));
    assert!(parse_time(&draw(&mut slot, &log)) >= parse_time(&first));
    assert_eq!(slot.plugin().clock_reads(), 3);

    let (mut slot, log) = open(&manifest(), &log_clock(1), false);
    assert!(parse_time(&draw(&mut slot, &log)) < parse_time(&draw(&mut slot, &log)));
    assert_eq!((slot.last_time(), slot.plugin().clock_reads()), (None, 0));
}

#[test]
fn there_are_no_files_no_environment_and_no_arguments() {
    // Descriptor 3 would be the first preopened directory; 8 is EBADF.
    let body = "(if (i32.ne (call $prestat (i32.const 3) (i32.const 4096)) (i32.const 8)) (then unreachable))
        (i64.store (i32.const 4096) (i64.const -1))
        (if (call $environ (i32.const 4096) (i32.const 4100)) (then unreachable))
        (if (i64.ne (i64.load (i32.const 4096)) (i64.const 0)) (then unreachable))
        (i64.store (i32.const 4096) (i64.const -1))
        (if (call $args (i32.const 4096) (i32.const 4100)) (then unreachable))
        (if (i32.ne (i32.load (i32.const 4096)) (i32.const 0)) (then unreachable))";
    run(&manifest(), body).1.unwrap();
}

/// Sleeps, and logs the monotonic clock.
fn sleep(duration: Duration) -> String {
    format!(
        "(i64.store (i32.const 4200) (i64.const 7))
        (i32.store (i32.const 4216) (i32.const 1))
        (i64.store (i32.const 4224) (i64.const {}))
        (if (call $poll (i32.const 4200) (i32.const 5000) (i32.const 1) (i32.const 6000)) (then unreachable))
        {}",
        duration.as_nanos(),
        log_clock(1)
    )
}

#[test]
fn a_sleep_within_the_deadline_takes_its_time() {
    for (is_test, duration) in [(false, Duration::from_millis(2)), (true, Duration::from_secs(9))] {
        let (mut slot, log) = open(&manifest(), &sleep(duration), is_test);
        assert!(parse_time(&draw(&mut slot, &log)) >= duration);
        assert_eq!(*log.0.lock().unwrap(), []);
    }
}

#[test]
fn a_longer_sleep_fails_the_call() {
    for is_test in [false, true] {
        let (mut slot, log) = open(&manifest(), &sleep(Duration::from_secs(3600)), is_test);
        let error = slot.mutate(&[request()]).unwrap_err();

        assert_eq!(
            error.to_string(),
            "denied: a sleep of 3600s, because a call can sleep for 10s in total; return instead, and requeue in \
             a controller"
        );
        assert_eq!(*log.0.lock().unwrap(), [], "the code after the sleep has run");
    }
}

#[test]
fn exit_traps_and_reports_earlier_output() {
    let body = "(call $print (i32.const 2) (i32.const 128) (i32.const 5)) (call $exit (i32.const 3))";
    let error = run(&manifest(), body).1.unwrap_err();
    assert_eq!(error.reason(), "Trap");
    assert_eq!(error.to_string(), "trapped: hello (exited with a failure)");
}

#[test]
fn the_wasi_section_is_validated() {
    let parse =
        |text: String| orlop_plugin::Manifest::parse(text.as_bytes()).map(drop).map_err(|e| e.to_string());
    let with = |wasi: &str| parse(manifest().replacen('{', &format!("{{\"wasi\": {wasi}, "), 1));
    assert_eq!(with(r#"{"time": false}"#), Ok(()));
    assert!(with(r#"{"files": true}"#).unwrap_err().contains("unknown field `files`"));
}

#[test]
fn a_round_takes_its_time_and_random_numbers_from_its_input() {
    let body = "(drop (call $clock_time_get (i32.const 0) (i64.const 1) (i32.const 4096)))
        (drop (call $random_get (i32.const 4104) (i32.const 8)))
        (call $hex (i32.const 4096) (i32.const 16))";
    let round = |(slot, log): &mut (Slot<AdmissionWorld>, Arc<Log>), attributes: &str| {
        slot.mutate(&[Request { attributes: attributes.into(), ..request() }]).unwrap();
        log.0.lock().unwrap().pop().unwrap().1
    };
    let input = r#"{"now": 1500, "seed": "a"}"#;
    let time = format!("{:016x}", 1_500_000_000_u64.swap_bytes());

    let mut plugin = open(&manifest().replacen('{', r#"{"queries": {}, "#, 1), body, false);
    let first = round(&mut plugin, input);
    assert!(first.starts_with(&time), "{first}");
    assert_ne!(round(&mut plugin, r#"{"now": 1500, "seed": "b"}"#), first);
    assert_eq!(round(&mut plugin, input), first);
    plugin.0.clear();
    assert_eq!(round(&mut plugin, input), first);

    // Neither a later call nor a plugin without queries gets them.
    for other in [round(&mut plugin, "{}"), round(&mut open(&manifest(), body, false), input)] {
        assert!(!other.starts_with(&time) && other[16..] != first[16..], "{other}");
    }
}
