//! The annotations that mark an object as a child. Stored objects depend on their formats. Pure.
//!
//! [`OWNER`] is `RESOURCE/NAMESPACE/NAME/DIGEST`, where the first three name the primary. The digest covers the plugin,
//! the primary and the child's own name, so the annotation is invalid on a copy and for another plugin.
//!
//! A primary is identified by name: when it is recreated or restored, it must find its password instead of generating
//! another. Outside the primary's namespace, other tenants could compute such a digest, so there it includes a UID that
//! they do not know: the primary's in [`OWNER`], and the Plugin's in [`HEIR`]. Either one proves the ownership.

use super::kinds::Subject;
use crate::controller::Controller;
use orlop_apimachinery::json::{list, text};
use orlop_apimachinery::user::PLUGIN_PREFIX;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::ResourceRef;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// The annotation that marks a child.
pub(crate) const OWNER: &str = "orlop.dev/owner";
/// Passes a child outside its primary's namespace to the next primary with that name.
pub(super) const HEIR: &str = "orlop.dev/owner-digest";
/// Stands in for an owner reference where Kubernetes allows none. It covers the child's UID, so it is invalid on a
/// restored child, whose primary may be restored later.
pub(super) const REFERENCE: &str = "orlop.dev/owner-reference";
/// Is on an adopted object until it has taken its fields from their former managers. It has the value of a [`REFERENCE`].
pub(super) const ADOPTING: &str = "orlop.dev/adopting";
/// Records that the primary has matched its selector. It covers the selector and the primary's UID.
pub(super) const SELECTED: &str = "orlop.dev/selected";

/// Returns `RESOURCE/NAMESPACE/NAME` from an object's annotation, without verifying it.
pub(crate) fn claimed_primary(object: &Object) -> Option<String> {
    let mut annotation = object.annotation(OWNER)?;
    annotation.truncate(annotation.rfind('/')?);
    Some(annotation)
}

/// Returns the [`claimed_primary`] of a primary's children.
pub(super) fn path(gvr: &Gvr, namespace: &str, name: &str) -> String {
    format!("{}/{namespace}/{name}", gvr.group_resource())
}

/// Returns the resource, namespace and name in a [`path`].
pub(super) fn split_path(path: &str) -> Option<(&str, &str, &str)> {
    let (resource, rest) = path.split_once('/')?;
    let (namespace, name) = rest.split_once('/')?;
    Some((resource, namespace, name))
}

/// The field manager of a plugin's children. Nothing else is written under it, so an apply removes no other fields.
pub(crate) fn child_manager(user: &str) -> String {
    format!("{user:.100}/children")
}

/// Returns the users of the custom plugins that have written an object as their child.
#[must_use]
pub fn plugins_of(object: &Object) -> Vec<String> {
    let entries = object.value_at("metadata.managedFields");
    let users = list(&entries).iter().filter_map(|entry| text(&entry["manager"]).strip_suffix("/children"));
    users.filter(|user| user.starts_with(PLUGIN_PREFIX)).map(str::to_owned).collect()
}

/// Returns the value of [`REFERENCE`] for a child of the primary at `path`.
pub(super) fn reference(user: &str, path: &str, child: &Object) -> String {
    digest(&[user, path, child.uid()])
}

/// Whether a plugin's child is to be deleted with the primary that it names.
pub(super) fn has_reference(user: &str, child: &Object) -> bool {
    has_valid(REFERENCE, user, child)
}

/// Whether an annotation has the [`reference`] for this plugin and the primary that the child names.
pub(super) fn has_valid(annotation: &str, user: &str, child: &Object) -> bool {
    child.annotation(annotation).is_some_and(|stored| {
        claimed_primary(child).is_some_and(|path| stored == reference(user, &path, child))
    })
}

fn digest(parts: &[&str]) -> String {
    format!("{:.32}", hex::encode(Sha256::digest(parts.join("/"))))
}

/// One primary of one plugin.
#[derive(Clone, Copy)]
pub(crate) struct Owner<'o> {
    /// The plugin's user.
    pub(crate) user: &'o str,
    pub(crate) plugin_uid: &'o str,
    pub(crate) gvr: &'o Gvr,
    pub(crate) primary: &'o Object,
    /// The label selector of the primary's kind, or empty.
    pub(crate) selector: &'o str,
    pub(crate) is_selected: bool,
}

impl<'o> Owner<'o> {
    pub(crate) fn of(controller: &'o Controller, subject: &'o Subject) -> Self {
        Self {
            user: &controller.spec.user,
            plugin_uid: &controller.spec.uid,
            gvr: &subject.kind.shared.gvr,
            primary: &subject.object,
            selector: &subject.kind.declared.label_selector,
            is_selected: subject.kind.selects(&subject.object),
        }
    }

    pub(crate) fn path(&self) -> String {
        path(self.gvr, self.primary.namespace(), self.primary.name())
    }

    /// Returns the value of [`OWNER`] for a child.
    pub(crate) fn annotation(&self, child: ResourceRef<'_>) -> String {
        let path = self.path();
        let primary = if self.shares_namespace(child) { &path } else { self.primary.uid() };
        let parts = [self.user, primary, &child.gvr.group_resource(), child.namespace, child.name];
        format!("{path}/{}", digest(&parts))
    }

    /// Returns the value of [`HEIR`] for a child that needs it.
    pub(super) fn heir(&self, child: ResourceRef<'_>) -> Option<String> {
        (!self.shares_namespace(child)).then(|| {
            let resource = child.gvr.group_resource();
            digest(&[self.user, self.plugin_uid, &self.path(), &resource, child.namespace, child.name])
        })
    }

    /// Returns the value of [`SELECTED`], if the primary matches a selector that it could leave.
    pub(super) fn selection(&self) -> Option<String> {
        (self.is_selected && !self.selector.is_empty()).then(|| self.selection_digest())
    }

    /// Whether a child's mark proves that the primary has matched the current selector.
    pub(super) fn was_selected_for(&self, child: &Object) -> bool {
        child.annotation(SELECTED).is_some_and(|mark| mark == self.selection_digest())
    }

    fn selection_digest(&self) -> String {
        digest(&[self.primary.uid(), self.selector])
    }

    /// Returns the merge patch of the annotations that marks a child, and removes the marks that it has from another object.
    pub(crate) fn mark_annotations(&self, child: ResourceRef<'_>) -> Value {
        json!({
            OWNER: self.annotation(child), HEIR: self.heir(child), REFERENCE: null, SELECTED: self.selection(),
        })
    }

    /// Returns the merge patch of the object for [`Self::mark_annotations`].
    pub(crate) fn marks(&self, child: ResourceRef<'_>) -> Value {
        json!({ "metadata": { "annotations": self.mark_annotations(child) } })
    }

    pub(crate) fn owns(&self, gvr: &Gvr, object: &Object) -> bool {
        let at = ResourceRef::new(gvr, object.namespace(), object.name());
        if object.annotation(OWNER) == Some(self.annotation(at)) {
            return true;
        }

        claimed_primary(object) == Some(self.path())
            && self.heir(at).is_some_and(|heir| object.annotation(HEIR) == Some(heir))
    }

    fn shares_namespace(&self, child: ResourceRef<'_>) -> bool {
        let is_namespace = self.gvr.group_resource() == "namespaces";
        child.namespace == if is_namespace { self.primary.name() } else { self.primary.namespace() }
    }
}
