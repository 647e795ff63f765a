//! The kinds that a controller reconciles, and the kinds of their children.

use super::{Declaration, DeclarationError};
use crate::foreign_fields::EXCLUSIVE_BY_DEFAULT;
use orlop_apimachinery::{Gvr, Selector};
use serde::Deserialize;

/// A kind whose objects are keys.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Primary {
    /// `v1` or `apps/v1`.
    pub api_version: String,
    /// Plural name.
    pub resource: String,
    /// Such as `Deployment`.
    pub kind: String,
    /// A selector in the syntax of `kubectl -l`. Empty selects all objects.
    #[serde(default)]
    pub label_selector: String,
    /// The finalizer that the host adds to the selected objects, unless empty.
    #[serde(default)]
    pub finalizer: String,
}

/// A kind that a handler can return as a child.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Owned {
    /// `v1` or `apps/v1`.
    pub api_version: String,
    /// Plural name.
    pub resource: String,
    /// Such as `Deployment`.
    pub kind: String,
    /// Whether the host takes over an object without an owner that has the name of a child.
    #[serde(default)]
    pub adopt: bool,
    /// Whether the host removes the fields that other clients add to a child. The default depends on the kind.
    #[serde(default)]
    pub exclusive: Option<bool>,
}

impl Primary {
    /// As a [`Gvr`].
    #[must_use]
    pub fn gvr(&self) -> Gvr {
        Gvr::from_api_version(&self.api_version, &self.resource)
    }
}

impl Owned {
    pub(crate) fn is_exclusive(&self) -> bool {
        self.exclusive.unwrap_or_else(|| EXCLUSIVE_BY_DEFAULT.contains(&&self.gvr()))
    }

    /// As a [`Gvr`].
    #[must_use]
    pub fn gvr(&self) -> Gvr {
        Gvr::from_api_version(&self.api_version, &self.resource)
    }
}

fn invalid(path: impl Into<String>, message: impl Into<String>) -> Result<(), DeclarationError> {
    Err(DeclarationError::Field { path: path.into(), message: message.into() })
}

/// Checks `primaries` and `owns`.
pub(super) fn check(declaration: &Declaration) -> Result<(), DeclarationError> {
    let Declaration { primaries, owns, .. } = declaration;
    if primaries.is_empty() {
        return if owns.is_empty() { Ok(()) } else { invalid("owns", "requires `primaries`") };
    }

    check_no_inputs(
        declaration,
        "cannot be used with `primaries`; declare other resources in `queries.reads`",
    )?;
    check_kinds("primaries", primaries.iter().map(|it| (it.gvr(), &it.kind)))?;
    check_kinds("owns", owns.iter().map(|it| (it.gvr(), &it.kind)))?;
    for (i, primary) in primaries.iter().enumerate() {
        if let Err(error) = Selector::parse(&primary.label_selector) {
            return invalid(format!("primaries[{i}].labelSelector"), error.to_string());
        }
        if !primary.finalizer.is_empty() && !is_custom_finalizer(&primary.finalizer) {
            return invalid(
                format!("primaries[{i}].finalizer"),
                "must be a name in your own domain, such as `example.org/cleanup`",
            );
        }
    }
    Ok(())
}

pub(super) fn check_no_inputs(declaration: &Declaration, message: &str) -> Result<(), DeclarationError> {
    let replaced = [
        ("primary", declaration.primary.is_some()),
        ("watches", !declaration.watches.is_empty()),
        ("inputs", !declaration.inputs.is_empty()),
        ("live", declaration.live),
    ];
    replaced.into_iter().find(|(_, is_set)| *is_set).map_or(Ok(()), |(field, _)| invalid(field, message))
}

fn check_kinds<'d>(
    field: &str,
    kinds: impl Iterator<Item = (Gvr, &'d String)>,
) -> Result<(), DeclarationError> {
    let mut seen = std::collections::HashSet::new();
    for (i, (gvr, kind)) in kinds.enumerate() {
        if gvr.version.is_empty() || gvr.resource.is_empty() || kind.is_empty() {
            return invalid(format!("{field}[{i}]"), "needs `apiVersion`, `resource` and `kind`");
        }
        if !seen.insert(gvr.group_resource()) {
            return invalid(format!("{field}[{i}].resource"), "is listed twice");
        }
    }
    Ok(())
}

/// The host removes a controller's finalizer, so it must not be one that Kubernetes relies on.
fn is_custom_finalizer(finalizer: &str) -> bool {
    let Some((domain, name)) = finalizer.split_once('/') else { return false };
    let is_reserved = [".kubernetes.io", ".k8s.io"].iter().any(|it| format!(".{domain}").ends_with(it));
    !domain.is_empty() && !name.is_empty() && !is_reserved
}
