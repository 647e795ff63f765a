//! Applies the `fields`, the `indexes` and the size limit of a declared read to objects, for plugins of other kinds.

use crate::inputs::{join, passed_paths};
use crate::names;
use crate::paths::Paths;
use bytes::Bytes;
use orlop_apimachinery::Object;
use orlop_queries::Read;
use std::collections::BTreeSet;

/// The maximum size of all answers in one decision, however much memory the plugin has.
pub const MAX_ANSWER_BYTES: usize = 32 << 20;

const LABELS: &str = "metadata.labels.";
const ANNOTATIONS: &str = "metadata.annotations.";

/// The parsed `fields` of a [`Read`].
pub struct ReadFields(Paths);

impl ReadFields {
    /// Returns `None` if the read takes whole objects.
    #[must_use]
    pub fn from_read(read: &Read) -> Option<Self> {
        (!read.fields.is_empty()).then(|| Self(passed_paths(&read.fields)))
    }

    /// Returns the JSON of these fields and of the object's identity.
    #[must_use]
    pub fn pick(&self, object: &Object) -> Vec<u8> {
        self.0.pick(object)
    }
}

/// Returns the JSON array of the items, or `None` if it would exceed `limit` bytes.
pub fn json_array(items: impl Iterator<Item = Bytes>, limit: usize) -> Option<Bytes> {
    let mut array = vec![b'['];
    join(&mut array, items, limit.saturating_sub(1))?;
    array.push(b']');

    // The result may be cached, so it keeps no spare capacity.
    Some(array.into_boxed_slice().into())
}

/// Whether an index is that of a label or an annotation, whose key may contain dots.
#[must_use]
pub fn is_metadata_index(path: &str) -> bool {
    path.starts_with(LABELS) || path.starts_with(ANNOTATIONS)
}

/// Returns the values under which the index `path` finds an object.
#[must_use]
pub fn index_values(object: &Object, path: &str) -> BTreeSet<String> {
    if let Some(key) = path.strip_prefix(LABELS) {
        return object.label(key).map(str::to_owned).into_iter().collect();
    }
    if let Some(key) = path.strip_prefix(ANNOTATIONS) {
        return object.annotation(key).into_iter().collect();
    }

    let text = object.bytes();
    let values = names::fields(object, &text, path).into_iter().filter_map(|json| match json.first()? {
        b'"' => serde_json::from_slice(json).ok(),
        b'{' | b'[' | b'n' => None,
        _ => String::from_utf8(json.to_vec()).ok(),
    });
    values.collect()
}
