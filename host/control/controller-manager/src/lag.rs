//! Holds back deletions while a remote watch is open but lags.
//!
//! A cache's resourceVersion does not show that, because it advances only with events. A new watch from that version does:
//! it delivers an event that the cache lacks.

use crate::cache::{Caches, Shared};
use futures::StreamExt;
use futures::future::try_join_all;
use orlop_apimachinery::{Gvr, Reason, Status};
use orlop_client::{ApiClient, ApiError, ListOptions, WatchEvent, WatchOptions};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// How long a watch gets to deliver an event that the server already has.
const DELIVERY_TIME: Duration = Duration::from_millis(250);
/// How long the result of a check applies to further deletions.
const RESULT_TTL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Checks the resources that one controller reads.
pub(crate) struct LagCheck {
    resources: BTreeSet<Gvr>,
    last: Mutex<Option<(Instant, Result<(), Status>)>>,
}

impl LagCheck {
    pub(crate) fn new(resources: BTreeSet<Gvr>) -> Self {
        Self { resources, last: Mutex::default() }
    }

    /// Fails unless all caches are known to be current.
    pub(crate) async fn check(&self, caches: &Caches) -> Result<(), Status> {
        let mut last = self.last.lock().await;
        if let Some((at, result)) = &*last
            && at.elapsed() < RESULT_TTL
        {
            return result.clone();
        }

        let mut probes = Vec::new();
        for gvr in &self.resources {
            if let Some(shared) = caches.existing(gvr)
                && shared.cache.resource_version() > 0
                && caches.served().is_watchable(gvr)
            {
                probes.push(async move { require_current(&*caches.client, &shared).await });
            }
        }

        let result = try_join_all(probes).await.map(drop);
        *last = Some((Instant::now(), result.clone()));
        result
    }
}

async fn require_current(client: &dyn ApiClient, shared: &Shared) -> Result<(), Status> {
    let problem = match timeout(TIMEOUT, is_current(client, shared)).await {
        Ok(Ok(true)) => return Ok(()),
        Ok(Err(error)) => format!("cannot be checked: {error}"),
        Ok(Ok(false)) | Err(_) => "lags".to_owned(),
    };

    let message = format!("the deletion is postponed, because the watch of {} {problem}", shared.gvr);
    Err(Status::failure(Reason::ServiceUnavailable, message))
}

async fn is_current(client: &dyn ApiClient, shared: &Shared) -> Result<bool, ApiError> {
    let started = Instant::now();
    let before = shared.cache.resource_version();

    // A consistent list waits for kube-apiserver's watch cache. Its items do not matter.
    let nothing = ListOptions { label_selector: "orlop.dev/lag-check".to_owned(), ..ListOptions::default() };
    let listed = client.list(&shared.gvr, &nothing).await?.resource_version;

    // A busy resource always has events in flight. Those that arrive during a slow list may be old, however.
    let cached = if started.elapsed() < DELIVERY_TIME { shared.cache.resource_version() } else { before };
    if cached >= listed {
        return Ok(true);
    }

    let options = WatchOptions { resource_version: Some(cached), ..WatchOptions::default() };
    let mut events = client.watch(&shared.gvr, &options).await?;
    while let Ok(event) = timeout(DELIVERY_TIME, events.next()).await {
        match event.transpose()? {
            Some(WatchEvent::Added(next) | WatchEvent::Modified(next) | WatchEvent::Deleted(next)) => {
                return Ok(next.meta().resource_version > listed);
            }
            Some(WatchEvent::Bookmark { .. }) => {}
            None => return Ok(false),
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::NAMESPACES;
    use orlop_client::{ResourceRef, WriteOptions};
    use tokio_util::sync::CancellationToken;
    use tokio_util::task::TaskTracker;

    #[tokio::test(start_paused = true)]
    async fn a_cache_that_misses_an_event_is_not_current() {
        let api = orlop_testkit::MemoryApi::new();
        let tasks = TaskTracker::new();
        let cancel = CancellationToken::new();
        let caches = Caches::new(api.client(), Vec::new(), tasks.clone(), cancel.clone());
        let create = async |name: &str| {
            let body =
                serde_json::json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } });
            let at = ResourceRef::new(&NAMESPACES, "", name);
            caches.client.create(at, body.to_string().into(), &WriteOptions::default()).await.unwrap();
        };

        create("listed").await;
        let shared = caches.resource(&NAMESPACES);
        shared.cache.synced().await;
        create("watched").await;
        tokio::time::sleep(DELIVERY_TIME).await;
        assert!(is_current(&*caches.client, &shared).await.unwrap());

        cancel.cancel();
        tasks.close();
        tasks.wait().await;
        assert!(is_current(&*caches.client, &shared).await.unwrap());

        create("missed").await;
        assert!(!is_current(&*caches.client, &shared).await.unwrap());
    }
}
