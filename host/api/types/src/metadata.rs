//! Reads the metadata of a typed object, with the method names that `Object` has.

use crate::meta::v1::{ObjectMeta, OwnerReference};
use jiff::Timestamp;

/// An object with `metadata`.
pub trait HasMetadata {
    /// `metadata`
    fn metadata(&self) -> &ObjectMeta;

    /// Empty only in a body that uses `generateName` and is not stored yet.
    fn name(&self) -> &str {
        self.metadata().name.as_deref().unwrap_or_default()
    }

    /// Empty for cluster-scoped objects.
    fn namespace(&self) -> &str {
        self.metadata().namespace.as_deref().unwrap_or_default()
    }

    /// Empty if the object was never stored.
    fn uid(&self) -> &str {
        self.metadata().uid.as_deref().unwrap_or_default()
    }

    /// Empty if the object was never stored.
    fn resource_version(&self) -> &str {
        self.metadata().resource_version.as_deref().unwrap_or_default()
    }

    /// 0 for kinds without a spec.
    fn generation(&self) -> i64 {
        self.metadata().generation.unwrap_or_default()
    }

    /// The value of one label.
    fn label(&self, key: &str) -> Option<&str> {
        self.metadata().labels.as_ref()?.get(key).map(String::as_str)
    }

    /// The value of one annotation.
    fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata().annotations.as_ref()?.get(key).map(String::as_str)
    }

    /// `metadata.finalizers`
    fn finalizers(&self) -> &[String] {
        self.metadata().finalizers.as_deref().unwrap_or_default()
    }

    /// Whether the object has this finalizer.
    fn has_finalizer(&self, finalizer: &str) -> bool {
        self.finalizers().iter().any(|own| own == finalizer)
    }

    /// `metadata.ownerReferences`
    fn owner_references(&self) -> &[OwnerReference] {
        self.metadata().owner_references.as_deref().unwrap_or_default()
    }

    /// The owner reference with `controller: true`.
    fn controller_ref(&self) -> Option<&OwnerReference> {
        self.owner_references().iter().find(|owner| owner.controller == Some(true))
    }

    /// `None` if the object was never stored.
    fn creation_timestamp(&self) -> Option<Timestamp> {
        self.metadata().creation_timestamp.as_ref().map(|time| time.0)
    }

    /// When the grace period of the object's deletion ends.
    fn deletion_timestamp(&self) -> Option<Timestamp> {
        self.metadata().deletion_timestamp.as_ref().map(|time| time.0)
    }

    /// Whether deletion has begun.
    fn is_being_deleted(&self) -> bool {
        self.metadata().deletion_timestamp.is_some()
    }
}

/// For the metadata of templates.
impl HasMetadata for ObjectMeta {
    fn metadata(&self) -> &ObjectMeta {
        self
    }
}
