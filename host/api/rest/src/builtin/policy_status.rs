//! The `validatingadmissionpolicy-status` controller: type-checks a policy's expressions against the types that it
//! matches and reports the warnings in its status.
//!
//! Source: `pkg/controller/validatingadmissionpolicystatus`, `validating/typechecking.go`.

use crate::controller::ControllerContext;
use orlop_admission::change::{DesiredObject, Part};
use orlop_admission::context::RequestCx;
use orlop_admission::managed::WriteKind;
use orlop_admission::metadata;
use orlop_admission::policies::GROUP;
use orlop_admission::query::WriteQuery;
use orlop_admission::target::Target;
use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::json::path::{items, text};
use orlop_apimachinery::schema::{Node, SchemaSet, Shape};
use orlop_apimachinery::{Gvk, Selector, Status, UserInfo};
use orlop_cacher::cache::{Filter, Scope};
use orlop_cacher::selectors::FieldFilter;
use orlop_cel::{Decl, Env, ObjectType, Type, escape};
use orlop_registry::admissionregistration::expressions::{Given, env};
use orlop_registry::{Row, at, find, schemas};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of types that one policy is checked against.
const MAX_TYPES: usize = 10;
/// The maximum nesting depth to follow, because some types are recursive.
const MAX_LEVELS: usize = 12;

/// Reconciles policies until the server is cancelled.
pub async fn run(ctx: ControllerContext) {
    let Some(row) = find(GROUP, "v1", "validatingadmissionpolicies") else { return };
    let Ok(cacher) = ctx.cache.require(row) else { return };
    let user = Arc::new(UserInfo::master("system:apiserver"));
    loop {
        let everything =
            Filter { scope: Scope::All, labels: Selector::everything(), fields: FieldFilter::default() };
        let (_, mut subscription) = cacher.watch_now(everything);
        loop {
            let mut is_done = true;
            for entry in cacher.all() {
                let cx = RequestCx::new(user.clone(), "validatingadmissionpolicy-status");
                if let Err(error) = reconcile(&ctx, &cx, row, &entry.object().to_value()).await {
                    is_done = false;
                    tracing::debug!(
                        name = entry.object().name(),
                        error = error.message,
                        "failed to update the status of an admission policy"
                    );
                }
            }
            tokio::select! {
                () = ctx.cancel.cancelled() => return,
                change = subscription.changes.recv() => if change.is_none() { break },
                () = tokio::time::sleep(Duration::from_secs(1)), if !is_done => {}
            }
            while subscription.changes.try_recv().is_ok() {}
        }
    }
}

async fn reconcile(ctx: &ControllerContext, cx: &RequestCx, row: &Row, policy: &Value) -> Result<(), Status> {
    let generation = at(policy, &["metadata", "generation"]).cloned().unwrap_or_default();
    if at(policy, &["status", "observedGeneration"]) == Some(&generation) {
        return Ok(());
    }
    let warnings = warnings(ctx, policy.get("spec").unwrap_or(&Value::Null));
    let mut status = json!({"observedGeneration": generation, "typeChecking": {}});
    if !warnings.is_empty() {
        status["typeChecking"]["expressionWarnings"] = warnings.into();
    }
    let name = metadata::text(policy, "name");
    let target = Target { row, namespace: "", name, subresource: row.subresource("status") };
    let transform = |old: Option<&Value>| {
        let mut object = old.ok_or_else(|| target.not_found())?.clone();
        metadata::of(&mut object)?.remove("resourceVersion");
        // Skip the update if the policy has changed in the meantime.
        if at(&object, &["metadata", "generation"]) == Some(&generation) {
            object["status"] = status.clone();
        }
        Ok(DesiredObject { object, kind: WriteKind::Update })
    };
    match ctx.writer.update(cx, &target, Part::Status, false, &WriteQuery::default(), &transform).await {
        Err(status) if status.code != 404 => Err(status),
        _ => Ok(()),
    }
}

/// Returns the type-checking warnings of the expressions for each matched type.
fn warnings(ctx: &ControllerContext, spec: &Value) -> Vec<Value> {
    let params = spec.get("paramKind").filter(|kind| !kind.is_null());
    let params_type = params.and_then(|kind| {
        let (group, version) = split_api_version(text(kind, &["apiVersion"]));
        let (group, version) = (group.to_owned().into(), version.to_owned().into());
        declared(ctx, &Gvk { group, version, kind: text(kind, &["kind"]).to_owned().into() })
    });
    let mut checked = Vec::new();
    for row in types(ctx, spec) {
        let Some(object) = declared(ctx, &row.gvk()) else { continue };
        let (object, params_type) = (Some(object), params_type.clone());
        let given = Given { params: params.is_some(), authorizer: true, object, params_type };
        checked.push((row.gvk(), composed(env(&given).composing(), spec)));
    }
    let mut out = Vec::new();
    for (index, rule) in items(spec, &["validations"]).enumerate() {
        for key in ["expression", "messageExpression"] {
            let source = text(rule, &[key]);
            if source.is_empty() {
                continue;
            }
            let told = checked.iter().filter_map(|(gvk, env)| {
                let issues = env.compile(source).err()?;
                Some(format!("{}/{}, Kind={}: {issues}\n", gvk.group, gvk.version, gvk.kind))
            });
            let told: Vec<String> = told.collect();
            if !told.is_empty() {
                let place = format!("spec.validations[{index}].{key}");
                out.push(json!({"fieldRef": place, "warning": told.join("\n")}));
            }
        }
    }
    out
}

fn composed(mut env: Env, spec: &Value) -> Env {
    for variable in items(spec, &["variables"]) {
        let program = env.compile(text(variable, &["expression"]));
        env.compose(text(variable, &["name"]), program.map_or(Type::Dyn, |program| program.output().clone()));
    }
    env
}

/// Returns the types that a policy names. Wildcards are ignored.
fn types(ctx: &ControllerContext, spec: &Value) -> Vec<Row> {
    let mut found = BTreeMap::new();
    for rule in items(spec, &["matchConstraints", "resourceRules"]) {
        let names = |key: &str| -> Vec<&str> { items(rule, &[key]).filter_map(Value::as_str).collect() };
        let (groups, versions) = (names("apiGroups"), names("apiVersions"));
        if groups.iter().chain(&versions).any(|name| name.contains('*')) {
            continue;
        }
        for group in &groups {
            for version in &versions {
                for resource in names("resources").into_iter().filter(|name| !name.contains(['*', '/'])) {
                    if let Some(row) = ctx.cache.resources.find(group, version, resource) {
                        found.insert(row.gvk().to_string(), row);
                    }
                }
            }
        }
    }
    found.into_values().take(MAX_TYPES).collect()
}

/// Returns the CEL type of a kind.
fn declared(ctx: &ControllerContext, gvk: &Gvk) -> Option<Decl> {
    if let Some(id) = schemas().by_kind(gvk) {
        return Some(decl(schemas(), &Shape::Struct(id), &gvk.kind, 0));
    }
    let row = ctx.cache.resources.served().into_iter().find(|row| row.gvk() == *gvk)?;
    Decl::of_schema(&row.custom.as_ref()?.schema, &gvk.kind, true)
}

fn decl(set: &SchemaSet, shape: &Shape, name: &str, level: usize) -> Decl {
    let inner = |node: &Node, name: &str| decl(set, &node.shape, name, level + 1);
    let of = match shape {
        _ if level > MAX_LEVELS => Type::Dyn,
        Shape::Any | Shape::IntOrString => Type::Dyn,
        Shape::String | Shape::Duration | Shape::Quantity => Type::String,
        Shape::Bytes => Type::Bytes,
        Shape::Time | Shape::MicroTime => Type::Timestamp,
        Shape::Bool => Type::Bool,
        Shape::Int32 | Shape::Int64 => Type::Int,
        Shape::Number => Type::Double,
        Shape::List(node) => return Decl::list(inner(node, &format!("{name}.@idx"))),
        Shape::Map(node) => return Decl::map(inner(node, &format!("{name}.@elem"))),
        Shape::Struct(id) => {
            let Some(of) = set.get(*id) else { return Decl::plain(Type::Dyn) };
            if let Some(alias) = &of.alias {
                return decl(set, alias, name, level);
            }
            let field = |field: &orlop_apimachinery::schema::Field| {
                Some((escape(&field.name)?, inner(&field.node, &format!("{name}.{}", field.name))))
            };
            let fields = of.fields.iter().filter_map(field).collect();
            Type::Object(Arc::new(ObjectType { name: name.to_owned(), fields, is_open: of.open }))
        }
    };
    Decl::plain(of)
}
