//! The `authorizer` variable, through which expressions check permissions. The host makes the decisions.

use crate::value::Value;
use std::fmt;

/// Decides authorization checks for expressions.
pub trait Authorizer: Sync {
    /// Returns the decision for a check.
    fn authorize(&self, check: &Check) -> Decision;
}

/// The identity whose permissions are checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Subject {
    /// The user who made the request.
    #[default]
    Requester,
    /// `authorizer.serviceAccount(namespace, name)`
    ServiceAccount {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
    },
}

/// The attributes of an authorization check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Check {
    /// The identity to check.
    pub subject: Subject,
    /// The verb, such as `create`.
    pub verb: String,
    /// The path of a non-resource request; `None` for resource requests.
    pub path: Option<String>,
    /// API group.
    pub group: String,
    /// Plural name.
    pub resource: String,
    /// The subresource, or empty.
    pub subresource: String,
    /// Empty for all.
    pub namespace: String,
    /// Empty for all.
    pub name: String,
    /// The unparsed field selector.
    pub field_selector: String,
    /// The unparsed label selector.
    pub label_selector: String,
}

/// The result of an authorization check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether the action is allowed.
    pub allowed: bool,
    /// The reason for the decision.
    pub reason: String,
    /// The error that prevented a decision.
    pub error: Option<String>,
}

/// How much of a check has been specified, which determines the available functions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Authorizer,
    Path,
    Group,
    Resource,
    Decision(Decision),
}

/// The value of `authorizer`, or of a check being built from it.
#[derive(Clone)]
pub struct Checks<'a> {
    pub(crate) by: &'a dyn Authorizer,
    pub(crate) stage: Stage,
    pub(crate) check: Check,
}

impl fmt::Debug for Checks<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checks")
            .field("stage", &self.stage)
            .field("check", &self.check)
            .finish_non_exhaustive()
    }
}

impl Checks<'_> {
    pub(crate) const fn type_name(&self) -> &'static str {
        match self.stage {
            Stage::Authorizer => AUTHORIZER,
            Stage::Path => "kubernetes.authorization.PathCheck",
            Stage::Group => "kubernetes.authorization.GroupCheck",
            Stage::Resource => RESOURCE_CHECK,
            Stage::Decision(_) => "kubernetes.authorization.Decision",
        }
    }
}

pub(crate) const AUTHORIZER: &str = "kubernetes.authorization.Authorizer";
pub(crate) const RESOURCE_CHECK: &str = "kubernetes.authorization.ResourceCheck";

impl<'a> Value<'a> {
    /// The value of a variable of type [`crate::Type::AUTHORIZER`].
    pub fn authorizer(by: &'a dyn Authorizer) -> Self {
        let checks = Checks { by, stage: Stage::Authorizer, check: Check::default() };
        Self::opaque(crate::value::Opaque::Checks(checks))
    }

    /// The value of a variable of type [`crate::Type::RESOURCE_CHECK`]: a check that lacks only its verb.
    pub fn resource_check(by: &'a dyn Authorizer, check: Check) -> Self {
        Self::opaque(crate::value::Opaque::Checks(Checks { by, stage: Stage::Resource, check }))
    }
}

impl crate::Type {
    /// The type of the variable `authorizer`.
    pub const AUTHORIZER: Self = Self::Opaque(AUTHORIZER);
    /// The type of the variable `authorizer.requestResource`.
    pub const RESOURCE_CHECK: Self = Self::Opaque(RESOURCE_CHECK);
}
