//! Finds what the garbage collector would delete after a child.
//!
//! Invariant: with an external garbage collector, a deletion cascades only after every resource has been listed.

use crate::cache::{API_SERVICES, CRDS, Caches, IndexKind};
use crate::desired::Child;
use crate::desired::retention::{Retention, check_live};
use crate::served::Served;
use orlop_apimachinery::json::list;
use orlop_apimachinery::{Gvr, Object, Reason};
use orlop_client::{ApiError, ListOptions, Propagation};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a child that owns a protected object is kept without listing its namespace again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Objects with their resources.
type Objects = Vec<(Gvr, Arc<Object>)>;
/// Objects by the UIDs of their owners.
type ByOwner = HashMap<String, Objects>;

/// Checks the obsolete children of one plan.
pub(crate) struct Dependents<'c> {
    caches: &'c Caches,
    manager: &'c str,
    /// The namespace that was listed last.
    listed: Option<(String, Result<ByOwner, Retention>)>,
}

impl<'c> Dependents<'c> {
    pub(crate) const fn new(caches: &'c Caches, manager: &'c str) -> Self {
        Self { caches, manager, listed: None }
    }

    /// Returns how a child can be deleted without losing a protected object.
    pub(crate) async fn check(&mut self, Child { gvr, object }: &Child) -> Result<Propagation, Retention> {
        let protected = if !self.caches.has_external_garbage_collector {
            self.find_cached(object)
        } else if needs_cascade(gvr) {
            self.find_listed(object).await?
        } else {
            return Ok(Propagation::Orphan);
        };
        protected.map_or(Ok(Propagation::Background), |resource| Err(Retention::Dependent(resource)))
    }

    /// Uses the garbage collector's own indexes.
    fn find_cached(&self, child: &Object) -> Option<String> {
        let watched: Vec<_> =
            self.caches.served().collectable().filter_map(|it| self.caches.existing(&it.gvr)).collect();
        find_protected(child, self.manager, |owner| {
            let owned = watched.iter().flat_map(|shared| {
                let objects = shared.by_index_in(&IndexKind::Owners, owner, child.namespace());
                objects.into_iter().map(|object| (shared.gvr.clone(), object))
            });
            owned.collect()
        })
    }

    async fn find_listed(&mut self, child: &Object) -> Result<Option<String>, Retention> {
        let known = self.caches.retained.lock().get(child.uid()).cloned();
        if let Some((_, resource)) = known.filter(|(at, _)| at.elapsed() < RECHECK_INTERVAL) {
            return Ok(Some(resource));
        }

        let listed = match self.listed.take().filter(|(namespace, _)| namespace == child.namespace()) {
            Some(listed) => listed,
            None => (child.namespace().to_owned(), list_by_owner(self.caches, child.namespace()).await),
        };
        let by_owner = self.listed.insert(listed).1.as_ref().map_err(Clone::clone)?;

        let found =
            find_protected(child, self.manager, |owner| by_owner.get(owner).cloned().unwrap_or_default());
        if let Some(resource) = &found {
            self.caches.retained.lock().add(child.uid().to_owned(), (Instant::now(), resource.clone()));
        }
        Ok(found)
    }
}

/// Whether objects of a resource can work through their dependents, which would keep running as orphans.
fn needs_cascade(gvr: &Gvr) -> bool {
    match &*gvr.group {
        "" => matches!(&*gvr.resource, "endpoints" | "pods" | "replicationcontrollers" | "services"),
        "autoscaling"
        | "coordination.k8s.io"
        | "discovery.k8s.io"
        | "networking.k8s.io"
        | "policy"
        | "rbac.authorization.k8s.io" => false,
        _ => true,
    }
}

/// Returns the resource of a direct or indirect dependent that must be kept.
fn find_protected(child: &Object, manager: &str, owned_by: impl Fn(&str) -> Objects) -> Option<String> {
    let mut seen = HashSet::new();
    let mut owners = vec![child.meta().uid.clone()];

    while let Some(owner) = owners.pop() {
        for (gvr, dependent) in owned_by(&owner) {
            if seen.insert(dependent.meta().uid.clone()) {
                if check_live(&dependent, manager, true).is_err() {
                    return Some(gvr.group_resource());
                }
                owners.push(dependent.meta().uid.clone());
            }
        }
    }
    None
}

/// Reads from the API server, because a watch may lag. An empty namespace stands for the whole cluster.
async fn list_by_owner(caches: &Caches, namespace: &str) -> Result<ByOwner, Retention> {
    let served = caches.served();
    if let Some(services) = caches.existing(&API_SERVICES)
        && let Some(service) = services.cache.list().iter().find(|it| hides_objects(it, &served))
    {
        return Err(Retention::Unknown(format!("the APIService {} is unavailable", service.name())));
    }

    let options = ListOptions { namespace: namespace.to_owned(), ..ListOptions::default() };
    let mut by_owner = ByOwner::new();

    for resource in served.collectable().filter(|it| it.namespaced || namespace.is_empty()) {
        let objects = caches.client.list(&resource.gvr, &options).await;
        for object in objects.map_err(|error| unlisted(&resource.gvr, &error))?.items {
            for owner in object.meta().owner_references.iter() {
                by_owner
                    .entry(owner.uid.to_string())
                    .or_default()
                    .push((resource.gvr.clone(), object.clone()));
            }
        }
    }

    // Discovery is incomplete while kube-apiserver starts.
    let discovered: HashSet<_> = served.all().iter().map(|it| it.gvr.group_resource()).collect();
    let is_incomplete = caches.existing(&CRDS).is_some_and(|crds| {
        crds.cache.resource_version() == 0
            || crds.cache.list().iter().any(|crd| !discovered.contains(crd.name()) && is_served(crd))
    });
    if is_incomplete {
        return Err(Retention::Unknown("discovery does not have all CRDs yet".to_owned()));
    }
    Ok(by_owner)
}

/// Whether an aggregated API that may store objects is unavailable and missing from discovery.
fn hides_objects(service: &Object, served: &Served) -> bool {
    let spec = service.value_at("spec");
    spec["service"].is_object()
        && !service.name().ends_with(".metrics.k8s.io")
        && !has_condition(service, "Available")
        && served.all().iter().all(|it| spec["group"] != *it.gvr.group)
}

fn unlisted(gvr: &Gvr, error: &ApiError) -> Retention {
    if error.is(Reason::Forbidden) {
        Retention::Unlisted(gvr.group_resource())
    } else {
        Retention::Unknown(format!("cannot list {}: {error}", gvr.group_resource()))
    }
}

fn is_served(crd: &Object) -> bool {
    list(&crd.value_at("spec.versions")).iter().any(|version| version["served"] == true)
        && has_condition(crd, "Established")
}

fn has_condition(object: &Object, name: &str) -> bool {
    list(&object.value_at("status.conditions")).iter().any(|it| it["type"] == name && it["status"] == "True")
}
