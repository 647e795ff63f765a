//! Deletes the objects that were removed from the directory, unless [`crate::retention`] keeps them.

use crate::directory::Contents;
use crate::inventory::{ObjectId, Sources};
use crate::manifest::{PRUNE, SOURCE};
use crate::retention::{Graph, Live, Retention};
use orlop_apimachinery::Gvr;
use orlop_client::{ApiClient, ApiError, ApiResource, DeleteOptions, DynamicApi, Propagation};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// All are retried.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PruneError {
    #[error("cannot read {what} to decide what is safe to prune")]
    Read { what: String, source: ApiError },
    #[error("the directory changed while it was applied")]
    Changed,
    #[error("what is safe to prune {0}")]
    Undecided(Box<Retention>),
}

/// The removed objects that still exist.
#[derive(Default)]
pub(crate) struct Remaining {
    pub(crate) kept: BTreeMap<ObjectId, Retention>,
    pub(crate) failed: BTreeMap<ObjectId, ApiError>,
}

pub(crate) struct Pruner<'a> {
    pub(crate) client: &'a dyn ApiClient,
    pub(crate) resources: &'a [ApiResource],
    pub(crate) contents: &'a Arc<Contents>,
}

impl Pruner<'_> {
    /// `listed` are the objects in the directories of all masters.
    pub(crate) async fn prune(
        &self,
        removed: &Sources,
        mut listed: BTreeSet<ObjectId>,
    ) -> Result<Remaining, PruneError> {
        let mut remaining = Remaining::default();
        let mut candidates = Vec::new();
        for (id, source) in removed {
            let Some(live) = self.get_managed(id).await? else { continue };
            if !self.contents.is_available(source) {
                listed.insert(id.clone());
                remaining.kept.insert(live.id, Retention::SourceUnavailable);
            } else if let Err(reason) = live.check() {
                remaining.kept.insert(live.id, *reason);
            } else {
                candidates.push(live);
            }
        }
        if candidates.is_empty() {
            return Ok(remaining);
        }

        let all = self.list_all().await?;
        let graph = Graph::new(&all, &listed, &candidates).map_err(PruneError::Undecided)?;
        if !self.contents.is_current().await {
            return Err(PruneError::Changed);
        }

        for live in &candidates {
            if let Err(reason) = graph.check(live) {
                remaining.kept.insert(live.id.clone(), *reason);
            } else if let Err(error) = self.delete(live).await {
                remaining.failed.insert(live.id.clone(), error);
            }
        }
        Ok(remaining)
    }

    /// Returns `None` if the type is not served: its objects were deleted with its CRD.
    fn resource_of(&self, ObjectId(group, kind, ..): &ObjectId) -> Option<&Gvr> {
        let is_it = |it: &&ApiResource| it.preferred && it.gvk.group == **group && it.gvk.kind == **kind;
        Some(&self.resources.iter().find(is_it)?.gvr)
    }

    /// Returns the object, unless it is gone, no manifest created it, or the user has chosen to keep it.
    async fn get_managed(&self, id: &ObjectId) -> Result<Option<Live>, PruneError> {
        let Some(gvr) = self.resource_of(id) else { return Ok(None) };
        let get = |gvr| async move { DynamicApi::dynamic(self.client, gvr, &id.2).get(&id.3).await };
        let object = match self.in_any_version(gvr, get).await {
            Err(error) if error.is_not_found() => return Ok(None),
            object => object.map_err(|source| PruneError::Read { what: id.to_string(), source })?,
        };

        let is_managed = object.annotation(SOURCE).is_some()
            && object.annotation(PRUNE).as_deref() != Some("false")
            && !object.is_being_deleted();
        Ok(is_managed.then(|| Live { id: id.clone(), resource: gvr.resource.to_string(), object }))
    }

    /// Lists everything that a deletion could cascade to, except Events.
    async fn list_all(&self) -> Result<Vec<Live>, PruneError> {
        let mut all = Vec::new();
        for ApiResource { gvr, gvk, verbs, preferred, .. } in self.resources {
            let can = |verb: &str| verbs.iter().any(|it| it == verb);
            let is_event = gvk.kind == "Event" && matches!(&*gvk.group, "" | "events.k8s.io");
            if !preferred || is_event || !can("list") || !can("delete") {
                continue;
            }

            let list = |gvr| async move { DynamicApi::dynamic(self.client, gvr, "").list().await };
            let list = self.in_any_version(gvr, list).await;
            for object in
                list.map_err(|source| PruneError::Read { what: gvr.resource.to_string(), source })?
            {
                let id = ObjectId(
                    gvk.group.to_string(),
                    gvk.kind.to_string(),
                    object.namespace().into(),
                    object.name().into(),
                );
                all.push(Live { id, resource: gvr.resource.to_string(), object });
            }
        }
        Ok(all)
    }

    /// While a conversion webhook is down, only the stored version can be read.
    async fn in_any_version<'a, T, F>(
        &'a self,
        preferred: &'a Gvr,
        read: impl Fn(&'a Gvr) -> F,
    ) -> Result<T, ApiError>
    where
        F: Future<Output = Result<T, ApiError>>,
    {
        let mut result = read(preferred).await;
        for other in self.resources {
            let is_same = other.gvr.group == preferred.group && other.gvr.resource == preferred.resource;
            if result.is_err() && is_same && !other.preferred {
                result = read(&other.gvr).await.or(result);
            }
        }
        result
    }

    async fn delete(&self, Live { id, object, .. }: &Live) -> Result<(), ApiError> {
        let Some(gvr) = self.resource_of(id) else { return Ok(()) };
        let options = DeleteOptions {
            // The decision holds only for this version.
            resource_version: Some(object.meta().resource_version),
            propagation: Some(Propagation::Background),
            ..DeleteOptions::if_uid(object.uid())
        };

        if DynamicApi::dynamic(self.client, gvr, &id.2).delete_with(&id.3, &options).await? {
            tracing::info!(object = %id, "deleted an object whose manifest is gone");
        }
        Ok(())
    }
}
