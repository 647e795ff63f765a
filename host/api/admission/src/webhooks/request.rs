//! Calls one webhook, and processes its response.

use super::Webhooks;
use super::error::WebhookError;
use super::hook::Hook;
use super::matching::Match;
use super::review::{self, ReviewRequest, ReviewResponse};
use crate::context::{RequestCx, new_uid};
use crate::form::Form;
use crate::matching::is_namespace;
use crate::target::Target;
use bytes::Bytes;
use orlop_apimachinery::Status;
use orlop_apimachinery::status::{Cause, Details};
use orlop_client::admission::AdmissionRequest;
use orlop_telemetry::traces::{self, Span};
use serde_json::Value;
use std::time::Duration;

/// The maximum total size of a webhook's warnings in bytes, as in upstream.
const MAX_WARNINGS: usize = 4096;
/// The number of characters to which each warning is truncated if the total is exceeded.
const MAX_WARNING: usize = 256;

/// The reason why a webhook did not admit a request.
pub(super) enum Failure {
    /// The call failed. The webhook's `failurePolicy` decides the outcome.
    Calling(WebhookError),
    /// The webhook denied the request, or caused an error that `failurePolicy` cannot ignore.
    Refused(Status),
}

impl Failure {
    /// Converts the failure to the status for the client.
    pub(super) fn into_status(self, hook: &Hook) -> Status {
        match self {
            Self::Refused(status) => status,
            Self::Calling(why) => {
                let message = format!("failed calling webhook {:?}: {why}", hook.name);
                let cause = Cause { message: message.clone(), ..Cause::default() };
                let details = Details { causes: vec![cause], ..Details::default() };
                Status { details: Some(Box::new(details)), ..Status::internal(message) }
            }
        }
    }
}

/// The context that all webhook calls for one request share.
pub(super) struct WebhookCall<'a> {
    pub(super) cx: &'a RequestCx,
    pub(super) target: &'a Target<'a>,
    pub(super) request: &'a AdmissionRequest,
    pub(super) is_mutating: bool,
}

impl Webhooks {
    /// Returns the time until the request times out.
    pub(super) fn time_left(&self, cx: &RequestCx) -> Duration {
        self.request_timeout.saturating_sub(cx.began.elapsed())
    }

    /// Calls one webhook. Both objects must already have the version that it expects.
    pub(super) async fn call_webhook(
        &self,
        asked: &WebhookCall<'_>,
        to: &Match,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<ReviewResponse, Failure> {
        let WebhookCall { cx, target, request, is_mutating } = *asked;
        let hook = &*to.hook;
        if request.dry_run && hook.has_side_effects {
            let message = format!("admission webhook {:?} does not support dry run", hook.name);
            return Err(Failure::Refused(Status::bad_request(message)));
        }
        let version = hook.version.ok_or(Failure::Calling(WebhookError::NoKnownVersion))?;
        let client = hook.client.as_ref();
        let client = client.map_err(|why| Failure::Calling(WebhookError::Client(why.clone())))?;
        let uid = new_uid();
        let question = ReviewRequest {
            uid: &uid,
            request,
            namespace: if is_namespace(target) { &request.name } else { &request.namespace },
            kind: Form::new(target, &to.row).kind(),
            resource: &to.row.gvr,
            object,
            old,
        };
        let body = question.to_json(version).map_err(|e| Failure::Calling(WebhookError::Encoding(e)))?;
        let limit = hook.timeout.min(self.time_left(cx));
        let (began, mut span) = (std::time::Instant::now(), Span::child("Webhook"));
        span.set("webhook.name", &hook.name);
        let answer =
            traces::within(span.context(), client.post(&self.dialer, Bytes::from(body), limit)).await;
        let answer = answer.map_err(WebhookError::Call);
        let answer = answer.and_then(|answer| review::read(version, &uid, is_mutating, &answer));
        let is_rejected = !answer.as_ref().is_ok_and(|answer| answer.is_allowed);
        crate::metrics::webhook(&hook.name, request.operation.as_str(), is_mutating, is_rejected, began);
        let answer = answer.inspect_err(|why| span.fail(why)).map_err(Failure::Calling)?;
        for (key, value) in &answer.annotations {
            cx.annotate(&format!("{}/{key}", hook.name), value);
        }
        bounded(&answer.warnings).into_iter().for_each(|warning| cx.warn(warning));
        match answer.is_allowed {
            true => Ok(answer),
            false => Err(Failure::Refused(review::denial(&hook.name, answer.status.as_ref()))),
        }
    }
}

/// Limits the size of warnings, because they become headers and clients limit the header size.
fn bounded(warnings: &[String]) -> Vec<String> {
    if warnings.iter().map(String::len).sum::<usize>() <= MAX_WARNINGS {
        return warnings.to_vec();
    }
    let cut = warnings.iter().map(|warning| warning.chars().take(MAX_WARNING).collect::<String>());
    let mut left = MAX_WARNINGS;
    let fits = |warning: &String| {
        left = left.saturating_sub(warning.len());
        left > 0
    };
    cut.take_while(fits).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_truncated_only_above_the_total_limit() {
        let long = "é".repeat(1000);
        let mut many = vec![long];
        assert_eq!(bounded(&many), many);
        many.resize(100, many[0].clone());
        let many = bounded(&many);
        assert!(many.iter().all(|warning| warning.chars().count() == MAX_WARNING), "{many:?}");
        assert!(!many.is_empty() && many.iter().map(String::len).sum::<usize>() <= MAX_WARNINGS);
    }
}
