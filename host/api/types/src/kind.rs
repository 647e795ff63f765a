//! Turns the JSON of an object into a type.

use crate::condition::with_transition_times;
use orlop_apimachinery::{ErrorChain, Gvr, Object};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::Arc;

/// An object does not match the type of its kind. Not retryable until the object is corrected.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {resource} {}", qualified(namespace, name))]
pub struct DecodeError {
    resource: String,
    namespace: Box<str>,
    name: Box<str>,
    #[source]
    source: serde_json::Error,
}

impl DecodeError {
    /// Describes why an object of `resource` could not be decoded.
    #[must_use]
    pub fn new(resource: &Gvr, object: &Object, source: serde_json::Error) -> Self {
        Self {
            resource: resource.group_resource(),
            namespace: object.namespace().into(),
            name: object.name().into(),
            source,
        }
    }

    /// The object's namespace, which is empty if it is cluster-scoped.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The object's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

fn qualified(namespace: &str, name: &str) -> String {
    if namespace.is_empty() { name.to_owned() } else { format!("{namespace}/{name}") }
}

/// A type that holds the objects of one resource, or some of their fields. Implement it with [`kind!`](crate::kind!).
pub trait Kind: Sized + Send + Sync + 'static {
    /// The resource.
    const RESOURCE: &'static Gvr;

    /// Parses the JSON of an object.
    ///
    /// # Errors
    /// If a field has the wrong type.
    fn from_json(json: &[u8]) -> Result<Self, serde_json::Error>;
}

/// What a client can return for an object: a [`Kind`], or the object itself if its kind is known only at run time.
pub trait Decode: Sized + Send + Sync + 'static {
    /// Reads an object. `metadata.managedFields` is left out, because it is often most of the text.
    ///
    /// # Errors
    /// [`DecodeError`]
    fn decode(object: &Object) -> Result<Self, DecodeError>;

    /// Like [`Self::decode`], for an object that the caller no longer needs.
    ///
    /// # Errors
    /// [`DecodeError`]
    fn from_object(object: Arc<Object>) -> Result<Self, DecodeError> {
        Self::decode(&object)
    }

    /// Reads a manifest that is already parsed.
    ///
    /// # Errors
    /// If a field has the wrong type.
    fn from_manifest(manifest: &Value) -> Result<Self, serde_json::Error>;
}

impl<K: Kind> Decode for K {
    fn decode(object: &Object) -> Result<Self, DecodeError> {
        K::from_json(&object.unmanaged_bytes())
            .map_err(|source| DecodeError::new(K::RESOURCE, object, source))
    }

    fn from_manifest(manifest: &Value) -> Result<Self, serde_json::Error> {
        // `from_value` would compile a second parser for the type.
        K::from_json(manifest.to_string().as_bytes())
    }
}

impl Decode for Arc<Object> {
    fn decode(object: &Object) -> Result<Self, DecodeError> {
        Ok(Self::new(object.clone()))
    }

    fn from_object(object: Arc<Object>) -> Result<Self, DecodeError> {
        Ok(object)
    }

    fn from_manifest(manifest: &Value) -> Result<Self, serde_json::Error> {
        let object =
            Object::from_value(manifest).map_err(|orlop_apimachinery::ObjectError::Malformed(it)| it)?;
        Ok(Self::new(object))
    }
}

/// Decodes one of many objects. An unreadable one is logged and left out, so that it does not stop the work on the others.
#[must_use]
pub fn decode_or_warn<K: Decode>(object: &Object) -> Option<K> {
    K::decode(object).inspect_err(warn).ok()
}

fn warn(error: &DecodeError) {
    tracing::warn!(error = %ErrorChain(error), "ignoring an unreadable object");
}

/// The parser of every [`Kind`].
///
/// # Errors
/// If a field has the wrong type.
pub fn parse<K: DeserializeOwned>(json: &[u8]) -> Result<K, serde_json::Error> {
    // The API accepts conditions without a time, but `k8s-openapi` does not. They are too rare to look for first.
    serde_json::from_slice(json)
        .or_else(|error| serde_json::from_slice(&with_transition_times(json).ok_or(error)?))
}

/// Implements [`Kind`] for a type that implements `Deserialize`, as in `kind!(PodPlacement, PODS)`.
///
/// With `, metadata` after the resource, it also implements [`HasMetadata`](crate::HasMetadata) for that field.
#[macro_export]
macro_rules! kind {
    ($type:ty, $resource:path) => {
        impl $crate::Kind for $type {
            const RESOURCE: &'static $crate::macros::Gvr = &$resource;

            // The parser is then compiled once, and not in each crate that reads the kind.
            #[inline(never)]
            fn from_json(json: &[u8]) -> ::std::result::Result<Self, $crate::macros::serde_json::Error> {
                $crate::macros::parse(json)
            }
        }
    };
    ($type:ty, $resource:path, metadata) => {
        $crate::kind!($type, $resource);

        impl $crate::HasMetadata for $type {
            fn metadata(&self) -> &$crate::meta::v1::ObjectMeta {
                &self.metadata
            }
        }
    };
}
