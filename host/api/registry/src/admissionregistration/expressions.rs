//! Expressions about a request: what they may name, and what they must give.
//!
//! Conditions of webhooks, policies that check and policies that change speak of the same variables.

use orlop_cel::{Activation, Decl, Env, Program, Type, Value, Variable};

/// Which variables there are beside those that always are.
#[derive(Clone, Debug, Default)]
pub struct Given {
    /// Whether there is `params`.
    pub params: bool,
    /// Whether there is `authorizer`.
    pub authorizer: bool,
    /// What is known of `object` and `oldObject`; nothing while requests are judged, since they may be of any type.
    pub object: Option<Decl>,
    /// What is known of `params`.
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
    // A place that no name leads to keeps those behind it where they are.
    let params = if given.params { "params" } else { "" };
    variables.push(variable(params, given.params_type.clone().unwrap_or_else(any)));
    if given.authorizer {
        variables.push(variable("authorizer", Decl::plain(Type::AUTHORIZER)));
        variables.push(variable("authorizer.requestResource", Decl::plain(Type::RESOURCE_CHECK)));
    }
    Env::new(variables)
}

/// What a request is about, for all of its expressions.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The object as it would be; null for deletions.
    pub object: &'a serde_json::Value,
    /// The object as it was; null for creations.
    pub old_object: &'a serde_json::Value,
    /// The namespace; null for objects that are in none.
    pub namespace: &'a serde_json::Value,
    /// The request as an `AdmissionRequest`, without the objects.
    pub request: &'a serde_json::Value,
}

impl<'a> Subject<'a> {
    /// The values of the variables. `authorizer` and what it says of the request's own resource come last.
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

/// An expression that must give a value of one of these types.
///
/// # Errors
/// Why it does not, in upstream's words.
pub fn compile(env: &Env, source: &str, wanted: &[Type]) -> Result<Program, String> {
    let program = env.compile(source).map_err(|issues| format!("compilation failed: {issues}"))?;
    if wanted.contains(program.output()) {
        return Ok(program);
    }
    let found = program.output();
    let names: Vec<String> = wanted.iter().map(ToString::to_string).collect();
    Err(match names.as_slice() {
        [one] => format!("must evaluate to {one} but got {found}"),
        many => format!("must evaluate to one of [{}] but got {found}", many.join(" ")),
    })
}
