//! Measures the cost of a scheduling decision with the built-in plugins in WebAssembly, and natively for comparison.
//!
//! Run by `cargo xtask bench`. Arguments select the parts: `plugins` (each plugin against its own native build),
//! `class` (a new class), `pod` (one more pod of a class), `engine` (pods per second, from the watch event to the
//! binding), `footprint` (memory). Results are `minimum/median` of several rounds: on a busy host, the minimum is the
//! cost of the work, and the difference is the noise.
#![expect(clippy::expect_used, reason = "a benchmark fails by panicking")]

mod decisions;
mod factory;
mod footprint;
mod plugins;
mod stats;
mod tables;

use orlop_testkit::noise::noise;
use std::path::Path;

/// The same allocator as in the real binary, so that memory usage is comparable.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const PARTS: [&str; 5] = ["plugins", "class", "pod", "engine", "footprint"];

fn main() {
    let wanted: Vec<String> = std::env::args().skip(1).filter(|a| !a.starts_with('-')).collect();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/orlop/plugins");
    if wanted == [footprint::CHILD] {
        return footprint::measure(&directory);
    }
    let runs = |part: &str| wanted.is_empty() || wanted.iter().any(|w| w == part || w == "scheduler");
    if !PARTS.into_iter().any(runs) {
        return;
    }
    println!("scheduler bench; machine noise: {}", noise());
    let wasm = factory::Wasm::load(&directory);
    factory::agree(&wasm);
    if runs("plugins") {
        plugins::report(&wasm);
    }
    if runs("class") {
        decisions::classes(&wasm);
    }
    if runs("pod") {
        decisions::pods(&wasm);
    }
    if runs("engine") {
        decisions::engine(&wasm);
    }
    if runs("footprint") {
        footprint::report();
    }
    println!("machine noise afterwards: {}", noise());
}
