//! Defaults and validates a CRD's `spec.conversion`.
//!
//! Source: `apiextensions/validation`. Its error paths are those of the internal type, so `webhookClientConfig` means
//! `webhook.clientConfig`.

use crate::admissionregistration::client_config;
use crate::at;
use crate::json::{items, set_default, text};
use orlop_apimachinery::field::{Path, forbidden, invalid, not_supported, required};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// The `ConversionReview` versions that this server can send.
const REVIEW_VERSIONS: [&str; 2] = ["v1", "v1beta1"];

pub(super) fn default(spec: &mut Map<String, Value>) {
    set_default(spec, "conversion", json!({"strategy": "None"}));
    let service = spec.get_mut("conversion").and_then(|c| c.pointer_mut("/webhook/clientConfig/service"));
    if let Some(service) = service.and_then(Value::as_object_mut) {
        set_default(service, "port", 443);
    }
}

pub(super) fn errors(spec: &Value, path: &Path, errors: &mut Vec<Cause>) {
    let Some(conversion) = spec.get("conversion") else { return };
    let (at_config, at_versions) =
        (path.child("webhookClientConfig"), path.child("conversionReviewVersions"));
    let config = at(conversion, &["webhook", "clientConfig"]).filter(|config| !config.is_null());
    let versions = items(conversion, &["webhook", "conversionReviewVersions"]);
    let strategy = path.child("strategy");
    match text(conversion, &["strategy"]) {
        "Webhook" => {
            match config {
                None => errors.push(required(&at_config, "required when strategy is set to Webhook")),
                Some(config) => client_config::errors(config, &at_config, errors),
            }
            review_versions(versions, &at_versions, errors);
            if spec.get("preserveUnknownFields").is_some_and(|p| *p == true) {
                let reason = "must be None if spec.preserveUnknownFields is true";
                errors.push(invalid(&strategy, "Webhook", reason));
            }
            return;
        }
        "None" => {}
        "" => errors.push(required(&strategy, "")),
        other => errors.push(not_supported(&strategy, other, &["None", "Webhook"])),
    }
    let reason = "should not be set when strategy is not set to Webhook";
    if config.is_some() {
        errors.push(forbidden(&at_config, reason));
    }
    if !versions.is_empty() {
        errors.push(forbidden(&at_versions, reason));
    }
}

fn review_versions(versions: &[Value], path: &Path, errors: &mut Vec<Cause>) {
    if versions.is_empty() {
        errors.push(required(path, ""));
        return;
    }
    let mut seen = BTreeSet::new();
    for (i, version) in versions.iter().map(|v| v.as_str().unwrap_or_default()).enumerate() {
        if !seen.insert(version) {
            errors.push(invalid(&path.index(i), version, "duplicate version"));
            continue;
        }
        errors.extend(
            names::dns1035_label(version).iter().map(|reason| invalid(&path.index(i), version, reason)),
        );
    }
    if !REVIEW_VERSIONS.iter().any(|known| seen.contains(known)) {
        let reason = format!("must include at least one of {}", REVIEW_VERSIONS.join(", "));
        errors.push(invalid(path, versions.to_vec(), &reason));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(conversion: Value) -> Vec<String> {
        let mut spec = json!({"conversion": conversion});
        default(spec.as_object_mut().unwrap());
        let mut out = Vec::new();
        errors(&spec, &Path::new("spec").child("conversion"), &mut out);
        out.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect()
    }

    #[test]
    fn a_webhook_needs_an_address_and_review_versions() {
        let service = json!({"namespace": "n", "name": "s"});
        let webhook = |config: Value, versions: &[&str]| {
            found(json!({"strategy": "Webhook",
                "webhook": {"clientConfig": config, "conversionReviewVersions": versions}}))
        };
        assert_eq!(webhook(json!({"service": service}), &["v1", "v1beta1"]), [""; 0]);
        assert_eq!(
            webhook(json!({"service": service}), &["v7"]),
            [
                "spec.conversion.conversionReviewVersions: Invalid value: [\"v7\"]: must include at least one of v1, v1beta1"
            ]
        );
        assert_eq!(
            webhook(json!({}), &["v1", "v1"]),
            [
                "spec.conversion.webhookClientConfig: Required value: exactly one of url or service is required",
                "spec.conversion.conversionReviewVersions[1]: Invalid value: \"v1\": duplicate version",
            ]
        );
        assert_eq!(
            found(json!({"strategy": "Webhook"})),
            [
                "spec.conversion.webhookClientConfig: Required value: required when strategy is set to Webhook",
                "spec.conversion.conversionReviewVersions: Required value",
            ]
        );
    }

    #[test]
    fn webhook_settings_need_the_webhook_strategy() {
        assert_eq!(found(Value::Null), [""; 0]);
        let webhook = json!({"clientConfig": {"url": "https://a"}, "conversionReviewVersions": ["v1"]});
        assert_eq!(
            found(json!({"strategy": "None", "webhook": webhook})),
            [
                "spec.conversion.webhookClientConfig: Forbidden: should not be set when strategy is not set to Webhook",
                "spec.conversion.conversionReviewVersions: Forbidden: should not be set when strategy is not set to Webhook",
            ]
        );
        assert_eq!(
            found(json!({"strategy": "Magic"})),
            [
                "spec.conversion.strategy: Unsupported value: \"Magic\": supported values: \"None\", \"Webhook\""
            ]
        );
    }
}
