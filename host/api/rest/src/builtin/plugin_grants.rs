//! Prevents privilege escalation through the grants and the confinement of plugins.
//!
//! The checks know the cluster only through [`Author`], so a webhook can run them too.

use async_trait::async_trait;
use orlop_apimachinery::json::{list, text};
use orlop_apimachinery::{Gvr, Status, names};
use orlop_auth::authz::{Attributes, Rule};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// The default of a Plugin's `spec.revisionHistoryLimit`.
const DEFAULT_HISTORY: u64 = 10;

/// An entry of `spec.grants`.
#[derive(Deserialize)]
struct Grant {
    #[serde(flatten)]
    rule: Rule,
    /// Empty for all of the plugin's namespaces.
    #[serde(default)]
    namespace: String,
}

/// The user who writes a plugin. A method must fail if it cannot get an answer.
#[async_trait]
pub trait Author: Sync {
    /// Fails with 403 unless the user holds the rules in `namespace`, or in the whole cluster if that is empty.
    async fn must_hold(&self, rules: &[Rule], namespace: &str) -> Result<(), Status>;

    /// Whether the user may make this request.
    async fn may(&self, attributes: &Attributes<'_>) -> Result<bool, Status>;

    /// Returns the current state of the named `PluginRevision`, or 404.
    async fn revision(&self, name: &str) -> Result<Value, Status>;

    /// Returns the current state of the named `Plugin`.
    async fn plugin(&self, name: &str) -> Result<Option<Value>, Status>;
}

/// The creation or update of a `Plugin` or `PluginRevision`.
#[derive(Clone, Copy)]
pub struct PluginWrite<'a> {
    pub author: &'a dyn Author,
    pub gvr: &'a Gvr,
    pub name: &'a str,
    pub new: &'a Value,
    pub old: Option<&'a Value>,
}

impl PluginWrite<'_> {
    /// Rejects a write that grants permissions that its author does not hold.
    ///
    /// # Errors
    /// 403 with the missing permissions. 404 if the pinned revision does not exist.
    pub async fn check(&self) -> Result<(), Status> {
        if self.changes_content() {
            if records_source_module(self.new) {
                let why = "only system:masters may record a module as that of spec.source.file or spec.source.image";
                return Err(Status::forbidden(self.gvr, self.name, why));
            }
            self.check_grants().await?;
        }
        self.check_confinement().await
    }

    /// Whether the spec, the module, a promotion or a rollback changes. Garbage collection changes only owner references and finalizers.
    #[must_use]
    pub fn changes_content(&self) -> bool {
        let fields = [
            "/spec",
            "/metadata/annotations/orlop.dev~1module",
            "/metadata/annotations/orlop.dev~1promoted",
            "/metadata/annotations/orlop.dev~1rollback",
        ];
        self.old.is_none_or(|old| fields.iter().any(|field| old.pointer(field) != self.new.pointer(field)))
    }

    /// Checks the object's grants, and those of the revisions that the write puts into effect.
    pub(super) async fn check_grants(&self) -> Result<(), Status> {
        let confined = namespaces(self.new)?;
        self.must_hold_in(grants(self.new)?, confined.clone()).await?;

        if let Some(number) = self.pinned(self.new) {
            // A plugin that is rolled back gets the grants recorded in that revision.
            let revision = self.revision(number).await?;
            self.must_hold_in(grants(&revision)?, namespaces(&revision)?).await?;
        }

        // The list also restricts the earlier revisions, which run if the new one is refused or fails.
        let Some(old) = self.old.filter(|old| adds_namespaces(old, confined.as_deref())) else {
            return Ok(());
        };
        for field in ["activeRevision", "standbyRevision"] {
            let Some(number) = old["status"][field].as_u64() else { continue };
            self.check_earlier(&self.revision(number).await?).await?;
        }
        Ok(())
    }

    /// Checks the grants of an earlier revision, in the namespaces that it has after the write.
    ///
    /// # Errors
    /// 403 with the missing permissions.
    pub async fn check_earlier(&self, revision: &Value) -> Result<(), Status> {
        let confined = namespaces(self.new)?;
        let mut reach = namespaces(revision)?.or_else(|| confined.clone());
        if let (Some(reach), Some(confined)) = (&mut reach, &confined) {
            reach.retain(|namespace| confined.contains(namespace));
        }
        self.must_hold_in(grants(revision)?, reach).await
    }

    /// Keeps the writer of a confined plugin from extending it. Grants do not bound that: an admission plugin needs none
    /// to change objects, and an endpoint needs none to use a Secret.
    async fn check_confinement(&self) -> Result<(), Status> {
        let Self { author, gvr, name, new, old } = *self;
        let Some(old) = old.filter(|old| old["spec"]["namespaces"].is_array()) else { return Ok(()) };

        let granted = list(&old["spec"]["endpoints"]);
        let finalizers = list(&old["metadata"]["finalizers"]);
        let history =
            |plugin: &Value| plugin["spec"]["revisionHistoryLimit"].as_u64().unwrap_or(DEFAULT_HISTORY);

        let change = if adds_namespaces(old, namespaces(new)?.as_deref()) {
            "adding namespaces"
        } else if list(&new["spec"]["endpoints"]).iter().any(|endpoint| !granted.contains(endpoint)) {
            "adding or changing an endpoint"
        } else if external_source(new).is_some_and(|source| external_source(old) != Some(source)) {
            // The masters would read any of their files, or connect to any host.
            "loading its module from another file or repository"
        } else if history(new) > history(old).max(DEFAULT_HISTORY) {
            // Each revision can hold a module.
            "raising revisionHistoryLimit"
        } else if list(&new["metadata"]["finalizers"]).iter().any(|it| !finalizers.contains(it)) {
            // The plugin would keep running after an administrator has deleted it.
            "adding a finalizer"
        } else if self.pins_unconfined(old).await? {
            // It may be of a kind that cannot be confined.
            "pinning a revision from before its confinement"
        } else if new["status"] != old["status"] {
            // Masters reject the requests in `status.admission` until they run the revision that the status names.
            "writing its status"
        } else {
            return Ok(());
        };

        let attributes = Attributes {
            verb: "escalate",
            group: &gvr.group,
            version: &gvr.version,
            resource: &gvr.resource,
            name,
            ..Attributes::default()
        };
        if author.may(&attributes).await? {
            return Ok(());
        }

        let why = format!("the plugin is confined, so {change} needs the permission to escalate it");
        Err(Status::forbidden(gvr, name, &why))
    }

    async fn pins_unconfined(&self, old: &Value) -> Result<bool, Status> {
        let Some(number) = self.pinned(self.new).filter(|number| self.pinned(old) != Some(*number)) else {
            return Ok(false);
        };
        Ok(namespaces(&self.revision(number).await?)?.is_none())
    }

    /// Checks each of a plugin's grants in its own namespace, or else in each of `namespaces`, or else in the whole cluster.
    async fn must_hold_in(&self, grants: Vec<Grant>, namespaces: Option<Vec<&str>>) -> Result<(), Status> {
        let mut by_namespace = BTreeMap::<String, Vec<Rule>>::new();
        for Grant { rule, namespace } in grants {
            by_namespace.entry(namespace).or_default().push(rule);
        }

        let wanted = by_namespace.remove("").unwrap_or_default();
        for (namespace, rules) in &by_namespace {
            self.author.must_hold(rules, namespace).await?;
        }
        if wanted.is_empty() {
            return Ok(());
        }
        let Some(namespaces) = namespaces else { return self.author.must_hold(&wanted, "").await };

        // A rule that names this group installs the CRDs of a module, even if the plugin is confined.
        let (of_crds, wanted): (Vec<_>, Vec<_>) = wanted
            .into_iter()
            .partition(|rule| rule.api_groups.iter().any(|group| group == "apiextensions.k8s.io"));
        self.author.must_hold(&of_crds, "").await?;

        for namespace in namespaces {
            self.author.must_hold(&wanted, namespace).await?;
        }
        Ok(())
    }

    async fn revision(&self, number: u64) -> Result<Value, Status> {
        self.author.revision(&format!("{}-{number}", self.name)).await
    }

    /// Returns the revision number that a `Plugin` is pinned to. In a `PluginRevision`, the same field is its own number.
    fn pinned(&self, object: &Value) -> Option<u64> {
        let is_plugin = self.gvr.resource == "plugins";
        object.pointer("/spec/revision").and_then(Value::as_u64).filter(|n| is_plugin && *n > 0)
    }
}

/// Parses `spec.grants`.
fn grants(object: &Value) -> Result<Vec<Grant>, Status> {
    let Some(grants) = object.pointer("/spec/grants").filter(|g| !g.is_null()) else { return Ok(Vec::new()) };
    Vec::deserialize(grants).map_err(|e| {
        Status::bad_request(format!("spec.grants must be a list of rules as in a ClusterRole: {e}"))
    })
}

/// Parses `spec.namespaces`. `None` means the whole cluster.
///
/// # Errors
/// 400 if the list is invalid.
pub fn namespaces(object: &Value) -> Result<Option<Vec<&str>>, Status> {
    const MAX_NAMESPACES: usize = 256;

    let is_name = |name: &&str| names::dns1123_label(name).is_empty();
    match Option::<Vec<&str>>::deserialize(&object["spec"]["namespaces"]) {
        Ok(None) => Ok(None),
        Ok(Some(all)) if (1..=MAX_NAMESPACES).contains(&all.len()) && all.iter().all(is_name) => {
            Ok(Some(all))
        }
        _ => Err(Status::bad_request(format!(
            "spec.namespaces must list 1 to {MAX_NAMESPACES} namespaces; omit the field for all namespaces"
        ))),
    }
}

/// Whether `new` allows a namespace that the object `old` does not.
fn adds_namespaces(old: &Value, new: Option<&[&str]>) -> bool {
    let Some(old) = old["spec"]["namespaces"].as_array() else { return false };
    new.is_none_or(|new| new.iter().any(|namespace| !old.iter().any(|it| it == namespace)))
}

/// Returns the path of `source.file` and the repository of `source.image`, unless both are empty.
fn external_source(object: &Value) -> Option<[&str; 2]> {
    let source = &object["spec"]["source"];
    let image = text(&source["image"]);

    // A tag or a digest follows the last slash. A colon before it belongs to the scheme or the port.
    let name = image.rfind('/').map_or(0, |slash| slash + 1);
    let end = image[name..].find([':', '@']).map_or(image.len(), |offset| name + offset);
    Some([text(&source["file"]), &image[..end]]).filter(|parts| *parts != ["", ""])
}

/// Whether a `PluginRevision` records its module as the content of a file or an image. The module would inherit any
/// trust placed in that source.
fn records_source_module(object: &Value) -> bool {
    let has = |path: &str| object.pointer(path).and_then(Value::as_str).is_some_and(|it| !it.is_empty());
    has("/spec/module") && (has("/spec/source/file") || has("/spec/source/image"))
}
