//! Keeps a count current from watch events, for as long as pages request it.

use crate::{Options, UserRequest};
use orlop_apimachinery::Gvr;
use orlop_client::{Cache, Delta, Informer, ListOptions};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Counting stops after this long without a request.
const IDLE: Duration = Duration::from_mins(10);

/// A count over all objects of one resource.
pub(super) struct Counter<T> {
    cache: Cache,
    counts: Arc<Mutex<T>>,
}

impl<T> Counter<T> {
    /// Returns the counts, or `None` if the initial count is not complete at `deadline`.
    pub(super) async fn counted(&self, deadline: Instant) -> Option<&Mutex<T>> {
        (tokio::time::timeout_at(deadline, self.cache.synced()).await == Ok(true)).then_some(&*self.counts)
    }
}

struct Running<T> {
    counter: Arc<Counter<T>>,
    last_request: Instant,
}

/// The running counters, by resource.
#[derive(Default)]
pub(super) struct Counters<T>(Arc<Mutex<BTreeMap<&'static str, Running<T>>>>);

impl<T: Default + Send + 'static> Counters<T> {
    /// Returns the counter of a resource. If none is running, starts one that calls `count` for each change.
    pub(super) fn get(
        &self,
        gvr: &'static Gvr,
        (user_request, options): (&UserRequest<'_>, &Options),
        count: impl Fn(&Mutex<T>, &Delta) + Send + Sync + 'static,
    ) -> Arc<Counter<T>> {
        let (resource, mut running) = (&*gvr.resource, self.0.lock());
        if let Some(running) = running.get_mut(resource) {
            running.last_request = Instant::now();
            return running.counter.clone();
        }
        let counts = Arc::<Mutex<T>>::default();
        let written = counts.clone();
        let informer = Informer::new(user_request.own_client(), gvr.clone(), ListOptions::default());
        let (cache, run) = informer
            .with_handler(Box::new(move |delta| count(&written, delta)))
            .start(options.cancel.clone());
        let all = self.0.clone();
        let idle = async move {
            loop {
                tokio::time::sleep(IDLE / 10).await;
                let mut all = all.lock();
                if all.get(resource).is_none_or(|running| running.last_request.elapsed() > IDLE) {
                    return drop(all.remove(resource));
                }
            }
        };
        // The initial count of a large cluster blocks a thread, so keep it off the threads that serve requests.
        let runtime = tokio::runtime::Handle::current();
        options.tasks.spawn_blocking(move || {
            runtime.block_on(async {
                tokio::select! { () = run => {}, () = idle => {} }
            });
        });
        let counter = Arc::new(Counter { cache, counts });
        running.insert(resource, Running { counter: counter.clone(), last_request: Instant::now() });
        counter
    }
}
