//! Measures of a JSON document that determine the cost of processing it.

use crate::raw::RESERVED_KEY;
use serde_json::Value;

/// Limit on [`Extent::path_bytes`]. Validation builds the path of every value, so one long key above many values costs
/// far more than the size of the document suggests.
pub const MAX_PATH_BYTES: usize = 256 << 20;

/// The error message for a document beyond [`MAX_PATH_BYTES`].
#[must_use]
pub fn paths_too_long() -> String {
    format!("the paths of all fields add up to more than {} MiB; use shorter keys", MAX_PATH_BYTES >> 20)
}

/// The measures of one value and everything in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// Approximate length as compact JSON.
    pub bytes: usize,
    /// Values of any type.
    pub values: usize,
    /// JSON objects. Each takes several hundred bytes of memory.
    pub objects: usize,
    /// Levels of nested objects and arrays; 0 for a scalar.
    pub depth: usize,
    /// Sum, over all values, of the lengths of the keys that lead to the value.
    pub path_bytes: usize,
    /// Items of the longest array.
    pub longest_array: usize,
    /// Occurrences of [`RESERVED_KEY`].
    pub reserved_keys: usize,
}

impl Extent {
    /// Measures a value.
    #[must_use]
    pub fn of(value: &Value) -> Self {
        Self::excluding(value, None)
    }

    /// Measures a value without `excluded`, which is a reference into it.
    #[must_use]
    pub fn excluding(value: &Value, excluded: Option<&Value>) -> Self {
        let mut extent = Self::default();
        extent.visit(value, excluded, 0, 0);
        extent
    }

    fn visit(&mut self, value: &Value, excluded: Option<&Value>, depth: usize, path: usize) {
        if excluded.is_some_and(|excluded| std::ptr::eq(excluded, value)) {
            return;
        }
        self.values += 1;
        self.path_bytes = self.path_bytes.saturating_add(path);
        self.bytes += 2;
        match value {
            Value::Array(items) => {
                self.depth = self.depth.max(depth + 1);
                self.longest_array = self.longest_array.max(items.len());
                items.iter().for_each(|item| self.visit(item, excluded, depth + 1, path));
            }
            Value::Object(fields) => {
                self.objects += 1;
                self.depth = self.depth.max(depth + 1);
                for (key, field) in fields {
                    self.bytes += key.len() + 3;
                    self.reserved_keys += usize::from(key == RESERVED_KEY);
                    self.visit(field, excluded, depth + 1, path + key.len());
                }
            }
            Value::String(text) => self.bytes += text.len(),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn every_measure_counts_nested_values() {
        let value = json!({"ab": [{"c": "xyz"}, 1], "skipped": {"a": {"b": {"c": {}}}}});
        let extent = Extent::excluding(&value, value.get("skipped"));
        assert_eq!((extent.values, extent.objects, extent.depth, extent.path_bytes), (5, 2, 3, 9));
        assert_eq!(extent.longest_array, 2);
        assert_eq!((Extent::of(&value).depth, Extent::of(&json!(1)).depth), (5, 0));
    }
}
