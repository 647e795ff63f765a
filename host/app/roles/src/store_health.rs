//! What a master reports about its store to `orlop doctor`, and how it detects that an older copy has replaced the store.

use super::control_plane::ControlPlane;
use orlop_apiserver::ApiServer;
use orlop_doctor::notes::{Note, Revision, Rollback};
use orlop_doctor::store::{StoreHealth, Unreadable};
use orlop_raft::RaftStore;
use orlop_store::{Compare, Op, Store, StoreError, Txn};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How often the store's revision is recorded.
const NOTE_INTERVAL: Duration = Duration::from_secs(10);
/// How far the note may lag while the master runs, so that an idle cluster's heartbeats rarely rewrite it.
const MAX_LAG: u64 = 50;
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_KEY: &str = "/orlop/write-probe";

/// The note of the store's revision, in memory.
pub(super) struct RevisionMark {
    data: PathBuf,
    store: Arc<dyn Store>,
    note: Mutex<Revision>,
}

impl RevisionMark {
    /// Compares the store with the note of the previous run. Call it before this master writes.
    pub(super) async fn check(data: PathBuf, store: Arc<dyn Store>, id: String) -> Self {
        let note = Revision::read(&data).filter(|note| note.store == id);
        let note = note.unwrap_or(Revision { store: id, ..Revision::default() });
        let (noted, mark) = (note.revision, Self { data, store, note: Mutex::new(note) });
        // A follower that is behind catches up first, and has lost nothing.
        if let Ok(current) = mark.store.read_index().await
            && current < noted
        {
            mark.rolled_back(noted, current);
        }
        mark
    }

    /// Identifies the store. A restore creates a new one.
    pub(super) fn store_id(&self) -> String {
        self.note.lock().store.clone()
    }

    fn rolled_back(&self, from: u64, to: u64) {
        tracing::warn!(
            from,
            to,
            "the store was replaced by an older copy, and has lost writes; see `orlop doctor`"
        );
        self.note.lock().rollback = Some(Rollback { from, to, at: jiff::Timestamp::now() });
    }

    fn update(&self, api: &ApiServer) -> Revision {
        if let Some(lost) = api.take_lost_revision() {
            self.rolled_back(lost, self.store.revision().min(lost - 1));
        }
        let mut note = self.note.lock();
        note.revision = self.store.revision();
        note.clone()
    }
}

/// Answers [`orlop_doctor::store::PATH`].
pub(super) struct Reporter {
    name: String,
    // The API server owns the reporter.
    api: std::sync::Weak<ApiServer>,
    member: Option<Arc<RaftStore>>,
    mark: Arc<RevisionMark>,
}

impl Reporter {
    /// Also keeps the note up to date until the master stops.
    pub(super) fn start(plane: &ControlPlane<'_>, mark: RevisionMark) -> Self {
        let mark = Arc::new(mark);
        let (own, api, tasks) = (mark.clone(), plane.api.clone(), plane.tasks.clone());
        plane.tasks.track(async move {
            let (mut written, mut is_last) = (None::<Revision>, false);
            loop {
                let (note, data) = (own.update(&api), own.data.clone());
                let lag = if is_last { 0 } else { MAX_LAG };
                if written.as_ref().is_none_or(|old| {
                    old.rollback != note.rollback || old.revision.abs_diff(note.revision) > lag
                }) {
                    let write = tokio::task::spawn_blocking(move || note.write(&data).then_some(note));
                    written = write.await.ok().flatten();
                }
                if is_last {
                    return;
                }
                is_last = tasks.cancel.run_until_cancelled(tokio::time::sleep(NOTE_INTERVAL)).await.is_none();
            }
        });
        let (name, member) = (plane.name.to_owned(), plane.backend.member().cloned());
        Self { name, api: Arc::downgrade(plane.api), member, mark }
    }

    pub(super) async fn report(&self) -> StoreHealth {
        let (is_full, full_masters) = tokio::join!(is_full(&*self.mark.store), self.full_masters());
        let api = self.api.upgrade();
        let unreadable = api.as_ref().and_then(|api| api.unreadable_objects());
        StoreHealth {
            master: self.name.clone(),
            is_full,
            full_masters,
            unreadable: unreadable.map(|it| Unreadable {
                count: it.count,
                lacks_key: it.lacks_key,
                example: it.example,
            }),
            rollback: api.and_then(|api| self.mark.update(&api).rollback),
        }
    }

    async fn full_masters(&self) -> Vec<String> {
        let Some(store) = &self.member else { return Vec::new() };
        let (members, health) = tokio::join!(store.members(), store.health());
        members
            .into_iter()
            .filter(|it| health.get(&it.id).is_some_and(|it| it.lacks_room))
            .map(|it| it.name)
            .collect()
    }
}

/// Proposes a write whose condition never holds. Both Raft and etcd check their space first, and nothing changes.
async fn is_full(store: &dyn Store) -> bool {
    let compares = vec![Compare::ModRevision { key: PROBE_KEY.into(), revision: 1 }];
    let probe = Txn { compares, ..Txn::of([Op::Put { key: PROBE_KEY.into(), value: "probe".into() }]) };
    matches!(timeout(PROBE_TIMEOUT, store.txn(probe)).await, Ok(Err(StoreError::NoSpace)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_store::MemoryStore;

    #[tokio::test]
    async fn only_the_same_store_at_a_lower_revision_is_a_rollback() {
        let (dir, store) =
            (tempfile::tempdir().unwrap(), MemoryStore::new(Default::default(), Default::default()));
        store.txn(Txn::of([Op::Put { key: "/a".into(), value: "b".into() }])).await.unwrap();
        let current = store.revision();
        assert!(!is_full(&*store).await && store.revision() == current);
        for (id, revision, is_rollback) in
            [("a", current, false), ("a", current + 1, true), ("restored", 900, false)]
        {
            Revision { store: "a".to_owned(), revision, rollback: None }.write(dir.path());
            let mark = RevisionMark::check(dir.path().to_owned(), store.clone(), id.to_owned()).await;
            assert_eq!(mark.note.lock().rollback.is_some(), is_rollback, "{id} {revision}");
        }
    }
}
