//! Checks resource, kind and field names against Kubernetes' built-in schemas to find misspellings.
//!
//! A CustomResourceDefinition can define more names, so groups other than Kubernetes' are not checked. Neither is
//! anything below a field that accepts any value.

use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::schema::{Kind, Resolved, SchemaSet, Shape, StructType, TypeId};
use orlop_controller_manager::declaration::split_step;
use orlop_plugin::did_you_mean;
use serde_json::Value;
use std::collections::BTreeSet;

/// The result of looking up a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Known {
    /// A built-in resource with this type.
    Type(TypeId),
    /// A resource that is not checked here.
    Foreign,
}

impl Known {
    /// Whether the resource is namespaced, if it is built in.
    pub fn is_namespaced(self) -> Option<bool> {
        let Self::Type(id) = self else { return None };
        kind_of(id).map(|kind| kind.namespaced)
    }
}

/// A name that the built-in schemas do not have. Each `hint` is a suggestion to append, or empty.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants and their fields")]
pub enum NameError {
    #[error("the core group has no name: write `v1`")]
    CoreGroup,
    #[error("there is no API group `{group}`; a group has no version, and the core group is \"\"{hint}")]
    Group { group: String, hint: String },
    #[error("`{resource}` is not a resource name, which is plural and in lower case")]
    ResourceName { resource: String },
    #[error("`{path}` cannot name a key that contains a dot: write `{map}`")]
    DottedKey { path: String, map: String },
    #[error("{resource} are not served as {api_version}; did you mean `{served}`?")]
    Version { resource: String, api_version: String, served: String },
    #[error("{} has no resource `{resource}`{hint}", describe_group(.group))]
    Resource { group: String, resource: String, hint: String },
    #[error("{} has no kind `{kind}`{hint}", describe_group(.group))]
    Kind { group: String, kind: String, hint: String },
    #[error("a {kind} has no field `{path}`{hint}")]
    Field { kind: String, path: String, hint: String },
    #[error("`{path}` is a list: write `{path}[]` to select its items")]
    MissingBrackets { path: String },
    #[error("`{path}` is a list, and this path cannot continue into a list")]
    IntoList { path: String },
    #[error("`{path}` has no fields")]
    Scalar { path: String },
    #[error("`{path}`: the field is not a list")]
    NotAList { path: String },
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

fn describe_group(group: &str) -> String {
    if group.is_empty() { "the core group".to_owned() } else { format!("the group {group}") }
}

/// Looks up a resource.
///
/// # Errors
/// Fails with a suggestion if a built-in group does not have it.
pub fn resource(api_version: &str, plural: &str) -> Result<Known, NameError> {
    let (group, version) = split_api_version(api_version);
    let of_group: Vec<_> = kinds().filter(|(_, kind)| *kind.gvk.group == *group).collect();
    if of_group.is_empty() {
        // `core/v1` is a common mistake for `v1`.
        return match group {
            "core" => Err(NameError::CoreGroup),
            _ => foreign(group, plural),
        };
    }
    let named: Vec<_> = of_group.iter().filter(|(_, kind)| *kind.plural == *plural).collect();
    if let Some((id, _)) = named.iter().find(|(_, kind)| *kind.gvk.version == *version) {
        return Ok(Known::Type(*id));
    }
    if let Some((_, kind)) = named.first() {
        return Err(NameError::Version {
            resource: plural.to_owned(),
            api_version: api_version.to_owned(),
            served: kind.gvk.api_version(),
        });
    }
    let hint = did_you_mean(plural, of_group.iter().map(|(_, kind)| &*kind.plural));
    Err(NameError::Resource { group: group.to_owned(), resource: plural.to_owned(), hint })
}

/// Accepts any group and resource that a CustomResourceDefinition could define, and wildcards.
fn foreign(group: &str, plural: &str) -> Result<Known, NameError> {
    let groups = || kinds().map(|(_, kind)| &*kind.gvk.group);
    let is_domain = group.contains('.') && !group.contains(['/', '*']);
    if group != "*" && !is_domain && !groups().any(|known| known == group) {
        return Err(NameError::Group { group: group.to_owned(), hint: did_you_mean(group, groups()) });
    }
    if plural != "*" && !plural.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-') {
        return Err(NameError::ResourceName { resource: plural.to_owned() });
    }
    Ok(Known::Foreign)
}

/// Returns the API names of a type.
pub fn kind_of(id: TypeId) -> Option<&'static Kind> {
    set().get(id)?.kind.as_deref()
}

/// Like [`resource`] when only the group is known, as in an RBAC rule. The name may include a subresource.
pub(crate) fn resource_of_group(group: &str, name: &str) -> Result<Known, NameError> {
    let plural = name.split('/').next().unwrap_or_default();
    if group == "*" || plural == "*" {
        return foreign(group, plural);
    }
    let mut of_group = kinds().filter(|(_, kind)| *kind.gvk.group == *group);
    let version = of_group.find(|(_, kind)| *kind.plural == *plural).map(|(_, kind)| kind.gvk.api_version());
    // If no version has the resource, any version can provide the suggestion.
    let any = || kinds().find(|(_, kind)| *kind.gvk.group == *group).map(|(_, kind)| kind.gvk.api_version());
    match version.or_else(any) {
        Some(api_version) => resource(&api_version, plural),
        None => foreign(group, plural),
    }
}

/// Checks a kind.
///
/// # Errors
/// Fails with a suggestion if a built-in group does not have it.
pub(crate) fn kind(group: &str, name: &str) -> Result<(), NameError> {
    let of_group: BTreeSet<&str> =
        kinds().filter(|(_, kind)| *kind.gvk.group == *group).map(|(_, kind)| &*kind.gvk.kind).collect();
    if of_group.is_empty() || of_group.contains(name) {
        return Ok(());
    }
    let near = did_you_mean(name, of_group.iter().copied());
    let elsewhere = kinds().find(|(_, kind)| *kind.gvk.kind == *name);
    let near = elsewhere.map_or(near, |(_, kind)| format!("; it is in {}", describe_group(&kind.gvk.group)));
    Err(NameError::Kind { group: group.to_owned(), kind: name.to_owned(), hint: near })
}

/// Whether a path may continue into lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lists {
    /// `[]` after a list's name goes through its items.
    Entered,
    /// As `Entered`, and `[key=value]` goes through the items that have this value.
    Filtered,
    /// A path ends at a list.
    Closed,
}

/// Checks a dotted path into the objects of a type.
///
/// # Errors
/// Names the unknown field, with a suggestion.
pub(crate) fn path(id: TypeId, path: &str, lists: Lists) -> Result<(), NameError> {
    let Some(root) = set().get(id) else { return Ok(()) };
    let mut at = Resolved::Struct(id, root);
    let mut walked = String::new();
    let mut steps = path.split('.').peekable();
    while let Some(step) = steps.next() {
        let (name, filter) = match (split_step(step), lists) {
            (split, Lists::Filtered) | (split @ (_, Some("")), Lists::Entered) => split,
            _ => (step, None),
        };
        let one = match at {
            Resolved::Struct(_, one) => one,
            Resolved::Shape(Shape::Map(item)) if steps.peek().is_some() && !has_fields(&item.shape) => {
                return Err(NameError::DottedKey { path: path.to_owned(), map: walked });
            }
            Resolved::Shape(Shape::Any | Shape::Map(_)) => return Ok(()),
            Resolved::Shape(Shape::List(_)) if lists != Lists::Closed => {
                return Err(NameError::MissingBrackets { path: walked });
            }
            Resolved::Shape(Shape::List(_)) => {
                return Err(NameError::IntoList { path: walked });
            }
            Resolved::Shape(_) => return Err(NameError::Scalar { path: walked }),
        };
        let Some(field) = one.field(name) else { return unknown(root, one, &walked, name) };
        if !walked.is_empty() {
            walked.push('.');
        }
        walked.push_str(step);
        at = set().resolve(&field.node.shape);
        if let Some(filter) = filter {
            let Resolved::Shape(Shape::List(item)) = at else {
                return Err(NameError::NotAList { path: walked });
            };
            at = set().resolve(&item.shape);
            match (filter.split_once('='), at) {
                (Some((key, _)), Resolved::Struct(_, one)) if one.field(key).is_none() => {
                    return unknown(root, one, &walked, key);
                }
                (None, _) | (_, Resolved::Struct(..) | Resolved::Shape(Shape::Any | Shape::Map(_))) => {}
                (Some(_), Resolved::Shape(_)) => return Err(NameError::Scalar { path: walked }),
            }
        }
    }
    Ok(())
}

fn has_fields(shape: &Shape) -> bool {
    matches!(
        set().resolve(shape),
        Resolved::Struct(..) | Resolved::Shape(Shape::Any | Shape::Map(_) | Shape::List(_))
    )
}

/// Checks that an object has only fields of its type.
///
/// # Errors
/// Names the first unknown field, with a suggestion.
pub fn fields(id: TypeId, object: &Value) -> Result<(), NameError> {
    let Some(root) = set().get(id) else { return Ok(()) };
    walk(root, Resolved::Struct(id, root), object, "")
}

fn walk(root: &StructType, at: Resolved<'_>, value: &Value, walked: &str) -> Result<(), NameError> {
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

/// Reports an unknown field, unless the type is open or has no fields and so accepts any.
fn unknown(root: &StructType, one: &StructType, walked: &str, name: &str) -> Result<(), NameError> {
    // The directives of a strategic merge patch begin with `$`.
    if one.open || one.fields.is_empty() || name.starts_with('$') {
        return Ok(());
    }
    let place = if walked.is_empty() { String::new() } else { format!("{walked}.") };
    let near = orlop_plugin::nearest(name, one.fields.iter().map(|field| &*field.name));
    let near = near.map_or_else(String::new, |near| format!("; did you mean `{place}{near}`?"));
    Err(NameError::Field { kind: root.short_name().to_owned(), path: format!("{place}{name}"), hint: near })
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
            assert!(error.to_string().contains(words), "{error}");
        }
        assert_eq!(resource("example.org/v1", "website"), Ok(Known::Foreign));
        assert_eq!(resource_of_group("", "pods/status"), Ok(Known::Type(of("v1", "pods"))));
        assert_eq!(resource_of_group("*", "pod"), Ok(Known::Foreign));
        assert!(resource_of_group("batch", "job").unwrap_err().to_string().contains("`jobs`"));
        assert_eq!(kind("apps", "ReplicaSet"), Ok(()));
        assert_eq!(kind("example.org", "Website"), Ok(()));
        assert!(kind("apps", "Replicaset").unwrap_err().to_string().contains("did you mean `ReplicaSet`?"));
        assert!(kind("", "ReplicaSet").unwrap_err().to_string().contains("it is in the group apps"));
    }

    #[test]
    fn paths_are_followed_as_far_as_names_are_fixed() {
        let pod = of("v1", "pods");
        for good in
            ["spec.nodeName", "metadata.labels", "metadata.annotations.gang-size", "spec.containers[].image"]
        {
            assert_eq!(path(pod, good, Lists::Entered), Ok(()), "{good}");
        }
        assert_eq!(path(pod, "status.conditions[type=Ready].status", Lists::Filtered), Ok(()));
        for (bad, lists, words) in [
            ("status.conditions[typ=Ready].status", Lists::Filtered, "].type`?"),
            ("status.conditions[type=Ready].status", Lists::Entered, "has no field"),
            ("metadata.finalizers[name=a]", Lists::Filtered, "has no fields"),
            (
                "spec.nodename",
                Lists::Entered,
                "a Pod has no field `spec.nodename`; did you mean `spec.nodeName`?",
            ),
            ("spec.containers.image", Lists::Entered, "write `spec.containers[]`"),
            (
                "spec.containers.image",
                Lists::Closed,
                "`spec.containers` is a list, and this path cannot continue",
            ),
            ("spec.containers[].imag", Lists::Entered, "did you mean `spec.containers[].image`?"),
            ("spec.nodeName.x", Lists::Closed, "`spec.nodeName` has no fields"),
            ("spec.nodeName[]", Lists::Entered, "is not a list"),
        ] {
            let error = path(pod, bad, lists).unwrap_err();
            assert!(error.to_string().contains(words), "{bad}: {error}");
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
            assert!(error.to_string().contains(words), "{error}");
        }
    }
}
