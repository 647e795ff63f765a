//! The CEL environment of admission expressions: their variables and result types.
//!
//! Webhook match conditions, validating policies and mutating policies share the same variables.

use orlop_cel::{Activation, Decl, Env, Program, Type, Value, Variable};

/// The optional variables of an environment.
#[derive(Clone, Debug, Default)]
pub struct Given {
    /// Whether `params` is available.
    pub params: bool,
    /// Whether `authorizer` is available.
    pub authorizer: bool,
    /// The type of `object` and `oldObject`. `None` when evaluating requests, which may be of any type.
    pub object: Option<Decl>,
    /// The type of `params`, if known.
    pub params_type: Option<Decl>,
}

fn text() -> Decl {
    Decl::plain(Type::String)
}

fn request() -> Decl {
    let kind = || {
        let fields = [("group", text()), ("version", text()), ("kind", text())];
        Decl::object("kubernetes.GroupVersionKind", fields)
    };
    let resource = || {
        let fields = [("group", text()), ("version", text()), ("resource", text())];
        Decl::object("kubernetes.GroupVersionResource", fields)
    };
    let user = [
        ("username", text()),
        ("uid", text()),
        ("groups", Decl::list(text())),
        ("extra", Decl::map(Decl::list(text()))),
    ];
    let fields = [
        ("kind", kind()),
        ("resource", resource()),
        ("subResource", text()),
        ("requestKind", kind()),
        ("requestResource", resource()),
        ("requestSubResource", text()),
        ("name", text()),
        ("namespace", text()),
        ("operation", text()),
        ("userInfo", Decl::object("kubernetes.UserInfo", user)),
        ("dryRun", Decl::plain(Type::Bool)),
        ("options", Decl::plain(Type::Dyn)),
    ];
    Decl::object("kubernetes.AdmissionRequest", fields)
}

fn namespace() -> Decl {
    let time = || Decl::plain(Type::Timestamp);
    let number = || Decl::plain(Type::Int);
    let metadata = [
        ("name", text()),
        ("generateName", text()),
        ("namespace", text()),
        ("labels", Decl::map(text())),
        ("annotations", Decl::map(text())),
        ("UID", text()),
        ("creationTimestamp", time()),
        ("deletionGracePeriodSeconds", number()),
        ("deletionTimestamp", time()),
        ("generation", number()),
        ("resourceVersion", text()),
        ("finalizers", Decl::list(text())),
    ];
    let condition = [
        ("status", text()),
        ("type", text()),
        ("lastTransitionTime", time()),
        ("message", text()),
        ("reason", text()),
    ];
    let conditions = Decl::list(Decl::object("kubernetes.NamespaceCondition", condition));
    let spec = [("finalizers", Decl::list(text()))];
    let status = [("conditions", conditions), ("phase", text())];
    let fields = [
        ("metadata", Decl::object("kubernetes.NamespaceMetadata", metadata)),
        ("spec", Decl::object("kubernetes.NamespaceSpec", spec)),
        ("status", Decl::object("kubernetes.NamespaceStatus", status)),
    ];
    Decl::object("kubernetes.Namespace", fields)
}

/// The variables of expressions, in the order of [`Subject`].
#[must_use]
pub fn env(given: &Given) -> Env {
    let any = || Decl::plain(Type::Dyn);
    let object = given.object.clone().unwrap_or_else(any);
    let variable = |name, decl| Variable { name, decl };
    let mut variables = vec![
        variable("object", object.clone()),
        variable("oldObject", object),
        variable("namespaceObject", namespace()),
        variable("request", request()),
    ];
    // An unnamed placeholder keeps the indexes of the later variables stable.
    let params = if given.params { "params" } else { "" };
    variables.push(variable(params, given.params_type.clone().unwrap_or_else(any)));
    if given.authorizer {
        variables.push(variable("authorizer", Decl::plain(Type::AUTHORIZER)));
        variables.push(variable("authorizer.requestResource", Decl::plain(Type::RESOURCE_CHECK)));
    }
    Env::new(variables)
}

/// The data of a request, shared by all expressions that evaluate it.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The new object; null for a delete.
    pub object: &'a serde_json::Value,
    /// The existing object; null for a create.
    pub old_object: &'a serde_json::Value,
    /// The Namespace object; null for cluster-scoped objects.
    pub namespace: &'a serde_json::Value,
    /// The request as an `AdmissionRequest`, without the objects.
    pub request: &'a serde_json::Value,
}

impl<'a> Subject<'a> {
    /// Binds the variables. `authorizer` and `authorizer.requestResource` come last.
    #[must_use]
    pub fn activation(
        &self,
        env: &'a Env,
        params: &'a serde_json::Value,
        authorizer: Option<(Value<'a>, Value<'a>)>,
    ) -> Activation<'a> {
        let json = [self.object, self.old_object, self.namespace, self.request, params];
        let declared = env.variables().iter().map(|variable| &variable.decl);
        let read = |(json, decl)| Value::of_json(json, Some(decl)).ok();
        let mut values: Vec<Option<Value<'a>>> = json.into_iter().zip(declared).map(read).collect();
        if let Some((authorizer, resource)) = authorizer {
            values.extend([Some(authorizer), Some(resource)]);
        }
        Activation::new(values)
    }
}

/// The reason an admission expression cannot be compiled. The messages are upstream's.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CompileError {
    /// The expression has syntax or type errors.
    #[error("compilation failed: {0}")]
    Invalid(orlop_cel::Issues),
    /// The expression's result has none of the expected types.
    #[error("must evaluate to {} but got {found}", one_of(expected))]
    ResultType { expected: Vec<Type>, found: Type },
}

fn one_of(types: &[Type]) -> String {
    let name = |of: &Type| if *of == Type::Null { "null_type".to_owned() } else { of.to_string() };
    let names: Vec<String> = types.iter().map(name).collect();
    match names.as_slice() {
        [one] => one.clone(),
        many => format!("one of [{}]", many.join(" ")),
    }
}

/// Compiles an expression whose result must have one of these types.
///
/// # Errors
/// [`CompileError`]
pub fn compile(env: &Env, source: &str, wanted: &[Type]) -> Result<Program, CompileError> {
    let program = env.compile(source).map_err(CompileError::Invalid)?;
    if wanted.contains(program.output()) {
        return Ok(program);
    }
    Err(CompileError::ResultType { expected: wanted.to_vec(), found: program.output().clone() })
}
