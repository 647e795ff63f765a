//! Tests the election of an address holder on a real link.

use crate::announce::{self, Receiver};
use orlop_testkit::netns::{Netns, at, wait_until};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tokio_util::sync::{CancellationToken, DropGuard};

const ADDRESS: &str = "192.0.2.100";

/// A simulated process with a single-threaded runtime that takes part in the election.
struct Process {
    /// For how many milliseconds at a time another task blocks the thread.
    busy: Arc<AtomicU64>,
    /// How often it claimed the address.
    took: Arc<AtomicUsize>,
    _end: DropGuard,
}

impl Process {
    fn start(host: &Netns, busy: u64) -> Self {
        let (busy, took, cancel) = (Arc::new(AtomicU64::new(busy)), Arc::default(), CancellationToken::new());
        let this = Self { busy: busy.clone(), took: Arc::clone(&took), _end: cancel.clone().drop_guard() };
        let work = async move {
            tokio::spawn(async move {
                loop {
                    std::thread::sleep(Duration::from_millis(busy.load(Ordering::Relaxed)));
                    tokio::task::yield_now().await;
                }
            });
            let address = ADDRESS.parse().unwrap();
            let (_wants, wanted) = tokio::sync::watch::channel(BTreeMap::from([(address, ())]));
            let tell = move |_, (): &(), _| _ = took.fetch_add(1, Ordering::Relaxed);
            announce::run(address, Receiver::Host, wanted, Default::default(), tell, cancel).await;
        };
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        host.run(move || drop(std::thread::spawn(move || runtime().block_on(work))));
        this
    }

    fn took(&self) -> usize {
        self.took.load(Ordering::Relaxed)
    }
}

/// Two serving hosts, a client, and their switch.
fn link() -> [Netns; 4] {
    let [one, two, client] = [(); 3].map(|()| Netns::new());
    let switch = Netns::switch(&[(&one, "192.0.2.1/24"), (&two, "192.0.2.2/24"), (&client, "192.0.2.9/24")]);
    one.serve("one", 8080);
    two.serve("two", 8080);
    [one, two, client, switch]
}

#[test]
fn a_host_that_starts_busy_leaves_the_address_to_its_holder() {
    let [one, two, client, _switch] = link();
    let holder = Process::start(&one, 1);
    wait_until("one holds it", || holder.took() == 1);
    let mut connection = client.dial(at(ADDRESS, 8080)).unwrap();
    // Each iteration starts at a different time between two announcements of the holder.
    for _ in 0..4 {
        let newcomer = Process::start(&two, 260);
        std::thread::sleep(Duration::from_millis(1875));
        assert_eq!(newcomer.took(), 0);
    }
    assert!(connection.echo("still").unwrap());
}

#[test]
fn a_busy_holder_keeps_the_address_and_releases_it_on_shutdown() {
    let [one, two, client, _switch] = link();
    let holder = Process::start(&one, 1);
    wait_until("one holds it", || holder.took() == 1);
    let other = Process::start(&two, 1);
    let mut connection = client.dial(at(ADDRESS, 8080)).unwrap();
    holder.busy.store(4000, Ordering::Relaxed);
    std::thread::sleep(Duration::from_millis(3900));
    holder.busy.store(1, Ordering::Relaxed);
    assert_eq!(other.took(), 0);
    assert!(connection.echo("still").unwrap());

    drop(holder);
    wait_until("two holds it", || other.took() == 1);
    assert_eq!(client.dial(at(ADDRESS, 8080)).unwrap().server, "two");
}
