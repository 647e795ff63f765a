//! Reads individual fields from an object's canonical JSON without building a tree. Keys are sorted, so scanning stops
//! after the last requested field.

use orlop_apimachinery::{Object, raw};
use serde_json::Value;

/// A parsed list of dotted paths, read together. In a path, `list[]` selects all items of a list, and `list[key=value]`
/// those that have this string.
#[derive(Clone, Debug)]
pub(crate) struct Paths {
    count: usize,
    enters_lists: bool,
    steps: Vec<Step>,
}

/// A node in the tree of paths.
#[derive(Clone, Debug, Default)]
struct Step {
    name: String,
    /// The positions of the paths that end here or enter this list.
    ends: Vec<usize>,
    /// Whether a path selects the whole value.
    is_whole: bool,
    /// The items that paths select from a list. `below` then applies to each of them.
    items: Vec<Items>,
    /// Whether a path ends at the selected items.
    has_whole_items: bool,
    /// Sorted by name.
    below: Vec<Step>,
}

/// Selects items of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Items {
    All,
    /// Those whose member `key` has this JSON.
    With {
        key: String,
        json: String,
    },
}

/// Splits one step of a path into the field's name and, for `name[]` or `name[key=value]`, the text in brackets.
#[must_use]
pub fn split_step(step: &str) -> (&str, Option<&str>) {
    match step.strip_suffix(']').and_then(|step| step.split_once('[')) {
        Some((name, filter)) if filter.is_empty() || filter.contains('=') => (name, Some(filter)),
        _ => (step, None),
    }
}

impl Paths {
    pub(crate) fn new(paths: &[String]) -> Self {
        let mut steps = Vec::new();
        for (at, path) in paths.iter().enumerate() {
            insert(&mut steps, path, at);
        }
        Self { count: paths.len(), enters_lists: paths.iter().any(|path| path.contains('[')), steps }
    }

    /// Returns the raw JSON of each field, or `None` if it is absent.
    fn read<'o>(&self, object: &Object, text: &'o [u8]) -> Vec<Option<&'o [u8]>> {
        let mut found = vec![None; self.count];
        for step in &self.steps {
            if let Some(value) = object.part_in(text, &step.name) {
                step.take(value, &mut found);
            }
        }
        found
    }

    /// Returns the object with only these fields.
    pub(crate) fn pick(&self, object: &Object) -> Vec<u8> {
        let (text, mut out) = (object.bytes(), Vec::with_capacity(2048));
        out.push(b'{');
        for step in &self.steps {
            if let Some(value) = object.part_in(&text, &step.name) {
                step.pick(step.name.as_bytes(), value, &mut out);
            }
        }
        out.push(b'}');
        out
    }

    /// Whether at least one field differs between two objects.
    pub(crate) fn differ(&self, a: &Object, b: &Object) -> bool {
        self.read(a, &a.bytes()) != self.read(b, &b.bytes())
            && (!self.enters_lists || self.pick(a) != self.pick(b))
    }
}

fn insert(steps: &mut Vec<Step>, path: &str, at: usize) {
    let (first, rest) = path.split_once('.').map_or((path, None), |(first, rest)| (first, Some(rest)));
    let (name, filter) = split_step(first);
    let place = steps.binary_search_by(|step| step.name.as_str().cmp(name)).unwrap_or_else(|place| {
        steps.insert(place, Step { name: name.to_owned(), ..Step::default() });
        place
    });
    let Some(step) = steps.get_mut(place) else { return };
    if filter.is_some() || rest.is_none() {
        step.ends.push(at);
    }
    if let Some(filter) = filter {
        let items = match filter.split_once('=') {
            None => Items::All,
            Some((key, value)) => {
                // Without the key, a reader could not tell the selected items apart.
                insert(&mut step.below, key, at);
                Items::With { key: key.to_owned(), json: Value::from(value).to_string() }
            }
        };
        if !step.items.contains(&items) {
            step.items.push(items);
        }
    }
    match (rest, filter) {
        (Some(rest), _) => insert(&mut step.below, rest, at),
        (None, Some(_)) => step.has_whole_items = true,
        (None, None) => step.is_whole = true,
    }
}

impl Items {
    fn selects(&self, item: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::With { key, json } => raw::member(item, key) == Some(json.as_bytes()),
        }
    }
}

impl Step {
    /// Writes the selected parts of this field. `key` is its raw key in the object.
    fn pick(&self, key: &[u8], value: &[u8], out: &mut Vec<u8>) {
        let opening = if self.items.is_empty() { b"{" } else { b"[" };
        if !self.is_whole && !value.starts_with(opening) {
            return;
        }
        if !out.ends_with(b"{") {
            out.push(b',');
        }
        out.push(b'"');
        out.extend_from_slice(key);
        out.extend_from_slice(b"\":");
        if self.is_whole {
            out.extend_from_slice(value);
        } else if self.items.is_empty() {
            self.pick_members(value, out);
        } else {
            self.pick_items(value, out);
        }
    }

    fn pick_items(&self, list: &[u8], out: &mut Vec<u8>) {
        out.push(b'[');
        let selected = raw::items(list).filter(|item| self.items.iter().any(|items| items.selects(item)));
        for (i, item) in selected.enumerate() {
            if i > 0 {
                out.push(b',');
            }
            if self.has_whole_items || !item.starts_with(b"{") {
                out.extend_from_slice(item);
            } else {
                self.pick_members(item, out);
            }
        }
        out.push(b']');
    }

    fn pick_members(&self, value: &[u8], out: &mut Vec<u8>) {
        out.push(b'{');
        for (key, value) in raw::members(value) {
            if let Some(step) = self.below.iter().find(|step| step.name.as_bytes() == key) {
                step.pick(key, value, out);
            }
            if self.below.last().is_some_and(|last| raw::compare_key(&last.name, key).is_le()) {
                break;
            }
        }
        out.push(b'}');
    }

    /// Collects the selected parts of this field's value.
    fn take<'t>(&self, value: &'t [u8], found: &mut [Option<&'t [u8]>]) {
        for at in &self.ends {
            if let Some(found) = found.get_mut(*at) {
                *found = Some(value);
            }
        }
        let mut left = self.below.as_slice();
        let mut members = raw::members(value);
        while !left.is_empty()
            && let Some((key, value)) = members.next()
        {
            let absent = left.iter().take_while(|step| raw::compare_key(&step.name, key).is_lt()).count();
            left = left.get(absent..).unwrap_or_default();
            if let Some((step, rest)) = left.split_first()
                && step.name.as_bytes() == key
            {
                step.take(value, found);
                left = rest;
            }
        }
    }
}

/// Whether an object has a field at one of the paths.
pub(crate) fn has_any(object: &Object, paths: &[String]) -> bool {
    let text = object.bytes();
    paths.iter().any(|path| !crate::names::fields(object, &text, path).is_empty())
}

/// Returns one field of an object, if it is present.
pub(crate) fn field(object: &Object, path: &str) -> Option<Value> {
    Some(object.value_at(path)).filter(|value| !value.is_null())
}

/// Returns one string field of an object, or an empty string if it is absent or not a string.
pub(crate) fn text(object: &Object, path: &str) -> String {
    match field(object, path) {
        Some(Value::String(s)) => s,
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_apimachinery::ObjectMeta;
    use serde_json::json;

    #[test]
    fn reads_fields_and_sees_differences() {
        let pod = |node: &str, phase: &str| {
            let pod = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"nodeName": node, "list": [1, {"x": null}]},
                   "status": {"phase": phase}});
            Object::from_value(&pod).unwrap()
        };
        let (a, b) = (pod("n1", "Running"), pod("n1", "Failed"));
        assert_eq!(text(&a, "spec.nodeName"), "n1");
        assert_eq!(field(&a, "metadata.labels"), Some(json!({"a": "b"})));
        assert_eq!(field(&a, "spec.nothing"), None);
        assert_eq!(field(&a, "spec.nodeName.deeper"), None);
        let differ = |paths: &[&str]| {
            let paths: Vec<String> = paths.iter().map(|p| (*p).to_owned()).collect();
            Paths::new(&paths).differ(&a, &b)
        };
        assert!(differ(&["status.phase"]));
        assert!(differ(&["spec", "status", "status.phase"]));
        assert!(!differ(&["spec.nodeName", "spec", "metadata.labels", "gone"]));
    }

    #[test]
    fn picks_fields_and_leaves_out_all_others() {
        let node = json!({
            "kind": "Node", "metadata": {"annotations": {"a": "{"}, "name": "n", "uid": "u"},
            "spec": {"podCIDR": "10.0.0.0/24", "taints": [{"key": "k"}]}, "status": {"images": []},
        });
        let node = Object::from_value(&node).unwrap();
        let pick = |paths: &[&str]| -> Value {
            let paths: Vec<String> = paths.iter().map(|p| (*p).to_owned()).collect();
            serde_json::from_slice(&Paths::new(&paths).pick(&node)).unwrap()
        };
        assert_eq!(
            pick(&["spec.podCIDR", "metadata.uid", "metadata.name", "spec.taints"]),
            json!({"metadata": {"name": "n", "uid": "u"},
                   "spec": {"podCIDR": "10.0.0.0/24", "taints": [{"key": "k"}]}})
        );
        assert_eq!(pick(&["spec", "spec.taints", "kind"])["spec"]["podCIDR"], "10.0.0.0/24");
        assert_eq!(
            pick(&["kind.deeper", "spec.taints.key", "gone", "status.gone"]),
            json!({"spec": {}, "status": {}})
        );
        assert_eq!(pick(&[]), json!({}));
    }

    #[test]
    fn paths_select_items_of_lists() {
        let pod = |ready: &str, scheduled: &str| {
            let conditions = json!([
                {"type": "PodScheduled", "status": scheduled}, {"type": "Ready", "status": ready, "reason": "]"}, 7,
            ]);
            let containers =
                json!([{"name": "a", "ports": [{"name": "http", "containerPort": 80}]}, {"name": "b"}]);
            Object::from_value(
                &json!({"spec": {"containers": containers}, "status": {"conditions": conditions}}),
            )
            .unwrap()
        };
        let paths = |paths: &str| Paths::new(&paths.split(' ').map(str::to_owned).collect::<Vec<_>>());
        let (ready, scheduled) =
            (json!({"type": "Ready", "status": "True"}), json!({"type": "PodScheduled", "status": "True"}));
        let whole = json!({"type": "Ready", "status": "True", "reason": "]"});
        for (selected, at, expected) in [
            ("status.conditions[type=Ready].status", "/status/conditions", json!([ready])),
            ("status.conditions[type=Ready]", "/status/conditions", json!([whole])),
            ("status.conditions[type=Read].status", "/status/conditions", json!([])),
            (
                "status.conditions[type=Ready].status status.conditions[type=PodScheduled].status",
                "/status/conditions",
                json!([scheduled, ready]),
            ),
            (
                "status.conditions[type=Ready].status status.conditions",
                "/status/conditions",
                json!([scheduled, whole, 7]),
            ),
            ("status.conditions[].reason", "/status/conditions", json!([{}, {"reason": "]"}, 7])),
            (
                "spec.containers[].ports[].name",
                "/spec/containers",
                json!([{"ports": [{"name": "http"}]}, {}]),
            ),
            ("spec.containers.name spec.containers[0]", "/spec", json!({})),
            ("spec[].containers", "", json!({})),
        ] {
            let picked: Value = serde_json::from_slice(&paths(selected).pick(&pod("True", "True"))).unwrap();
            assert_eq!(picked.pointer(at), Some(&expected), "{selected}");
        }
        let readiness = paths("status.conditions[type=Ready].status");
        assert!(readiness.differ(&pod("True", "True"), &pod("False", "True")));
        assert!(!readiness.differ(&pod("True", "True"), &pod("True", "False")));
    }

    #[test]
    fn results_match_a_json_parser() {
        let objects = [
            json!({}),
            json!({"a": {}, "b": [], "c": "", "d": null, "e": -1.5e3}),
            json!({"a": {"b": {"c": [{"a": "}"}, "]", {"b": [1, [2]]}]}, "z": "q\"u\\"}, "spec": {"x": true}}),
            json!({"a\"b": {"a": 1}, "a0": {"b": 2}, "ab": {"b": "ü\n"}}),
            json!({"spec": [{"x": 1}], "status": {"x": {"y": {"z": 0}}}}),
        ];
        let all = [
            "a",
            "a.b",
            "a.b.c",
            "a0",
            "a0.b",
            "ab.b",
            "b",
            "spec.x",
            "status",
            "status.x",
            "status.x.y.z",
            "zz",
        ];
        let paths: Vec<String> = all.iter().map(|p| (*p).to_owned()).collect();
        for object in objects {
            let text = Object::from_value(&object).unwrap();
            let expected = |path: &str| path.split('.').try_fold(&object, |at, key| at.get(key)).cloned();
            for (path, found) in all.iter().zip(Paths::new(&paths).read(&text, &text.bytes())) {
                let found = found.map(|raw| serde_json::from_slice(raw).unwrap());
                assert_eq!(found, expected(path), "{path} of {object}");
                assert_eq!(field(&text, path), expected(path), "{path} alone of {object}");
            }
        }
        for broken in ["", "[]", "{", "{\"a\"", "{\"a\":", "{\"a\":\"", "{\"a\":{\"b\":1"] {
            let broken = Object::from_parts(broken.into(), ObjectMeta::default());
            assert_eq!(field(&broken, "a.b.c"), None);
        }
    }

    #[test]
    fn a_value_that_is_too_deep_to_parse_does_not_hide_the_finalizers() {
        let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
        let text = format!(r#"{{"metadata":{{"finalizers":["a"],"managedFields":{deep},"name":"a"}}}}"#);
        let object = Object::from_json(text.into()).unwrap();

        assert_eq!(field(&object, "metadata").unwrap()["finalizers"], json!(["a"]));
    }
}
