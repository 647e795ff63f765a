//! Deterministic simulation: real members on simulated networks, disks and clocks, with faults chosen by a seed.
//!
//! | variable | effect |
//! |---|---|
//! | `ORLOP_SEED=17` | replays that schedule and logs what happens |
//! | `ORLOP_SCHEDULES=5000` | runs that many schedules, starting with the first |
//! | `ORLOP_SIMULATE=3600` | runs new schedules for that many seconds |
//!
//! Each schedule runs in its own process, because tokio's random choices derive from process-wide state.

mod clients;
mod disk;
mod faults;
mod network;
mod random;
mod world;

use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const SEED: &str = "ORLOP_SEED";
const SECONDS: &str = "ORLOP_SIMULATE";
const COUNT: &str = "ORLOP_SCHEDULES";
/// Set for child processes, which then print only their result.
const QUIET: &str = "ORLOP_SIMULATE_QUIETLY";
const SCHEDULES: u64 = 300;

fn number(variable: &str) -> Option<u64> {
    Some(std::env::var(variable).ok()?.parse().unwrap_or_else(|e| panic!("{variable}: {e}")))
}

/// Runs a schedule in another process. Returns a digest of its history.
fn run(seed: u64) -> Result<String, std::io::Error> {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args(["--exact", "simulation::schedules", "--nocapture"])
        .env(SEED, seed.to_string())
        .env(QUIET, "1");
    let out = command.env("RUST_BACKTRACE", "0").output().unwrap();
    let said = String::from_utf8_lossy(&out.stdout);
    let digest = said.lines().find_map(|line| line.split_once("history ")).filter(|_| out.status.success());
    digest.map(|(_, digest)| digest.to_owned()).ok_or_else(|| {
        std::io::Error::other(format!(
            "{SEED}={seed} fails: {}",
            String::from_utf8_lossy(&out.stderr).chars().take(700).collect::<String>()
        ))
    })
}

#[test]
fn schedules() {
    if let Some(seed) = number(SEED) {
        // A task that spins while its clock is paused would never finish.
        std::thread::spawn(|| {
            std::thread::sleep(Duration::from_mins(1));
            eprintln!("the schedule does not end");
            std::process::exit(1);
        });
        if std::env::var_os(QUIET).is_none() {
            let filter = std::env::var("ORLOP_LOG").unwrap_or_else(|_| "orlop_raft=debug".to_owned());
            tracing_subscriber::fmt().without_time().with_env_filter(filter).init();
        }
        return println!("history {}", random::seeded(seed, move || world::run(seed)));
    }
    let until = number(SECONDS).map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let count = number(COUNT).unwrap_or(SCHEDULES);
    let first = until.map_or(0, |_| u64::from(rand::random::<u32>()) << 24);
    let next = AtomicU64::new(first);
    let some = || {
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let seeds = seeds.take_while(|seed| until.map_or(*seed < count, |until| Instant::now() < until));
        seeds.filter_map(|seed| run(seed).err()).map(|error| error.to_string()).take(5).collect::<Vec<_>>()
    };
    let failures: Vec<String> = std::thread::scope(|scope| {
        let threads: Vec<_> =
            (0..std::thread::available_parallelism().unwrap().get()).map(|_| scope.spawn(some)).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    println!("{} schedules from {first} on", next.into_inner() - first);
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_seed_gives_the_same_history_again() {
    let histories = || (0..20).map(run).collect::<Result<Vec<_>, _>>().unwrap();
    let first = histories();
    assert_eq!(first, histories());
    assert_ne!(first[0], first[1]);
}
