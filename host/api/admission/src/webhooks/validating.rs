//! Calls validating webhooks concurrently.
//!
//! Source: `apiserver/pkg/admission/plugin/webhook/validating`.

use super::Webhooks;
use super::matching::Hooks;
use super::mutating::out_of_time;
use super::request::{Failure, WebhookCall};
use crate::context::RequestCx;
use crate::form::Form;
use crate::target::Target;
use futures::future::join_all;
use orlop_apimachinery::Status;
use orlop_client::admission::AdmissionRequest;

impl Webhooks {
    /// Calls the validating webhooks.
    ///
    /// # Errors
    /// The first denial in webhook order, after all have responded.
    pub(crate) async fn validate_by_webhooks(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        hooks: &Hooks,
        request: &AdmissionRequest,
    ) -> Result<(), Status> {
        let mut selected = Vec::new();
        for one in &hooks.validating {
            let (object, old) = (request.object.as_ref(), request.old_object.as_ref());
            if self.selects(&one.hook, target, request.operation, object, old).await?
                && self.matches_conditions(cx, target, request, one).await?
            {
                selected.push(one);
            }
        }
        if selected.is_empty() {
            return Ok(());
        }
        if self.time_left(cx).is_zero() {
            return Err(out_of_time());
        }
        let asked = WebhookCall { cx, target, request, is_mutating: false };
        let answers = selected.iter().enumerate().map(|(index, one)| {
            let asked = &asked;
            async move {
                let form = Form::new(target, &one.row);
                let asked = async {
                    let shown = form.show(&self.converter, request).await.map_err(Failure::Refused)?;
                    self.call_webhook(asked, one, shown.object.as_deref(), shown.old.as_ref()).await
                };
                match asked.await {
                    Ok(_) => Ok(()),
                    Err(Failure::Calling(why)) if one.hook.ignores_failure => {
                        let key =
                            format!("failed-open.validating.webhook.admission.k8s.io/round_0_index_{index}");
                        self.fail_open(cx, &one.hook, &key, &why.to_string())
                    }
                    Err(failure) => Err(failure.into_status(&one.hook)),
                }
            }
        });
        join_all(answers).await.into_iter().collect()
    }
}
