//! Writes the parts of a value that some paths cover.

use crate::Paths;
use serde_json::Value;

/// The key that keeps an object from looking empty.
const FILLER: &str = "\0";

/// What a path reads if it meets an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrays {
    /// The whole array.
    Whole,
    /// Its length, and the rest of the path in each item.
    Items,
}

impl Paths {
    /// Appends the JSON of a value that has only what these paths cover.
    pub fn project(&self, value: &Value, arrays: Arrays, json: &mut Vec<u8>) {
        match value {
            Value::Object(fields) if !self.is_whole && !self.keys.contains_key(FILLER) => {
                let found = self.keys.iter().filter_map(|(key, below)| Some((key, below, fields.get(key)?)));
                json.push(b'{');
                let start = json.len();
                for (key, below, field) in found {
                    separate(json, start);
                    write_key(key, json);
                    below.project(field, arrays, json);
                }

                if json.len() == start && !fields.is_empty() {
                    write_key(FILLER, json);
                    json.extend_from_slice(b"null");
                }
                json.push(b'}');
            }
            Value::Array(items) if !self.is_whole && arrays == Arrays::Items => {
                json.push(b'[');
                let start = json.len();
                for item in items {
                    separate(json, start);
                    self.project(item, arrays, json);
                }
                json.push(b']');
            }
            // Writing a value to memory cannot fail.
            _ => _ = serde_json::to_writer(json, value),
        }
    }
}

fn separate(json: &mut Vec<u8>, start: usize) {
    if json.len() > start {
        json.push(b',');
    }
}

fn write_key(key: &str, json: &mut Vec<u8>) {
    let _ = serde_json::to_writer(&mut *json, key);
    json.push(b':');
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::paths;
    use serde_json::json;

    #[track_caller]
    fn check(read: &[&str], arrays: Arrays, expected: &Value) {
        let pod = json!({
            "metadata": { "labels": { "a": "1", "b": "2" }, "annotations": {} },
            "spec": { "containers": [{ "name": "x", "image": "i" }, { "name": "y" }], "args": [["-v"]] },
        });
        let mut json = Vec::new();
        paths(read).project(&pod, arrays, &mut json);
        assert_eq!(serde_json::from_slice::<Value>(&json).unwrap(), *expected);
    }

    #[test]
    fn only_what_was_read_remains_and_no_object_becomes_empty() {
        let filled = json!({ FILLER: null });
        check(&[], Arrays::Items, &filled);
        check(&["metadata.labels.a"], Arrays::Items, &json!({ "metadata": { "labels": { "a": "1" } } }));
        check(
            &["metadata.labels.c", "metadata.annotations.c"],
            Arrays::Items,
            &json!({ "metadata": { "labels": filled, "annotations": {} } }),
        );
    }

    #[test]
    fn a_path_continues_in_the_items_of_an_array_only_on_request() {
        let read = ["spec.containers.image", "spec.args."];
        let spec = |containers| json!({ "spec": { "containers": containers, "args": [["-v"]] } });

        check(&read, Arrays::Items, &spec(json!([{ "image": "i" }, { FILLER: null }])));
        check(&read, Arrays::Whole, &spec(json!([{ "name": "x", "image": "i" }, { "name": "y" }])));
    }

    #[test]
    fn a_plugin_that_looks_up_the_filler_gets_the_whole_object() {
        let expected = json!({ "metadata": { "labels": { "a": "1", "b": "2" } } });
        check(&["metadata.labels.\0"], Arrays::Items, &expected);
    }
}
