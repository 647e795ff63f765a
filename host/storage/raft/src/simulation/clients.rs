//! Clients of a member. Like the API server, they run in the member's process and die with it.

use super::random::{one_in, within};
use crate::RaftStore;
use orlop_store::Store;
use orlop_store_suite::history::Recorder;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub(super) const TTL: Duration = Duration::from_secs(1);

pub(super) struct Clients {
    pub(super) recorder: Recorder,
    pub(super) are_busy: AtomicBool,
}

async fn pause(max_bytes: u64) {
    tokio::time::sleep(Duration::from_millis(within(1..max_bytes))).await;
}

impl Clients {
    pub(super) async fn run(&self, store: Arc<RaftStore>) {
        let store = &*store;
        tokio::join!(self.act(store), self.act(store), self.lease(store), self.follow(store, 0), async {
            pause(1500).await;
            self.follow(store, self.recorder.add_watch(within(0..100), store.revision())).await;
        });
    }

    fn are_busy(&self) -> bool {
        self.are_busy.load(Ordering::Relaxed)
    }

    /// Also compacts, but only revisions that the history has recorded.
    async fn act(&self, store: &RaftStore) {
        while self.are_busy() {
            if one_in(30) {
                let _ = store.compact(self.recorder.reached(0)).await;
            } else {
                self.recorder.act(store, within(0..1 << 20)).await;
            }
            pause(400).await;
        }
    }

    async fn lease(&self, store: &RaftStore) {
        pause(600).await;
        let id = within(1..1 << 40).cast_signed();
        let grant = async { self.are_busy() && store.grant(id, TTL.as_secs()).await.is_ok() };
        if !self.recorder.renew(id, TTL, grant).await {
            return;
        }
        self.recorder.hold(store, id).await;
        while !one_in(6) {
            pause(900).await;
            let renewal = async { self.are_busy() && matches!(store.renew(id).await, Ok(Some(_))) };
            self.recorder.renew(id, TTL, renewal).await;
        }
    }

    async fn follow(&self, store: &RaftStore, watch: usize) {
        loop {
            let _ = self.recorder.follow(store, watch).await;
            pause(400).await;
        }
    }
}
