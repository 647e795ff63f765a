//! The ways in which the input of a golden test can be invalid.
//!
//! `at` is always a path in the input, such as `requests[0].object`. `suggestion` is empty or a "did you mean" clause.

use crate::resources::InvalidObject;
use crate::test_cluster::ClusterError;
use orlop_apimachinery::ObjectError;
use orlop_apimachinery::schema::DecodeError;
use orlop_controller_manager::DeclarationError;
use orlop_controller_manager::simulation::SimulationError;
use orlop_plugin::Kind;
use orlop_plugin_set::vocabulary::NameError;

pub(super) const OBJECTS_BY_RESOURCE: &str = "a map from apiVersion/resource, such as `v1/pods`, to lists";

/// Why the input of a golden test is invalid. The author must fix it.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    /// The file is not valid JSON.
    #[error("invalid JSON")]
    Json(#[source] serde_json::Error),
    /// The file is not valid YAML.
    #[error("invalid YAML")]
    Yaml(#[source] orlop_yaml::Error),
    /// A required field is absent or empty.
    #[error("{at} is missing")]
    Missing {
        /// The field's path.
        at: String,
    },
    /// A value has the wrong type or format.
    #[error("{at} must be {expected}")]
    Mismatch {
        /// The value's path.
        at: String,
        /// A description of a valid value.
        expected: String,
    },
    /// An object of the test format has an unknown field.
    #[error("{at} has the unknown field `{field}`; valid fields are {}{suggestion}", .known.join(", "))]
    UnknownField {
        /// The object's path.
        at: String,
        /// The unknown field.
        field: String,
        /// The valid fields.
        known: &'static [&'static str],
        /// The closest valid field, if any.
        suggestion: String,
    },
    /// An admission request has an unknown operation.
    #[error("invalid operation `{operation}`; expected CREATE, UPDATE, DELETE or CONNECT")]
    UnknownOperation {
        /// The operation in the input.
        operation: String,
    },
    /// The input provides an input or context object that the manifest does not declare.
    #[error("{at} has `{name}`, but the manifest declares {declared}{suggestion}")]
    Undeclared {
        /// The path of the map that has the name.
        at: String,
        /// The undeclared name.
        name: String,
        /// The declared names, or `none`.
        declared: String,
        /// The closest declared name, if any.
        suggestion: String,
    },
    /// The input has objects of a resource that the plugin would never see.
    #[error("{at}: the manifest does not watch {resource}{suggestion}")]
    NotWatched {
        /// The path of the objects.
        at: String,
        /// Their type, as `apiVersion/resource`.
        resource: String,
        /// The closest watched resource, if any.
        suggestion: String,
    },
    /// A change adds an object that exists.
    #[error("{at}: {object} already exists; use `update` to change it")]
    AlreadyExists {
        /// The change's path.
        at: String,
        /// The object's resource and name.
        object: String,
    },
    /// A change updates or deletes an object that does not exist.
    #[error("{at}: {object} does not exist; list it in `objects`, or `add` it in an earlier change")]
    NotFound {
        /// The change's path.
        at: String,
        /// The object's resource and name.
        object: String,
    },
    /// A change has no verb, or several.
    #[error("{at} must have one of add, update and delete, with the object as its value")]
    AmbiguousChange {
        /// The change's path.
        at: String,
    },
    /// The input has a field that the plugin would never see.
    #[error("{at} has no effect, because the manifest has no `{needs}`")]
    Unused {
        /// The field's path.
        at: String,
        /// The manifest's field that it depends on.
        needs: &'static str,
    },
    /// An object has a kind that the plugin would not receive there.
    #[error("{at}: the kind {kind} is not in the manifest's `{list}`")]
    UndeclaredKind {
        /// The object's path.
        at: String,
        /// Its `apiVersion` and `kind`.
        kind: String,
        /// The manifest's list of the valid kinds.
        list: &'static str,
    },
    /// A custom resource does not fit its CRD.
    #[error("{at}")]
    Custom {
        /// The object's path.
        at: String,
        /// The API server's error.
        #[source]
        source: InvalidObject,
    },
    /// The plugin made a query that the test does not answer.
    #[error("the plugin requested {query}; add the response to `{field}`")]
    Unanswered {
        /// A description of the query.
        query: String,
        /// `https` or `images`.
        field: &'static str,
    },
    /// The API server would not accept an object, or would drop one of its fields.
    #[error("{at}")]
    Schema {
        /// The object's path.
        at: String,
        /// The host's error.
        #[source]
        source: Box<NameError>,
    },
    /// A field of an object has the wrong type or format.
    #[error("{at}")]
    Decode {
        /// The object's path.
        at: String,
        /// The API server's error.
        #[source]
        source: DecodeError,
    },
    /// A field of an object has a value that the scheduler cannot read.
    #[error("{at}")]
    Value {
        /// The object's path.
        at: String,
        /// The parser's error.
        #[source]
        source: serde_json::Error,
    },
    /// An object has invalid metadata.
    #[error("{at}")]
    Object {
        /// The object's path.
        at: String,
        /// The cause.
        #[source]
        source: ObjectError,
    },
    /// A request is invalid.
    #[error("requests[{index}]")]
    Request {
        /// The request's position.
        index: usize,
        /// The cause.
        #[source]
        source: Box<InputError>,
    },
    /// The host keeps a job from the planner, so it would test nothing.
    #[error("{at}: the planner would not receive this job: {message}")]
    Withheld {
        /// The job's path.
        at: String,
        /// The message in the job's status.
        message: String,
    },
    /// The scheduler that evaluates a planner's steps does not start.
    #[error("cannot start the built-in scheduler plugins")]
    Scheduler(#[source] Box<orlop_simulator::Error>),
    /// The manifest lacks the section for the plugin's kind.
    #[error("the manifest has no {0} section")]
    MissingSection(Kind),
    /// The controller section of the manifest is invalid.
    #[error(transparent)]
    Declaration(#[from] DeclarationError),
    /// The cluster of the test cannot be set up.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// The controller manager cannot run the controller.
    #[error(transparent)]
    Manager(#[from] SimulationError),
}

impl InputError {
    pub(crate) fn missing(at: impl Into<String>) -> Self {
        Self::Missing { at: at.into() }
    }

    pub(crate) fn mismatch(at: impl Into<String>, expected: impl Into<String>) -> Self {
        Self::Mismatch { at: at.into(), expected: expected.into() }
    }

    pub(crate) fn invalid_resource(at: impl Into<String>) -> Self {
        Self::mismatch(at, "apiVersion/resource, such as `v1/pods`")
    }

    pub(crate) fn invalid_objects() -> Self {
        Self::mismatch("objects", OBJECTS_BY_RESOURCE)
    }

    pub(crate) fn schema(at: impl Into<String>, source: NameError) -> Self {
        Self::Schema { at: at.into(), source: Box::new(source) }
    }
}
