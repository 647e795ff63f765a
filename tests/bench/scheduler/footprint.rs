//! The scheduler's memory usage, measured in a separate process.

use crate::decisions::{drive, named_pod};
use crate::factory::{Wasm, profile};
use crate::tables::object;
use orlop_scheduler::engine::Engine;
use orlop_scheduler::queue::Backoff;
use orlop_testkit::shapes::{Shape, node};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The argument that makes this binary measure itself.
pub(crate) const CHILD: &str = "footprint-of-this-process";

const NODES: u32 = 5_000;
const PODS: u32 = 20_000;
const MIB: f64 = 1024.0 * 1024.0;

/// Prints the output of the child process.
pub(crate) fn report() {
    println!("\nmemory at {NODES} nodes and {PODS} pods of ten apps, a quarter of each shape (under 60 MiB)");
    let program = std::env::current_exe().expect("this program");
    let mut child = Command::new(program);
    // Return freed memory immediately instead of after a second, so that it is not counted.
    child.arg(CHILD).env("MALLOC_CONF", "dirty_decay_ms:0,muzzy_decay_ms:0");
    let status = child.status().expect("a child");
    assert!(status.success(), "the measurement failed");
}

/// Returns the resident memory in MiB.
fn resident() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("procfs");
    let line = status.lines().find(|l| l.starts_with("VmRSS:")).expect("a field");
    let kib: f64 = line.split_whitespace().nth(1).expect("a value").parse().expect("a number");
    kib / 1024.0
}

/// Prints the memory that each step adds. Node and pod objects belong to the watch cache and are created beforehand.
pub(crate) fn measure(directory: &Path) {
    let shape = |number: u32| Shape::ALL[(number / (PODS / 4)) as usize % 4];
    let nodes: Vec<_> = (0..NODES).map(|i| object(&node(i))).collect();
    let news: Vec<_> = (0..PODS).map(|i| named_pod(shape(i), i % 10, i, None)).collect();
    let before = resident();
    let told: Vec<_> = (0..PODS).map(|i| named_pod(shape(i), i % 10, i, Some("fake-00000"))).collect();
    // The engine holds one object per pod, which the real binary shares with the watch cache.
    let objects = resident() - before;
    let first = resident();
    let wasm = Wasm::load(directory);
    let compiled = resident();
    let mut engine = Engine::new(vec![profile(&wasm)], Backoff::default(), 7);
    let started = resident();
    for (i, node) in nodes.iter().enumerate() {
        engine.node(&format!("fake-{i:05}"), Some(node));
    }
    let with_nodes = resident();
    let mut spent = Duration::ZERO;
    let bind = |number: u32, node: &str| named_pod(shape(number), number % 10, number, Some(node));
    let bound = drive(&mut engine, &news, bind, &mut spent);
    assert_eq!(bound, told.len(), "every pod is bound");
    let with_pods = resident() - objects;
    let instances = wasm.memory() as f64 / MIB;
    println!("{:>46} {:>8.1} MiB", "plugin code and runtime", compiled - first);
    println!("{:>46} {:>8.1} MiB", "instances, before any node", started - compiled);
    println!("{:>46} {:>8.1} MiB", "with nodes", with_nodes - started);
    println!("{:>46} {:>8.1} MiB", "with pods", with_pods - with_nodes);
    println!("{:>46} {:>8.1} MiB", "pod objects, shared and not counted", objects);
    println!("{:>46} {:>8.1} MiB", "linear memory of instances (included above)", instances);
    println!("{:>46} {:>8.1} MiB", "total", with_pods - first);
}
