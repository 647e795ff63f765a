//! The annotation that marks an object as a child: `RESOURCE/NAMESPACE/NAME/DIGEST`, where the first three name its primary.
//!
//! The digest covers the plugin, the primary's UID and the child's own name. The annotation is therefore invalid on a
//! copy, for another plugin and for a new primary with the same name, and cannot be computed without the primary's UID.

use orlop_apimachinery::{Gvr, Object};
use orlop_client::ResourceRef;
use sha2::{Digest, Sha256};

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
        let parts = [self.user, self.primary.uid(), &child.gvr.group_resource(), child.namespace, child.name];
        format!("{}/{:.32}", self.path(), hex::encode(Sha256::digest(parts.join("/"))))
    }

    pub(super) fn owns(&self, gvr: &Gvr, object: &Object) -> bool {
        let at = ResourceRef::new(gvr, object.namespace(), object.name());
        object.annotation(OWNER) == Some(self.annotation(at))
    }
}
