//! Calls mutating webhooks in order, and reinvokes those that ask for it if a later step changed the object.
//!
//! Source: `apiserver/pkg/admission/plugin/webhook/mutating`.

use super::Webhooks;
use super::hook::Hook;
use super::matching::{Hooks, Match};
use super::request::{Failure, WebhookCall};
use crate::context::RequestCx;
use crate::form::{Form, Objects};
use crate::reinvocation::{Normalize, Reinvocation};
use crate::schema;
use crate::target::Target;
use orlop_apimachinery::patch::json_patch;
use orlop_apimachinery::{Reason, Status};
use orlop_client::admission::AdmissionRequest;
use serde_json::{Value, json};

/// The fields that identify the object. A patch must not change them.
const IDENTITY: [&str; 6] = [
    "/apiVersion",
    "/kind",
    "/metadata/name",
    "/metadata/namespace",
    "/metadata/uid",
    "/metadata/resourceVersion",
];

impl Webhooks {
    /// Calls the mutating webhooks. Returns whether any of them changed the object.
    ///
    /// # Errors
    /// A webhook denied the request, or failed and does not fail open.
    pub(crate) async fn mutate_by_webhooks(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        hooks: &Hooks,
        request: &mut AdmissionRequest,
        reinvocation: &mut Reinvocation,
        normalize: &Normalize<'_>,
    ) -> Result<bool, Status> {
        let mut changed = false;
        for (index, one) in hooks.mutating.iter().enumerate() {
            let hook = &*one.hook;
            if !reinvocation.wants(index) {
                continue;
            }
            let (object, old) = (request.object.as_ref(), request.old_object.as_ref());
            if !self.selects(hook, target, request.operation, object, old).await?
                || !self.matches_conditions(cx, target, request, one).await?
            {
                continue;
            }
            let key =
                format!("webhook.admission.k8s.io/round_{}_index_{index}", u8::from(reinvocation.is_second));
            let new = match self.call_mutating_webhook(cx, target, request, one).await {
                Ok(new) => new,
                Err(Failure::Calling(why)) if hook.ignores_failure => {
                    self.fail_open(cx, hook, &format!("failed-open.mutation.{key}"), &why.to_string())?;
                    None
                }
                Err(failure) => return Err(failure.into_status(hook)),
            };
            let said =
                json!({"configuration": hook.configuration, "webhook": hook.name, "mutated": new.is_some()});
            cx.annotate(&format!("mutation.{key}"), &said.to_string());
            if let Some(mut object) = new {
                normalize(&mut object)?;
                request.object = Some(object);
                reinvocation.changed();
                changed = true;
            }
            reinvocation.asked(index, hook.is_reinvoked);
        }
        reinvocation.end(request.object.as_ref());
        Ok(changed)
    }

    /// Records that a request is admitted although a webhook call failed.
    ///
    /// # Errors
    /// 504 if the request has timed out.
    pub(super) fn fail_open(&self, cx: &RequestCx, hook: &Hook, key: &str, why: &str) -> Result<(), Status> {
        tracing::warn!(webhook = &*hook.name, why, "failed calling webhook, failing open");
        cx.annotate(key, &hook.name);
        if self.time_left(cx).is_zero() {
            return Err(out_of_time());
        }
        Ok(())
    }

    /// Returns the object as patched by the webhook, or `None` if it is unchanged.
    async fn call_mutating_webhook(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        request: &AdmissionRequest,
        one: &Match,
    ) -> Result<Option<Value>, Failure> {
        let form = Form::new(target, &one.row);
        let Objects { object: shown, old } =
            form.show(&self.converter, request).await.map_err(Failure::Refused)?;
        let asked = WebhookCall { cx, target, request, is_mutating: true };
        let answer = self.call_webhook(&asked, one, shown.as_deref(), old.as_ref()).await?;
        if answer.patch.is_empty() {
            return Ok(None);
        }
        let failed = |why: String| Failure::Refused(Status::internal(why));
        let patch: Value = serde_json::from_slice(&answer.patch).map_err(|e| failed(e.to_string()))?;
        if patch.as_array().is_some_and(Vec::is_empty) {
            return Ok(None);
        }
        let name = &one.hook.name;
        let (Some(object), Some(shown)) = (&request.object, shown) else {
            let why = "attempted to modify the object, which is not supported for this operation";
            return Err(failed(format!("admission webhook {name:?} {why}")));
        };
        let mut patched = (*shown).clone();
        json_patch(&mut patched, &patch).map_err(|e| failed(e.to_string()))?;
        if IDENTITY.iter().any(|path| patched.pointer(path) != shown.pointer(path)) {
            let why = "attempted to change the object's kind, name, namespace, uid or resourceVersion";
            return Err(failed(format!("admission webhook {name:?} {why}")));
        }
        let mut before = shown.into_owned();
        for object in [&mut patched, &mut before] {
            schema::normalize(&form.schema(), object)
                .map_err(|e| failed(format!("admission webhook {name:?} returned an invalid object: {e}")))?;
        }
        if patched == before {
            return Ok(None);
        }
        let mut new = object.clone();
        form.take(&self.converter, &mut new, patched).await.map_err(Failure::Refused)?;
        Ok(Some(new))
    }
}

pub(super) fn out_of_time() -> Status {
    Status::failure(Reason::Timeout, "Timeout: request did not complete within requested timeout")
}
