//! The fields of a plan that only a handler with `primaries` has.

use super::Plan;
use crate::declaration::Declaration;
use crate::header::Header;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The maximum number of children in a plan.
const MAX_CHILDREN: usize = 10_000;
/// The maximum number of conditions in a plan.
const MAX_CONDITIONS: usize = 64;

/// A condition of the primary's status. The host adds `observedGeneration` and `lastTransitionTime`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Condition {
    /// Such as `Ready`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Whether the condition holds.
    pub status: ConditionStatus,
    /// In CamelCase.
    #[serde(default)]
    pub reason: String,
    /// For humans.
    #[serde(default)]
    pub message: String,
}

/// `metav1.ConditionStatus`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConditionStatus {
    /// It holds.
    True,
    /// It does not hold.
    False,
    /// The controller cannot tell.
    Unknown,
}

/// A plan does not fit its controller's manifest. Nothing of it is applied, and the author must fix the plugin.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The plugin has no primaries, to which this field would apply.
    #[error("a plan has `{0}`, which requires a handler with `primaries`")]
    Undeclared(&'static str),
    /// A list is too long.
    #[error("a plan can have at most {MAX_CHILDREN} children and {MAX_CONDITIONS} conditions")]
    TooLong,
    /// The child at this position has an undeclared kind.
    #[error(
        "`children[{position}]` has the `apiVersion` and `kind` \"{kind:.200}\", which are not in `owns`"
    )]
    NotOwned {
        /// The index in `children`.
        position: usize,
        /// The child's `apiVersion` and `kind`.
        kind: String,
    },
    /// The child at this position has no name.
    #[error("`children[{0}]` has no `metadata.name`")]
    Unnamed(usize),
    /// The child at this position has a field that the host cannot read.
    #[error("`children[{0}]` has a namespace, an annotation or `stringData` that is not a string")]
    NotAString(usize),
}

impl PlanError {
    pub(crate) fn not_owned(position: usize, child: &Value) -> Self {
        let child = Header::of(child);
        let kind = format!("{} {}", child.api_version.text(), child.kind.text());
        Self::NotOwned { position, kind }
    }
}

impl Plan {
    /// Returns the first field that needs a primary object.
    pub(crate) fn desired_field(&self) -> Option<&'static str> {
        let fields = [
            ("children", self.children.as_ref().is_some_and(|children| !children.is_empty())),
            ("status", !self.status.is_empty()),
            ("conditions", !self.conditions.is_empty()),
        ];
        fields.into_iter().find_map(|(field, is_set)| is_set.then_some(field))
    }

    /// Checks the plan against its declaration.
    ///
    /// # Errors
    /// See [`PlanError`].
    pub fn check(&self, declaration: &Declaration) -> Result<(), PlanError> {
        self.check_fields(declaration)?;
        for (position, child) in self.children.iter().flatten().enumerate() {
            declaration.owned(child).ok_or_else(|| PlanError::not_owned(position, child))?;
            check_metadata(position, child)?;
        }
        Ok(())
    }

    /// Checks everything but the individual children.
    pub(crate) fn check_fields(&self, declaration: &Declaration) -> Result<(), PlanError> {
        if let Some(field) = self.desired_field().filter(|_| declaration.primaries.is_empty()) {
            return Err(PlanError::Undeclared(field));
        }

        let children = self.children.as_deref().unwrap_or_default();
        if children.len() > MAX_CHILDREN || self.conditions.len() > MAX_CONDITIONS {
            return Err(PlanError::TooLong);
        }
        Ok(())
    }
}

/// Checks the fields of a child that the host reads.
pub(crate) fn check_metadata(position: usize, child: &Value) -> Result<(), PlanError> {
    let Header { api_version, metadata, string_data, .. } = Header::of(child);
    if metadata.name.text().is_empty() {
        return Err(PlanError::Unnamed(position));
    }

    let is_readable = !metadata.namespace.is_invalid()
        && metadata.annotations.has_only_strings()
        && (api_version.text() != "v1" || string_data.has_only_strings());
    if is_readable { Ok(()) } else { Err(PlanError::NotAString(position)) }
}
