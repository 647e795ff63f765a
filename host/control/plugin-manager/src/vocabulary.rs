//! What Kubernetes calls its resources and their fields, to find names that are misspelt.
//!
//! What is unknown here may still be there: a CustomResourceDefinition brings names of its own. So groups that are not
//! Kubernetes' are not judged, nor is what lies below a field that takes anything.

use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::schema::{Kind, Resolved, SchemaSet, Shape, StructType, TypeId};
use orlop_plugin::did_you_mean;
use serde_json::Value;
use std::collections::BTreeSet;

/// What a name stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Known {
    /// Objects of this type.
    Type(TypeId),
    /// Something that is not judged here.
    Foreign,
}

fn set() -> &'static SchemaSet {
    orlop_registry::schemas()
}

fn kinds() -> impl Iterator<Item = (TypeId, &'static Kind)> {
    set()
        .iter()
        .filter_map(|(id, one)| Some((id, one.kind.as_deref()?)))
        .filter(|(_, kind)| !kind.plural.is_empty())
}

fn in_words(group: &str) -> String {
    if group.is_empty() { "the core group".to_owned() } else { format!("the group {group}") }
}

/// The objects of a resource.
///
/// # Errors
/// Says that there is none of this name, and what is nearest.
pub fn resource(api_version: &str, plural: &str) -> Result<Known, String> {
    let (group, version) = split_api_version(api_version);
    let of_group: Vec<_> = kinds().filter(|(_, kind)| *kind.gvk.group == *group).collect();
    if of_group.is_empty() {
        // `v1/pod` has no slash too many, but `core/v1` has.
        return match group {
            "core" => Err("the core group has no name: write `v1`".to_owned()),
            _ => Ok(Known::Foreign),
        };
    }
    let named: Vec<_> = of_group.iter().filter(|(_, kind)| *kind.plural == *plural).collect();
    if let Some((id, _)) = named.iter().find(|(_, kind)| *kind.gvk.version == *version) {
        return Ok(Known::Type(*id));
    }
    if let Some((_, kind)) = named.first() {
        return Err(format!(
            "{plural} are not served as {api_version}; did you mean `{}`?",
            kind.gvk.api_version()
        ));
    }
    Err(format!(
        "{} has no resource `{plural}`{}",
        in_words(group),
        did_you_mean(plural, of_group.iter().map(|(_, kind)| &*kind.plural))
    ))
}

/// How clients name the objects of a type.
pub fn kind_of(id: TypeId) -> Option<&'static Kind> {
    set().get(id)?.kind.as_deref()
}

/// The same for a resource of which only the group is known, as in a rule of RBAC. A subresource may follow.
pub(crate) fn resource_of_group(group: &str, name: &str) -> Result<Known, String> {
    let plural = name.split('/').next().unwrap_or_default();
    if group == "*" || plural == "*" {
        return Ok(Known::Foreign);
    }
    let mut of_group = kinds().filter(|(_, kind)| *kind.gvk.group == *group);
    let version = of_group.find(|(_, kind)| *kind.plural == *plural).map(|(_, kind)| kind.gvk.api_version());
    // Where no version has it, any says what is nearest.
    let any = || kinds().find(|(_, kind)| *kind.gvk.group == *group).map(|(_, kind)| kind.gvk.api_version());
    match version.or_else(any) {
        Some(api_version) => resource(&api_version, plural),
        None => Ok(Known::Foreign),
    }
}

/// Checks a kind of object.
///
/// # Errors
/// Says that the group has none of this name, and what is nearest.
pub(crate) fn kind(group: &str, name: &str) -> Result<(), String> {
    let of_group: BTreeSet<&str> =
        kinds().filter(|(_, kind)| *kind.gvk.group == *group).map(|(_, kind)| &*kind.gvk.kind).collect();
    if of_group.is_empty() || of_group.contains(name) {
        return Ok(());
    }
    let near = did_you_mean(name, of_group.iter().copied());
    let elsewhere = kinds().find(|(_, kind)| *kind.gvk.kind == *name);
    let near = elsewhere.map_or(near, |(_, kind)| format!("; it is in {}", in_words(&kind.gvk.group)));
    Err(format!("{} has no kind `{name}`{near}", in_words(group)))
}

/// What a path leads through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lists {
    /// `[]` after a list's name goes through its items.
    Entered,
    /// A path ends at a list.
    Closed,
}

/// Checks a dotted path into the objects of a type.
///
/// # Errors
/// Says which field is not there, and what is nearest.
pub(crate) fn path(id: TypeId, path: &str, lists: Lists) -> Result<(), String> {
    let Some(root) = set().get(id) else { return Ok(()) };
    let mut at = Resolved::Struct(id, root);
    let mut walked = String::new();
    for step in path.split('.') {
        let (name, enters) = match step.strip_suffix("[]") {
            Some(name) if lists == Lists::Entered => (name, true),
            _ => (step, false),
        };
        let one = match at {
            Resolved::Struct(_, one) => one,
            Resolved::Shape(Shape::Any | Shape::Map(_)) => return Ok(()),
            Resolved::Shape(Shape::List(_)) if lists == Lists::Entered => {
                return Err(format!("`{walked}` is a list: write `{walked}[]` to go through its items"));
            }
            Resolved::Shape(Shape::List(_)) => {
                return Err(format!("`{walked}` is a list, and a path ends there"));
            }
            Resolved::Shape(_) => return Err(format!("`{walked}` has no fields")),
        };
        let Some(field) = one.field(name) else { return unknown(root, one, &walked, name) };
        if !walked.is_empty() {
            walked.push('.');
        }
        walked.push_str(step);
        at = set().resolve(&field.node.shape);
        if enters {
            let Resolved::Shape(Shape::List(item)) = at else {
                return Err(format!("`{walked}`: it is no list"));
            };
            at = set().resolve(&item.shape);
        }
    }
    Ok(())
}

/// Finds the first field of an object that objects of its type do not have.
///
/// # Errors
/// Says which field is not there, and what is nearest.
pub fn fields(id: TypeId, object: &Value) -> Result<(), String> {
    let Some(root) = set().get(id) else { return Ok(()) };
    walk(root, Resolved::Struct(id, root), object, "")
}

fn walk(root: &StructType, at: Resolved<'_>, value: &Value, walked: &str) -> Result<(), String> {
    let join = |name: &str| if walked.is_empty() { name.to_owned() } else { format!("{walked}.{name}") };
    match (at, value) {
        (Resolved::Struct(_, one), Value::Object(members)) => members.iter().try_for_each(|(name, value)| {
            let Some(field) = one.field(name) else { return unknown(root, one, walked, name) };
            walk(root, set().resolve(&field.node.shape), value, &join(name))
        }),
        (Resolved::Shape(Shape::List(item)), Value::Array(items)) => {
            items.iter().enumerate().try_for_each(|(i, value)| {
                walk(root, set().resolve(&item.shape), value, &format!("{walked}[{i}]"))
            })
        }
        (Resolved::Shape(Shape::Map(item)), Value::Object(members)) => members
            .iter()
            .try_for_each(|(name, value)| walk(root, set().resolve(&item.shape), value, &join(name))),
        _ => Ok(()),
    }
}

/// A type without fields takes any, as an open one does.
fn unknown(root: &StructType, one: &StructType, walked: &str, name: &str) -> Result<(), String> {
    if one.open || one.fields.is_empty() {
        return Ok(());
    }
    let place = if walked.is_empty() { String::new() } else { format!("{walked}.") };
    let near = orlop_plugin::nearest(name, one.fields.iter().map(|field| &*field.name));
    let near = near.map_or_else(String::new, |near| format!("; did you mean `{place}{near}`?"));
    Err(format!("a {} has no field `{place}{name}`{near}", root.short_name()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn of(api_version: &str, plural: &str) -> TypeId {
        match resource(api_version, plural) {
            Ok(Known::Type(id)) => id,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn resources_and_kinds_are_known_by_their_group() {
        for (api_version, plural, words) in [
            ("v1", "pod", "the core group has no resource `pod`; did you mean `pods`?"),
            (
                "apps/v1",
                "replicaset",
                "the group apps has no resource `replicaset`; did you mean `replicasets`?",
            ),
            ("apps/v1beta1", "deployments", "did you mean `apps/v1`?"),
            ("core/v1", "pods", "write `v1`"),
        ] {
            let error = resource(api_version, plural).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
        assert_eq!(resource("example.org/v1", "website"), Ok(Known::Foreign));
        assert_eq!(resource_of_group("", "pods/status"), Ok(Known::Type(of("v1", "pods"))));
        assert_eq!(resource_of_group("*", "pod"), Ok(Known::Foreign));
        assert!(resource_of_group("batch", "job").unwrap_err().contains("`jobs`"));
        assert_eq!(kind("apps", "ReplicaSet"), Ok(()));
        assert_eq!(kind("example.org", "Website"), Ok(()));
        assert!(kind("apps", "Replicaset").unwrap_err().contains("did you mean `ReplicaSet`?"));
        assert!(kind("", "ReplicaSet").unwrap_err().contains("it is in the group apps"));
    }

    #[test]
    fn paths_are_followed_as_far_as_names_are_fixed() {
        let pod = of("v1", "pods");
        for good in
            ["spec.nodeName", "metadata.labels", "metadata.annotations.gang-size", "spec.containers[].image"]
        {
            assert_eq!(path(pod, good, Lists::Entered), Ok(()), "{good}");
        }
        for (bad, lists, words) in [
            (
                "spec.nodename",
                Lists::Entered,
                "a Pod has no field `spec.nodename`; did you mean `spec.nodeName`?",
            ),
            ("spec.containers.image", Lists::Entered, "write `spec.containers[]`"),
            ("spec.containers.image", Lists::Closed, "`spec.containers` is a list, and a path ends there"),
            ("spec.containers[].imag", Lists::Entered, "did you mean `spec.containers[].image`?"),
            ("spec.nodeName.x", Lists::Closed, "`spec.nodeName` has no fields"),
            ("spec.nodeName[]", Lists::Entered, "it is no list"),
        ] {
            let error = path(pod, bad, lists).unwrap_err();
            assert!(error.contains(words), "{bad}: {error}");
        }
    }

    #[test]
    fn fields_of_objects_are_known() {
        let node = of("v1", "nodes");
        let good = json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": "a", "labels": { "x": "y" } },
            "status": { "allocatable": { "example.org/gpu": "1" }, "images": [{ "names": ["a"] }] } });
        assert_eq!(fields(node, &good), Ok(()));
        for (bad, words) in [
            (
                json!({ "spec": { "taint": [] } }),
                "a Node has no field `spec.taint`; did you mean `spec.taints`?",
            ),
            (json!({ "status": { "images": [{ "name": "a" }] } }), "`status.images[0].name`"),
            (json!({ "metadata": { "lables": {} } }), "did you mean `metadata.labels`?"),
        ] {
            let error = fields(node, &bad).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }
}
