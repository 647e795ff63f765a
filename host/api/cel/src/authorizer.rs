//! The `authorizer` of expressions: who may do what. The host answers.

use crate::value::Value;
use std::fmt;

/// Says whether somebody may do something.
pub trait Authorizer: Sync {
    /// Decides.
    fn authorize(&self, check: &Check) -> Decision;
}

/// Who is meant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Subject {
    /// Whoever made the request.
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

/// What is asked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Check {
    /// Who would do it.
    pub subject: Subject,
    /// What he would do.
    pub verb: String,
    /// With something that is no resource; `None` for resources.
    pub path: Option<String>,
    /// API group.
    pub group: String,
    /// Plural name.
    pub resource: String,
    /// Its part, if any.
    pub subresource: String,
    /// Empty for all.
    pub namespace: String,
    /// Empty for all.
    pub name: String,
    /// As it was written.
    pub field_selector: String,
    /// As it was written.
    pub label_selector: String,
}

/// The answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether he may.
    pub allowed: bool,
    /// Why.
    pub reason: String,
    /// What kept the host from deciding.
    pub error: Option<String>,
}

/// How far a check is described, which says what functions there are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    Authorizer,
    Path,
    Group,
    Resource,
    Decision(Decision),
}

/// `authorizer` and what follows from it.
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

    /// The value of one of type [`crate::Type::RESOURCE_CHECK`]: all of the check is said but its verb.
    pub fn resource_check(by: &'a dyn Authorizer, check: Check) -> Self {
        Self::opaque(crate::value::Opaque::Checks(Checks { by, stage: Stage::Resource, check }))
    }
}

impl crate::Type {
    /// Of the variable `authorizer`.
    pub const AUTHORIZER: Self = Self::Opaque(AUTHORIZER);
    /// Of the variable `authorizer.requestResource`.
    pub const RESOURCE_CHECK: Self = Self::Opaque(RESOURCE_CHECK);
}
