//! Deletes a scenario's primaries, and does what the garbage collector, the namespace controller and the nodes would.

use super::cluster::Cluster;
use super::deletion::{Blocked, Deletion};
use super::journal::Journal;
use crate::golden::scenario::{ObjectId, Scenario, USER};
use crate::head::Metadata;
use crate::test_cluster::{ClusterError, cannot};
use orlop_apimachinery::Object;
use orlop_client::DynamicApi;
use orlop_controller_manager::simulation;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type Objects = BTreeMap<ObjectId, Arc<Object>>;

pub(super) struct Sweeper<'a> {
    cluster: &'a Cluster,
    scenario: &'a Scenario,
    journal: &'a Mutex<Journal>,
    /// The UID of each object that has existed.
    seen: BTreeSet<String>,
}

impl<'a> Sweeper<'a> {
    pub(super) fn new(cluster: &'a Cluster, scenario: &'a Scenario, journal: &'a Mutex<Journal>) -> Self {
        let seen = scenario.objects.values().map(|it| Metadata::of(it).uid.to_owned()).collect();
        Self { cluster, scenario, journal, seen }
    }

    /// Deletes all that can be deleted, and returns what is left.
    pub(super) async fn sweep(&mut self) -> Result<Deletion, ClusterError> {
        loop {
            let objects = self.cluster.read_written(self.journal).await?;
            self.seen.extend(objects.values().map(|object| object.uid().to_owned()));
            if !self.collect(&objects).await? {
                return Ok(self.remaining(&objects));
            }
            self.journal.lock().changed();
        }
    }

    /// Returns whether it has changed anything.
    async fn collect(&self, objects: &Objects) -> Result<bool, ClusterError> {
        let live: BTreeSet<&str> = objects.values().map(|object| object.uid()).collect();
        let is_gone = |uid: &str| self.seen.contains(uid) && !live.contains(uid);
        let mut has_changed = false;

        for (id, object) in objects {
            let owners = &object.meta().owner_references;
            let is_garbage = self.scenario.is_given_primary(id, object)
                || self.scenario.deletes_namespace(&id.namespace)
                || !owners.is_empty() && owners.iter().all(|owner| is_gone(&owner.uid));

            if !is_garbage && !object.is_being_deleted() {
                continue;
            }
            if self.own_finalizer(id, object).is_none() {
                self.cluster.0.remove(&id.gvr, &id.namespace, &id.name).await?;
            } else if !object.is_being_deleted() {
                let api = DynamicApi::dynamic(&*self.cluster.0.client, &id.gvr, &id.namespace);
                api.delete(&id.name).await.map_err(cannot(format!("delete {id}")))?;
            } else {
                continue;
            }
            has_changed = true;
        }
        Ok(has_changed)
    }

    /// Returns a finalizer that the controller must remove. Those that only the test has set are other controllers'.
    fn own_finalizer(&self, id: &ObjectId, object: &Object) -> Option<String> {
        let primary = self.scenario.declaration.primaries.iter().find(|it| it.gvr() == id.gvr)?;
        let given = self.scenario.objects.get(id);
        let is_given = |name: &str| given.is_some_and(|it| Metadata::of(it).finalizers.contains(&name));

        let mut finalizers = object.meta().finalizers.iter().map(ToString::to_string);
        finalizers.find(|name| *name == primary.finalizer || !is_given(name))
    }

    fn remaining(&self, objects: &Objects) -> Deletion {
        let fixtures = self.scenario.fixtures();
        let mut deletion = Deletion::default();

        for (id, object) in objects {
            let is_declared = fixtures.remains().any(|it| it == id.gvr.resource || it == id.to_string());
            if let Some(finalizer) = self.own_finalizer(id, object).filter(|_| object.is_being_deleted()) {
                deletion.is_scripted |= is_declared;
                deletion.blocked.push(Blocked { id: id.clone(), finalizer });
            } else if !is_declared
                && !self.scenario.objects.contains_key(id)
                && object.meta().owner_references.is_empty()
                && !simulation::is_retained_child(USER, object)
            {
                deletion.objects.push(id.clone());
            }
        }

        let journal = self.journal.lock();
        deletion.is_scripted |=
            self.scenario.begins_with_deletion() || journal.endpoints.has_unmodeled_request;
        deletion.error.clone_from(&journal.error);
        deletion.remainders = journal.endpoints.remainders(fixtures);
        deletion.undone.clone_from(&journal.endpoints.undone);
        deletion
    }
}
