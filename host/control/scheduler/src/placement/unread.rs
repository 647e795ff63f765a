//! Parses a pod without the bulky fields that neither the scheduler nor any plugin reads.

use orlop_apimachinery::Object;
use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use std::fmt;

/// Fields that the scheduler itself never reads, by the list whose items have them.
const OPTIONAL: [(&str, &[&str]); 5] = [
    ("spec.containers", CONTAINER),
    ("spec.initContainers", CONTAINER),
    ("spec.volumes", &["configMap", "downwardAPI", "projected", "secret"]),
    ("status.containerStatuses", CONTAINER_STATUS),
    ("status.initContainerStatuses", CONTAINER_STATUS),
];
const CONTAINER: &[&str] = &[
    "args",
    "command",
    "env",
    "envFrom",
    "lifecycle",
    "livenessProbe",
    "readinessProbe",
    "securityContext",
    "startupProbe",
    "volumeMounts",
];
const CONTAINER_STATUS: &[&str] = &["lastState", "state", "user", "volumeMounts"];

/// The fields to skip in an object, or in each item of an array.
#[derive(Debug, Default)]
pub(crate) struct UnreadFields {
    skipped: Vec<&'static str>,
    below: Vec<(&'static str, Self)>,
}

impl UnreadFields {
    /// Skips `managedFields`, as upstream does, and the optional fields for which `is_read` is false. It receives paths
    /// such as `spec.containers[].env`.
    pub(crate) fn new(is_read: impl Fn(&str) -> bool) -> Self {
        let mut root = Self::default();
        root.insert("metadata", vec!["managedFields"]);
        for (list, fields) in OPTIONAL {
            let unread = fields.iter().copied().filter(|field| !is_read(&format!("{list}[].{field}")));
            root.insert(list, unread.collect());
        }
        root
    }

    fn insert(&mut self, path: &'static str, skipped: Vec<&'static str>) {
        let Some((first, rest)) = path.split_once('.') else {
            return self.below.push((path, Self { skipped, below: Vec::new() }));
        };
        if let Some((_, below)) = self.below.iter_mut().find(|(name, _)| *name == first) {
            return below.insert(rest, skipped);
        }
        let mut below = Self::default();
        below.insert(rest, skipped);
        self.below.push((first, below));
    }

    /// Parses a pod without these fields.
    pub(crate) fn parse(&self, pod: &Object) -> Value {
        let parsed = self.deserialize(&mut serde_json::Deserializer::from_slice(&pod.bytes()));
        // This fails if a parent of the fields is neither an object nor an array.
        parsed.unwrap_or_else(|_| pod.to_unmanaged_value())
    }
}

impl<'de> DeserializeSeed<'de> for &UnreadFields {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        if self.skipped.is_empty() && self.below.is_empty() {
            return Value::deserialize(deserializer);
        }
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &UnreadFields {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        std::iter::from_fn(|| items.next_element_seed(self).transpose()).collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some(key) = members.next_key::<&str>()? {
            if self.skipped.contains(&key) {
                members.next_value::<IgnoredAny>()?;
                continue;
            }
            let value = match self.below.iter().find(|(name, _)| *name == key) {
                Some((_, below)) => members.next_value_seed(below)?,
                None => members.next_value()?,
            };
            object.insert(key.to_owned(), value);
        }
        Ok(object.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse(pod: &Value, read: &str) -> Value {
        UnreadFields::new(|path| path == read).parse(&Object::from_value(pod).unwrap())
    }

    #[test]
    fn only_unread_fields_are_skipped() {
        let container = json!({"name": "c", "args": ["a"], "env": [{"name": "A"}], "resources": {"env": 1}});
        let pod = json!({
            "metadata": {"name": "p", "labels": {"managedFields": "a"}, "managedFields": [{}]},
            "spec": {"containers": [container, {"args": []}], "initContainers": [container], "env": 1},
        });
        let expected = json!({
            "metadata": {"name": "p", "labels": {"managedFields": "a"}},
            "spec": {
                "containers": [{"name": "c", "env": [{"name": "A"}], "resources": {"env": 1}}, {}],
                "initContainers": [{"name": "c", "resources": {"env": 1}}],
                "env": 1,
            },
        });
        assert_eq!(parse(&pod, "spec.containers[].env"), expected);
    }

    #[test]
    fn a_pod_with_an_unexpected_shape_is_parsed_in_full() {
        for spec in [json!(null), json!({"containers": [1], "nodeName": "n"}), json!({"a\"b": 1})] {
            let pod = json!({"metadata": {"name": "p"}, "spec": spec});
            assert_eq!(parse(&pod, ""), pod);
        }
    }
}
