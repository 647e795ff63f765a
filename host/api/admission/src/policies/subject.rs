//! Exposes a request to CEL expressions.

use super::Evaluator;
use crate::context::RequestCx;
use crate::form::{Form, Objects};
use crate::matching::is_namespace;
use crate::target::Target;
use futures::FutureExt;
use orlop_apimachinery::{Gvk, Gvr, Status, UserInfo};
use orlop_auth::authz::{Attributes, Decision};
use orlop_cel::{Activation, Authorizer, Check, Env, Subject as Who, Value as Cel};
use orlop_client::admission::AdmissionRequest;
use orlop_registry::admissionregistration::expressions::Subject;
use orlop_registry::{Row, find};
use serde_json::{Value, json};
use std::borrow::Cow;

/// The variables of one policy's or webhook's expressions.
pub(crate) struct Variables<'a> {
    authorizer: &'a dyn orlop_client::authorization::Authorizer,
    user: &'a UserInfo,
    object: Cow<'a, Value>,
    old: Value,
    namespace: Value,
    request: Value,
    /// The request's own resource, for the authorizer.
    check: Check,
}

fn kind(gvk: &Gvk) -> Value {
    json!({"group": gvk.group, "version": gvk.version, "kind": gvk.kind})
}

fn resource(gvr: &Gvr) -> Value {
    json!({"group": gvr.group, "version": gvr.version, "resource": gvr.resource})
}

fn request_of(request: &AdmissionRequest, form: Form<'_>, row: &Row, namespace: &str) -> Value {
    let user = &request.user;
    let user = json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});

    without_empty_fields(json!({
        "kind": kind(&form.kind()),
        "resource": resource(&row.gvr),
        "subResource": request.subresource,
        "requestKind": kind(&request.gvk),
        "requestResource": resource(&request.gvr),
        "requestSubResource": request.subresource,
        "name": request.name,
        "namespace": namespace,
        "operation": request.operation.as_str(),
        "userInfo": without_empty_fields(user),
        "dryRun": request.dry_run,
        "options": request.options,
    }))
}

/// Kubernetes encodes an `AdmissionRequest` with `omitempty`, so selecting an empty field is an error.
fn without_empty_fields(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| match value {
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty(),
            Value::Object(entries) => !entries.is_empty(),
            Value::Null | Value::Bool(_) | Value::Number(_) => true,
        });
    }
    object
}

impl Evaluator {
    /// Builds the variables of a request, with its objects converted to the version of `row`.
    ///
    /// # Errors
    /// 404 if the request's namespace does not exist, or the error of a failed conversion.
    pub(crate) async fn variables<'a>(
        &'a self,
        cx: &'a RequestCx,
        target: &'a Target<'a>,
        request: &'a AdmissionRequest,
        row: &'a Row,
    ) -> Result<Variables<'a>, Status> {
        let form = Form::new(target, row);
        let Objects { object, old } = form.show(&self.converter, request).await?;
        let is_namespace = is_namespace(target);
        let namespace = if is_namespace { &request.name } else { &request.namespace };
        let surrounding = if is_namespace || request.namespace.is_empty() {
            Value::Null
        } else {
            self.surrounding_namespace(&request.namespace).await?
        };
        let check = Check {
            group: request.gvr.group.to_string(),
            resource: request.gvr.resource.to_string(),
            subresource: request.subresource.clone(),
            namespace: namespace.clone(),
            name: request.name.clone(),
            ..Check::default()
        };
        Ok(Variables {
            authorizer: &*self.authorizer,
            user: &cx.user,
            object: object.unwrap_or(Cow::Owned(Value::Null)),
            old: old.unwrap_or_default(),
            namespace: surrounding,
            request: request_of(request, form, row, namespace),
            check,
        })
    }

    async fn surrounding_namespace(&self, name: &str) -> Result<Value, Status> {
        let row = find("", "v1", "namespaces").ok_or_else(orlop_cacher::status::no_such_path)?;
        let found = match self.cache.require(row)?.get(name) {
            Some(entry) => Some(entry),
            None => self.cache.read_from_store(row, "", name).await?,
        };
        Ok(found.ok_or_else(|| Status::not_found(&row.gvr, name))?.object().to_value())
    }
}

impl Variables<'_> {
    /// Returns the object as expressions see it.
    pub(super) fn object(&self) -> &Value {
        &self.object
    }

    /// Binds the variables for an evaluation.
    pub(crate) fn activation<'s>(&'s self, env: &'s Env, params: &'s Value) -> Activation<'s> {
        let subject = Subject {
            object: &self.object,
            old_object: &self.old,
            namespace: &self.namespace,
            request: &self.request,
        };
        let resource = Cel::resource_check(self, self.check.clone());
        subject.activation(env, params, Some((Cel::authorizer(self), resource)))
    }
}

impl Authorizer for Variables<'_> {
    fn authorize(&self, check: &Check) -> orlop_cel::Decision {
        let account = match &check.subject {
            Who::Requester => None,
            Who::ServiceAccount { namespace, name } => Some(UserInfo::service_account(namespace, name, "")),
        };
        let attributes = Attributes {
            verb: &check.verb,
            group: &check.group,
            version: if check.path.is_none() { "*" } else { "" },
            resource: &check.resource,
            subresource: &check.subresource,
            namespace: &check.namespace,
            name: &check.name,
            path: check.path.as_deref().unwrap_or_default(),
        };
        let user = account.as_ref().unwrap_or(self.user);
        // The authorizers' data is in memory, so the future is expected to be ready.
        let decision = self.authorizer.authorize(user, &attributes).now_or_never();
        let (allowed, reason, error) = match decision {
            Some(Decision::Allow(reason)) => (true, reason, None),
            Some(Decision::Deny(reason) | Decision::NoOpinion(reason)) => (false, reason, None),
            None => (false, String::new(), Some("the authorizer cannot decide without blocking".to_owned())),
        };
        orlop_cel::Decision { allowed, reason, error }
    }
}
