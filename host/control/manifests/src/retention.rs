//! Decides whether deleting an object would lose data or relax a policy. Pure.

mod dependencies;
#[cfg(test)]
mod tests;

use crate::inventory::ObjectId;
use crate::manifest::{FIELD_MANAGER, PRUNE};
use orlop_apimachinery::Object;
use orlop_retention::{has_foreign_data, is_disposable};
use orlop_types::Kind;
use orlop_types::definition::Definition;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Why an object is kept.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Retention {
    #[error(
        "is not known to be removed, because its file is empty, or its directory is missing or was replaced"
    )]
    SourceUnavailable,
    #[error("may hold data or enforce a policy")]
    Kind,
    #[error("serves no version, so its objects cannot be checked")]
    NotServed,
    #[error("has data that no manifest wrote")]
    ForeignData,
    #[error("has the annotation {PRUNE} with a value other than \"true\"")]
    OptedOut,
    #[error("is still in a manifest")]
    Listed,
    #[error("may be needed by {0}")]
    NeededBy(ObjectId),
    #[error("would be deleted together with {0}, which {1}")]
    Dependent(ObjectId, Box<Self>),
    #[error("cannot be checked, because {0} is unreadable: {1}")]
    Unreadable(ObjectId, serde_json::Error),
}

/// An object in the cluster.
pub(crate) struct Live {
    pub(crate) id: ObjectId,
    /// The plural name of its type.
    pub(crate) resource: String,
    pub(crate) object: Arc<Object>,
}

impl Live {
    fn is(&self, group: &str, kind: &str) -> bool {
        self.id.0 == group && self.id.1 == kind
    }

    fn is_crd(&self) -> bool {
        self.is("apiextensions.k8s.io", "CustomResourceDefinition")
    }

    fn unreadable(&self, error: serde_json::Error) -> Box<Retention> {
        Retention::Unreadable(self.id.clone(), error).into()
    }

    fn parse<T: DeserializeOwned>(&self) -> Result<T, Box<Retention>> {
        self.object.parse().map_err(|error| self.unreadable(error))
    }

    /// Checks the object alone.
    pub(crate) fn check(&self) -> Result<(), Box<Retention>> {
        match self.object.annotation(PRUNE).as_deref() {
            Some("true") => return Ok(()),
            Some(_) => return Err(Retention::OptedOut.into()),
            None => {}
        }

        if !is_disposable(&self.id.0, &self.id.1) {
            return Err(Retention::Kind.into());
        }
        if self.is("", "ConfigMap")
            && self.object.name() != "kube-root-ca.crt"
            && has_foreign_data(&self.parse()?, FIELD_MANAGER)
        {
            return Err(Retention::ForeignData.into());
        }
        Ok(())
    }
}

/// The relations between all objects of the cluster.
pub(crate) struct Graph<'a> {
    all: &'a [Live],
    /// By the UID of their owner.
    owned: BTreeMap<&'a str, Vec<&'a Live>>,
    /// The objects that a directory lists, or may list when it is available again.
    listed: &'a BTreeSet<ObjectId>,
    /// The removed objects on which a webhook, an admission policy or a plugin depends.
    needed_by: BTreeMap<&'a ObjectId, &'a ObjectId>,
}

impl<'a> Graph<'a> {
    /// `removed` are the candidates for pruning.
    pub(crate) fn new(
        all: &'a [Live],
        listed: &'a BTreeSet<ObjectId>,
        removed: &'a [Live],
    ) -> Result<Self, Box<Retention>> {
        let mut graph = Self { all, listed, owned: BTreeMap::new(), needed_by: BTreeMap::new() };
        for live in all {
            for owner in &live.object.meta().owner_references {
                graph.owned.entry(&owner.uid).or_default().push(live);
            }

            // An object with the prune annotation is decided by that alone.
            let needed = dependencies::needed_by(live, all, removed)?.into_iter();
            let needed = needed.filter(|it| it.object.annotation(PRUNE).is_none());
            graph.needed_by.extend(needed.map(|it| (&it.id, &live.id)));
        }
        Ok(graph)
    }

    /// Checks the object, and everything that its deletion cascades to.
    pub(crate) fn check(&self, root: &Live) -> Result<(), Box<Retention>> {
        self.check_one(root)?;

        let mut seen = BTreeSet::from([&root.id]);
        let mut pending = self.dependents(root)?;
        while let Some(live) = pending.pop() {
            if seen.insert(&live.id) {
                self.check_one(live).map_err(|reason| Retention::Dependent(live.id.clone(), reason))?;
                pending.extend(self.dependents(live)?);
            }
        }
        Ok(())
    }

    fn check_one(&self, live: &Live) -> Result<(), Box<Retention>> {
        if self.listed.contains(&live.id) {
            return Err(Retention::Listed.into());
        }
        match self.needed_by.get(&live.id) {
            Some(&user) => Err(Retention::NeededBy(user.clone()).into()),
            None => live.check(),
        }
    }

    fn dependents(&self, of: &Live) -> Result<Vec<&'a Live>, Box<Retention>> {
        let mut found = self.owned.get(of.object.uid()).cloned().unwrap_or_default();
        if of.is("", "Namespace") {
            found.extend(self.all.iter().filter(|live| live.object.namespace() == of.object.name()));
        } else if of.is_crd() {
            let spec = Definition::from_json(&of.object.bytes()).map_err(|error| of.unreadable(error))?.spec;
            if !spec.versions.iter().any(|version| version.served) {
                return Err(Retention::NotServed.into());
            }

            found.extend(self.all.iter().filter(|live| live.is(&spec.group, &spec.names.kind)));
        }
        Ok(found)
    }
}
