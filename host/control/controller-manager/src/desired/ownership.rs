//! The annotation that marks an object as a child: `RESOURCE/NAMESPACE/NAME/DIGEST`, where the first three name its primary.
//!
//! The digest covers the plugin, the primary and the child's own name, so the annotation is invalid on a copy and for
//! another plugin. In its own namespace, a primary is identified by name: when it is recreated or restored, it must find
//! its password instead of generating another. Elsewhere it is identified by UID, which other tenants do not know.

use orlop_apimachinery::{Gvr, Object};
use orlop_client::ResourceRef;
use sha2::{Digest, Sha256};

pub(crate) const OWNER: &str = "orlop.dev/owner";

/// Returns `RESOURCE/NAMESPACE/NAME` from an object's annotation, without verifying it.
pub(crate) fn claimed_primary(object: &Object) -> Option<String> {
    let mut annotation = object.annotation(OWNER)?;
    annotation.truncate(annotation.rfind('/')?);
    Some(annotation)
}

/// The field manager of a plugin's children. Nothing else is written under it, so an apply removes no other fields.
pub(crate) fn child_manager(user: &str) -> String {
    format!("{user:.100}/children")
}

/// One primary of one plugin.
pub(crate) struct Owner<'o> {
    /// The plugin's user.
    pub(crate) user: &'o str,
    pub(crate) gvr: &'o Gvr,
    pub(crate) primary: &'o Object,
}

impl Owner<'_> {
    /// Returns the [`claimed_primary`] of its children.
    pub(crate) fn path(&self) -> String {
        format!("{}/{}/{}", self.gvr.group_resource(), self.primary.namespace(), self.primary.name())
    }

    /// Returns the annotation for a child. Stored objects depend on this format.
    pub(crate) fn annotation(&self, child: ResourceRef<'_>) -> String {
        let is_namespace = self.gvr.group_resource() == "namespaces";
        let own_namespace = if is_namespace { self.primary.name() } else { self.primary.namespace() };
        let path = self.path();
        let primary = if child.namespace == own_namespace { &path } else { self.primary.uid() };

        let parts = [self.user, primary, &child.gvr.group_resource(), child.namespace, child.name];
        format!("{path}/{:.32}", hex::encode(Sha256::digest(parts.join("/"))))
    }

    pub(crate) fn owns(&self, gvr: &Gvr, object: &Object) -> bool {
        let at = ResourceRef::new(gvr, object.namespace(), object.name());
        object.annotation(OWNER) == Some(self.annotation(at))
    }
}
