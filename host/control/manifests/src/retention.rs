//! Decides whether deleting an object would lose data or relax a policy. Pure.

#[cfg(test)]
mod tests;

use crate::inventory::ObjectId;
use crate::manifest::{FIELD_MANAGER, PRUNE, SOURCE};
use orlop_apimachinery::json::pointer::{items, text};
use orlop_apimachinery::{Gvk, Gvr, Object};
use orlop_retention::{has_foreign_data, is_disposable};
use serde_json::Value;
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

    fn parse(&self) -> Result<Value, Box<Retention>> {
        self.object.parse().map_err(|error| Retention::Unreadable(self.id.clone(), error).into())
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

            if live.id.0 == "admissionregistration.k8s.io" || live.is_crd() || live.is("orlop.dev", "Plugin")
            {
                let needed = dependencies(&live.parse()?, all, removed)?;
                graph.needed_by.extend(needed.into_iter().map(|id| (id, &live.id)));
            }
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
            let crd = of.parse()?;
            if !items(&crd, "/spec/versions").any(|version| version["served"] == true) {
                return Err(Retention::NotServed.into());
            }

            let group = text(&crd, "/spec/group");
            found.extend(self.all.iter().filter(|live| live.is(group, text(&crd, "/spec/names/kind"))));
        }
        Ok(found)
    }
}

/// Returns the objects without which a webhook, a policy binding or a plugin would admit everything, or nothing. An
/// object with the prune annotation is decided by that alone.
fn dependencies<'a>(
    policy: &Value,
    all: &[Live],
    removed: &'a [Live],
) -> Result<Vec<&'a ObjectId>, Box<Retention>> {
    let webhooks = items(policy, "/webhooks").chain(policy.pointer("/spec/conversion/webhook"));
    let services: Vec<&Live> = webhooks
        .map(|webhook| &webhook["clientConfig"]["service"])
        .filter_map(|to| {
            removed.iter().find(|it| {
                it.is("", "Service")
                    && to["namespace"] == it.object.namespace()
                    && to["name"] == it.object.name()
            })
        })
        .collect();

    // Nothing records which workloads, settings and roles stand behind a Service, so its neighbors stay with it.
    let serves = |live: &Live| {
        services.iter().any(|service| {
            service.object.namespace() == live.object.namespace()
                || service.object.annotation(SOURCE) == live.object.annotation(SOURCE)
        })
    };
    let kinds = parameter_kinds(policy, all)?;
    let is_parameter = |live: &Live| {
        let matches = |field, actual| ["", actual].contains(&text(policy, field));
        policy["spec"]["paramRef"].is_object()
            && (live.is("", "ConfigMap") || kinds.iter().any(|it| live.is(&it.group, &it.kind)))
            && matches("/spec/paramRef/namespace", live.object.namespace())
            && matches("/spec/paramRef/name", live.object.name())
    };

    let needed =
        removed.iter().filter(|live| serves(live) || is_parameter(live) || is_plugin_input(policy, live));
    Ok(needed.filter(|live| live.object.annotation(PRUNE).is_none()).map(|live| &live.id).collect())
}

/// Returns the `paramKind` of the policies that a binding may refer to.
fn parameter_kinds(binding: &Value, all: &[Live]) -> Result<Vec<Gvk>, Box<Retention>> {
    let Some(name) = binding["spec"]["policyName"].as_str() else { return Ok(Vec::new()) };

    let mut kinds = Vec::new();
    for live in all.iter().filter(|it| it.id.0 == "admissionregistration.k8s.io" && it.id.3 == name) {
        let policy = live.parse()?;
        let api_version = text(&policy, "/spec/paramKind/apiVersion");
        kinds.push(Gvk::from_api_version(api_version, text(&policy, "/spec/paramKind/kind")));
    }
    Ok(kinds)
}

/// Whether a custom plugin may read its policy from the object: a ConfigMap, or an object that it looks up by name.
fn is_plugin_input(plugin: &Value, live: &Live) -> bool {
    let status = &plugin["status"];
    let is_builtin = plugin["spec"]["source"]["builtin"].is_string() && status["needs"].is_null();
    if is_builtin || !matches!(text(status, "/kind"), "admission" | "scheduler") {
        return false;
    }

    let is_config_map = live.is("", "ConfigMap");
    let is_context = items(status, "/admission/context").any(|context| {
        let gvr = Gvr::from_api_version(text(context, "/apiVersion"), text(context, "/resource"));
        let may_be_named = |name: &str| name.contains('{') || name == live.object.name();
        *gvr.group == *live.id.0
            && *gvr.resource == *live.resource
            && context["objectName"].as_str().map_or(is_config_map, may_be_named)
    });

    // Only the permissions are recorded for a candidate, for a scheduler plugin, and by release 0.2.0.
    let has_context = status["admission"]["context"].is_array()
        && status["admission"]["revision"] == status["activeRevision"]
        && status["candidateRevision"].is_null();
    let reads_config_maps =
        items(status, "/needs").any(|rule| items(rule, "/resources").any(|it| *it == "configmaps"));
    is_context || !has_context && is_config_map && reads_config_maps
}
