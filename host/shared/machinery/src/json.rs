//! Accessors for [`Value`] that treat a missing or mistyped field as empty, like Go's zero values.
//!
//! The functions at the top level read a value itself. The submodules offer the same functions for a nested
//! value, addressed by [`key`], by JSON [`pointer`](mod@pointer) or by [`path`].

use serde_json::Value;
use std::slice::Iter;

/// Returns the string, or `""`.
#[must_use]
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the array, or an empty slice.
#[must_use]
pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Iterates over [`list`].
pub fn items(value: &Value) -> Iter<'_, Value> {
    list(value).iter()
}

/// Returns the boolean, or `false`.
#[must_use]
pub fn flag(value: &Value) -> bool {
    value.as_bool().unwrap_or_default()
}

/// Returns the integer, or 0.
#[must_use]
pub fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}

/// Defines the accessors in terms of the surrounding module's `at`.
macro_rules! accessors {
    ($location:ident: $type:ty) => {
        /// Returns the nested string, or `""`.
        #[must_use]
        pub fn text<'v>(value: &'v Value, $location: $type) -> &'v str {
            at(value, $location).map_or("", super::text)
        }

        /// Returns the nested array, or an empty slice.
        #[must_use]
        pub fn list<'v>(value: &'v Value, $location: $type) -> &'v [Value] {
            at(value, $location).map_or(&[], super::list)
        }

        /// Iterates over [`list`].
        pub fn items<'v>(value: &'v Value, $location: $type) -> std::slice::Iter<'v, Value> {
            list(value, $location).iter()
        }

        /// Returns the nested boolean, or `false`.
        #[must_use]
        pub fn flag(value: &Value, $location: $type) -> bool {
            at(value, $location).is_some_and(super::flag)
        }

        /// Returns the nested integer, or 0.
        #[must_use]
        pub fn number(value: &Value, $location: $type) -> i64 {
            at(value, $location).map_or(0, super::number)
        }
    };
}

/// Accessors for a direct field: `text(container, "name")`.
pub mod key {
    use serde_json::Value;

    /// Returns the field if it is present, even if it is `null`.
    #[must_use]
    pub fn at<'v>(value: &'v Value, key: &str) -> Option<&'v Value> {
        value.get(key)
    }

    accessors!(key: &str);
}

/// Accessors by JSON pointer (RFC 6901): `text(pod, "/spec/containers/0/name")`.
pub mod pointer {
    use serde_json::Value;

    /// Returns the nested value if it is present, even if it is `null`.
    #[must_use]
    pub fn at<'v>(value: &'v Value, pointer: &str) -> Option<&'v Value> {
        // `Value::pointer` allocates twice for each step, so leave only escapes and indexes to it.
        match (value, pointer.strip_prefix('/')) {
            (Value::Object(fields), Some(steps)) if !steps.contains('~') => {
                let (key, rest) = steps.split_at(steps.find('/').unwrap_or(steps.len()));
                at(fields.get(key)?, rest)
            }
            _ => value.pointer(pointer),
        }
    }

    accessors!(pointer: &str);
}

/// Accessors by a list of keys: `text(pod, &["metadata", "name"])`. Unlike pointers, paths do not allocate.
pub mod path {
    use serde_json::Value;

    /// Returns the nested value if it is present, even if it is `null`.
    #[must_use]
    pub fn at<'v>(value: &'v Value, path: &[&str]) -> Option<&'v Value> {
        path.iter().try_fold(value, |value, key| value.get(key))
    }

    accessors!(path: &[&str]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn nested_values_are_found() {
        let value = json!({"name": "a", "spec": {"list": ["x"], "on": true, "count": 3, "none": null}});
        assert_eq!(key::text(&value, "name"), "a");
        assert_eq!(pointer::text(&value, "/spec/list/0"), "x");
        assert_eq!(path::items(&value, &["spec", "list"]).map(text).collect::<Vec<_>>(), ["x"]);
        assert!(path::flag(&value, &["spec", "on"]));
        assert_eq!(pointer::number(&value, "/spec/count"), 3);
        assert_eq!(path::at(&value, &["spec", "none"]), Some(&Value::Null));
    }

    #[test]
    fn missing_and_mistyped_values_are_empty() {
        let value = json!({"wrong": {}});
        for name in ["wrong", "missing"] {
            assert_eq!((key::text(&value, name), key::number(&value, name)), ("", 0));
            assert!(key::list(&value, name).is_empty() && !key::flag(&value, name));
        }
    }
}
