//! The annotation that marks an object as a child: `RESOURCE/NAMESPACE/NAME/DIGEST`, where the first three name its primary.
//!
//! The digest covers the plugin, the primary and the child's own name, so the annotation is invalid on a copy and for
//! another plugin. In its own namespace, a primary is identified by name: when it is recreated or restored, it must find
//! its password instead of generating another. Elsewhere it is identified by UID, which other tenants do not know.

use super::applied::SHAPE;
use super::writer::{Edit, Writer};
use crate::plan::Failure;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::{Delta, ResourceRef};
use orlop_retention::PRUNE;
use serde_json::json;
use sha2::{Digest, Sha256};
use std::sync::Arc;

pub(super) const OWNER: &str = "orlop.dev/owner";

/// Returns `RESOURCE/NAMESPACE/NAME` from an object's annotation, without verifying it.
pub(crate) fn claimed_primary(object: &Object) -> Option<String> {
    let mut annotation = object.annotation(OWNER)?;
    annotation.truncate(annotation.rfind('/')?);
    Some(annotation)
}

/// One primary of one plugin.
pub(super) struct Owner<'o> {
    /// The plugin's user.
    pub(super) user: &'o str,
    pub(super) gvr: &'o Gvr,
    pub(super) primary: &'o Object,
}

impl Owner<'_> {
    /// Returns the [`claimed_primary`] of its children.
    pub(super) fn path(&self) -> String {
        format!("{}/{}/{}", self.gvr.group_resource(), self.primary.namespace(), self.primary.name())
    }

    /// Returns the annotation for a child. Stored objects depend on this format.
    pub(super) fn annotation(&self, child: ResourceRef<'_>) -> String {
        let is_namespace = self.gvr.group_resource() == "namespaces";
        let own_namespace = if is_namespace { self.primary.name() } else { self.primary.namespace() };
        let path = self.path();
        let primary = if child.namespace == own_namespace { &path } else { self.primary.uid() };

        let parts = [self.user, primary, &child.gvr.group_resource(), child.namespace, child.name];
        format!("{path}/{:.32}", hex::encode(Sha256::digest(parts.join("/"))))
    }

    pub(super) fn owns(&self, gvr: &Gvr, object: &Object) -> bool {
        let at = ResourceRef::new(gvr, object.namespace(), object.name());
        object.annotation(OWNER) == Some(self.annotation(at))
    }
}

/// A child Secret that has lost the host's annotations, as with `kubectl replace`. A plugin that no longer sees it would
/// generate another password, and could not store it.
pub(crate) struct ReplacedSecret {
    gvr: Gvr,
    object: Arc<Object>,
    annotation: String,
    /// A protection must return with the ownership.
    prune: Option<String>,
}

impl ReplacedSecret {
    /// `delta` is a change of a child whose primary is in `namespace`.
    pub(super) fn detect(gvr: &Gvr, delta: &Delta, namespace: &str) -> Option<Self> {
        let old = delta.old.as_ref().filter(|_| gvr.group_resource() == "secrets")?;
        let new = delta.new.as_ref().filter(|new| new.uid() == old.uid())?;
        let annotation = old.annotation(OWNER)?;
        let prune = old.annotation(PRUNE);

        // A user may replace a copy with data of their own, which must be neither overwritten nor pruned.
        let is_copy = prune.as_deref() == Some("true") || old.namespace() != namespace;
        let is_stripped = new.annotation(OWNER).is_none() && new.annotation(SHAPE).is_none();
        (is_stripped && !is_copy).then(|| Self { gvr: gvr.clone(), object: new.clone(), annotation, prune })
    }

    /// Makes it a child again, unless it was handed over meanwhile.
    pub(crate) async fn restore(&self, writer: &mut Writer<'_>) -> Result<(), Failure> {
        let annotate = |latest: &Object| {
            let prune = latest.annotation(PRUNE).or_else(|| self.prune.clone());
            let patch =
                json!({ "metadata": { "annotations": { OWNER: self.annotation, SHAPE: "", PRUNE: prune } } });
            Ok(latest.annotation(OWNER).is_none().then_some(Edit::Merge(patch)))
        };
        writer.edit(&self.gvr, self.object.clone(), annotate).await.map(drop)
    }
}
