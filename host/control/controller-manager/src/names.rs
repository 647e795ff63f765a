//! References from one object to others at a path: a name, an object reference, or a list of them.

use crate::declaration::REQUESTED_CLAIMS;
use orlop_apimachinery::{Object, raw};

/// A reference to an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    /// The namespace in the reference, or otherwise that of the referring object.
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// Empty if the reference has none.
    pub(crate) uid: String,
}

impl Name {
    /// A name in the namespace of `object`.
    fn beside(object: &Object, name: String) -> Self {
        Self { namespace: object.namespace().to_owned(), name, uid: String::new() }
    }

    /// Returns the index value for this reference.
    pub(crate) fn indexed(self, namespaced: bool) -> String {
        if namespaced { format!("{}/{}", self.namespace, self.name) } else { self.name }
    }
}

/// Whether a path refers to at most one field, which is stored rather than computed.
pub(crate) fn is_plain(path: &str) -> bool {
    !path.is_empty() && !path.contains('[') && path != REQUESTED_CLAIMS
}

/// Returns the fields at a path, where `[]` selects the items of a list. `text` is the object's JSON.
pub(crate) fn fields<'o>(object: &Object, text: &'o [u8], path: &str) -> Vec<&'o [u8]> {
    let mut found = Vec::new();
    if mentions(text, path.rsplit('.').next().unwrap_or(path).trim_end_matches("[]")) {
        walk(&|name| object.part_in(text, name), path, &mut found);
    }
    found
}

/// A quick pre-check. Every pod update is checked for a dozen fields that few pods have, and a substring search is much
/// faster than walking the JSON.
fn mentions(text: &[u8], key: &str) -> bool {
    memchr::memmem::find(text, key.as_bytes()).is_some()
}

fn walk<'o>(member: &dyn Fn(&str) -> Option<&'o [u8]>, path: &str, found: &mut Vec<&'o [u8]>) {
    let (step, rest) = path.split_once('.').unwrap_or((path, ""));
    let go_on = |value: &'o [u8]| {
        if rest.is_empty() { found.push(value) } else { walk(&|name| raw::member(value, name), rest, found) }
    };
    match step.strip_suffix("[]") {
        Some(list) => member(list).into_iter().flat_map(raw::items).for_each(go_on),
        None => member(step).into_iter().for_each(go_on),
    }
}

fn text(written: Option<&[u8]>) -> Option<String> {
    serde_json::from_slice(written?).ok().filter(|text: &String| !text.is_empty())
}

/// Returns the references at `path`, or a reference to the object itself if `path` is empty.
pub(crate) fn at(object: &Object, path: &str) -> Vec<Name> {
    let here = |name| Name::beside(object, name);
    let claim = |volume: &[u8]| match raw::member(volume, "persistentVolumeClaim") {
        Some(source) => text(raw::member(source, "claimName")),
        None => {
            raw::member(volume, "ephemeral")?;
            Some(format!("{}-{}", object.name(), text(raw::member(volume, "name"))?))
        }
    };
    let bytes = object.bytes();
    match path {
        "" => vec![here(object.name().to_owned())],
        REQUESTED_CLAIMS if !mentions(&bytes, "claimName") && !mentions(&bytes, "\"ephemeral\"") => {
            Vec::new()
        }
        REQUESTED_CLAIMS => {
            fields(object, &bytes, "spec.volumes[]").into_iter().filter_map(claim).map(here).collect()
        }
        _ => fields(object, &bytes, path).into_iter().filter_map(|field| named(object, field)).collect(),
    }
}

/// Returns the reference at a [plain](is_plain) path of `excerpt`, which has some of the object's fields.
pub(crate) fn in_excerpt(object: &Object, excerpt: &[u8], path: &str) -> Option<Name> {
    named(object, path.split('.').try_fold(excerpt, raw::member)?)
}

/// Reads a field of `object` as a name or an object reference.
fn named(object: &Object, field: &[u8]) -> Option<Name> {
    if !field.starts_with(b"{") {
        return text(Some(field)).map(|name| Name::beside(object, name));
    }
    let part = |key| text(raw::member(field, key));
    let namespace = part("namespace").unwrap_or_else(|| object.namespace().to_owned());
    Some(Name { namespace, name: part("name")?, uid: part("uid").unwrap_or_default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn names_come_from_strings_references_and_list_items() {
        let pod = json!({"metadata": {"name": "p", "namespace": "n"}, "spec": {
            "nodeName": "a", "none": [], "mixed": [1, null, "", "x,]", [], {"name": "y"}, {}],
            "ref": {"namespace": "m", "name": "r", "uid": "u"},
            "volumes": [{"name": "a", "emptyDir": {}}, {"name": "b", "ephemeral": {}},
                        {"name": "c", "persistentVolumeClaim": {"claimName": "data"}}]}});
        let pod = Object::from_value(&pod).unwrap();
        for (path, expected) in [
            ("", "n/p"),
            ("spec.nodeName", "n/a"),
            ("spec.nodeName[]", ""),
            ("spec.none[]", ""),
            ("spec.mixed[]", "n/x,] n/y"),
            ("spec.ref", "m/r"),
            ("spec.volumes.name", ""),
            ("spec.volumes[].persistentVolumeClaim.claimName", "n/data"),
            (REQUESTED_CLAIMS, "n/p-b n/data"),
        ] {
            let found: Vec<String> = at(&pod, path).into_iter().map(|name| name.indexed(true)).collect();
            assert_eq!(found.join(" "), expected, "{path}");
        }
        assert_eq!(at(&pod, "spec.ref")[0].uid, "u");
    }
}
