//! CertificateSigningRequests.
//!
//! Source: `pkg/registry/certificates`, `pkg/apis/certificates/validation`. The API server verifies the signature of
//! `spec.request` and authorizes approval and signing: see `Guard::CertificateRequest`.

use crate::json::{items, or_none, text};
use crate::{
    AGE_COLUMN, Column, Context, Guard, NAME_COLUMN, NameRule, SelectableField, Strategy, age_cell, at,
    copy_field, human_duration, name_cell,
};
use orlop_apimachinery::field::{Path, duplicate, forbidden, invalid, not_supported, required, too_long};
use orlop_apimachinery::names;
use orlop_apimachinery::status::Cause;
use serde_json::{Map, Value, json};

/// The strategy of certificatesigningrequests and their `status`.
#[derive(Debug)]
pub(crate) struct CertificateSigningRequests;

/// The strategy of `approval`.
#[derive(Debug)]
pub(crate) struct Approval;

const APPROVED: &str = "Approved";
const DENIED: &str = "Denied";
const FAILED: &str = "Failed";

const LEGACY_UNKNOWN: &str = "kubernetes.io/legacy-unknown";
const MIN_LIFE: i64 = 600;
const MAX_DOMAIN: usize = 253;
/// Maximum length of a signer name: a domain, `/`, a namespace, `.` and an object name.
const MAX_SIGNER: usize = MAX_DOMAIN + 1 + 63 + 1 + 253;

const USAGES: [&str; 23] = [
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];

const COLUMNS: &[Column] = &[
    NAME_COLUMN,
    AGE_COLUMN,
    Column::new("SignerName", "signerName indicates the requested signer, and is a qualified name."),
    Column::new(
        "Requestor",
        "request contains an x509 certificate signing request encoded in a \"CERTIFICATE REQUEST\" PEM block.",
    ),
    Column::new(
        "RequestedDuration",
        "expirationSeconds is the requested duration of validity of the issued certificate.",
    ),
    Column::new(
        "Condition",
        "status contains information about whether the request is approved or denied, and the certificate issued by the signer, or the failure condition indicating signer failure.",
    ),
];

const FIELDS: &[SelectableField] = &[SelectableField::new("spec.signerName", &[&["spec", "signerName"]])];

impl Strategy for CertificateSigningRequests {
    fn name_rule(&self) -> NameRule {
        NameRule::PathSegment
    }

    fn guard(&self) -> Guard {
        Guard::CertificateRequest
    }

    fn prepare_for_create(&self, cx: &Context<'_>, request: &mut Value) {
        request["status"] = json!({});
        let Some(spec) = request.get_mut("spec").and_then(Value::as_object_mut) else { return };
        for key in ["username", "uid", "groups", "extra"] {
            spec.remove(key);
        }
        let user = cx.user;
        spec.insert("username".to_owned(), user.name.as_str().into());
        if !user.uid.is_empty() {
            spec.insert("uid".to_owned(), user.uid.as_str().into());
        }
        if !user.groups.is_empty() {
            spec.insert("groups".to_owned(), user.groups.clone().into());
        }
        if !user.extra.is_empty() {
            let extra: Map<String, Value> =
                user.extra.iter().map(|(key, values)| (key.clone(), values.clone().into())).collect();
            spec.insert("extra".to_owned(), extra.into());
        }
    }

    fn prepare_for_update(&self, _cx: &Context<'_>, new: &mut Value, old: &Value) {
        copy_field(new, old, "spec");
        copy_field(new, old, "status");
    }

    fn prepare_for_status_update(&self, cx: &Context<'_>, new: &mut Value, old: &Value) {
        copy_field(new, old, "spec");
        // A signer may omit the timestamps of these conditions. Any other difference is an error.
        for kind in [APPROVED, DENIED] {
            let kept: Vec<&Value> = conditions(old, kind).collect();
            if kept.len() == conditions(new, kind).count() {
                let places = new.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
                let places = places.into_iter().flatten().filter(|c| text(c, &["type"]) == kind);
                places.zip(kept).for_each(|(place, kept)| *place = kept.clone());
            }
        }
        set_times(cx, new, old);
    }

    fn validate(&self, _cx: &Context<'_>, request: &Value) -> Vec<Cause> {
        errors(request)
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        let mut errors = changed_errors(new, old);
        let path = Path::new("status").child("conditions");
        for kind in [APPROVED, DENIED] {
            let (before, now): (Vec<_>, Vec<_>) =
                (conditions(old, kind).collect(), conditions(new, kind).collect());
            if now.len() > before.len() {
                errors.push(forbidden(&path, &format!("updates may not add a condition of type {kind:?}")));
            } else if now.len() == before.len() && now != before {
                errors
                    .push(forbidden(&path, &format!("updates may not modify a condition of type {kind:?}")));
            }
        }
        let certificate = |request| text(request, &["status", "certificate"]);
        if !certificate(old).is_empty() && certificate(old) != certificate(new) {
            let path = Path::new("status").child("certificate");
            errors.push(forbidden(&path, "updates may not modify existing certificate content"));
        }
        errors
    }

    fn selectable_fields(&self) -> &'static [SelectableField] {
        FIELDS
    }

    fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    fn cells(&self, cx: &Context<'_>, request: &Value) -> Vec<Value> {
        let life = at(request, &["spec", "expirationSeconds"]).and_then(Value::as_i64);
        vec![
            name_cell(request),
            age_cell(cx, request),
            or_none(text(request, &["spec", "signerName"]).to_owned()).into(),
            text(request, &["spec", "username"]).into(),
            life.map_or_else(|| "<none>".to_owned(), human_duration).into(),
            state(request).into(),
        ]
    }
}

impl Strategy for Approval {
    fn prepare_for_status_update(&self, cx: &Context<'_>, new: &mut Value, old: &Value) {
        set_times(cx, new, old);
        let conditions = at(new, &["status", "conditions"]).cloned();
        copy_field(new, old, "spec");
        copy_field(new, old, "status");
        let Value::Object(map) = new else { return };
        let Some(status) = map.entry("status").or_insert_with(|| json!({})).as_object_mut() else { return };
        match conditions {
            Some(conditions) => status.insert("conditions".to_owned(), conditions),
            None => status.remove("conditions"),
        };
    }

    fn validate_status_update(&self, _cx: &Context<'_>, new: &Value, old: &Value) -> Vec<Cause> {
        changed_errors(new, old)
    }
}

/// `Approved,Issued`
fn state(request: &Value) -> String {
    let has = |kind| conditions(request, kind).next().is_some();
    let mut state = match (has(DENIED), has(APPROVED)) {
        (true, _) => DENIED,
        (false, true) => APPROVED,
        (false, false) => "Pending",
    }
    .to_owned();
    if has(FAILED) {
        state.push_str(",Failed");
    }
    if !text(request, &["status", "certificate"]).is_empty() {
        state.push_str(",Issued");
    }
    state
}

fn conditions<'a>(request: &'a Value, kind: &'a str) -> impl Iterator<Item = &'a Value> {
    items(request, &["status", "conditions"]).iter().filter(move |c| text(c, &["type"]) == kind)
}

/// Defaults the update and transition times of conditions.
fn set_times(cx: &Context<'_>, new: &mut Value, old: &Value) {
    let now = cx.timestamp();
    let conditions = new.pointer_mut("/status/conditions").and_then(Value::as_array_mut);
    for condition in conditions.into_iter().flatten() {
        if text(condition, &["lastUpdateTime"]).is_empty() {
            condition["lastUpdateTime"] = now.as_str().into();
        }
        if text(condition, &["lastTransitionTime"]).is_empty() {
            let same = |before: &&Value| {
                ["type", "status"].iter().all(|key| before.get(key) == condition.get(key))
                    && !text(before, &["lastTransitionTime"]).is_empty()
            };
            let before = items(old, &["status", "conditions"]).iter().find(same);
            let since = before.map_or(now.as_str(), |before| text(before, &["lastTransitionTime"]));
            condition["lastTransitionTime"] = since.into();
        }
    }
}

/// Returns the errors that a write to `status` or `approval` introduces. Existing errors do not block other changes.
fn changed_errors(new: &Value, old: &Value) -> Vec<Cause> {
    let mut errors = errors(new);
    if !errors.is_empty() {
        let before = self::errors(old);
        errors.retain(|error| !before.contains(error));
    }
    for kind in [APPROVED, DENIED, FAILED] {
        if conditions(new, kind).count() < conditions(old, kind).count() {
            let path = Path::new("status").child("conditions");
            errors.push(forbidden(&path, &format!("updates may not remove a condition of type {kind:?}")));
        }
    }
    errors
}

fn errors(request: &Value) -> Vec<Cause> {
    let mut errors = Vec::new();
    let path = Path::new("spec");
    let usages = items(request, &["spec", "usages"]);
    if usages.is_empty() {
        errors.push(required(&path.child("usages"), "usages must be provided"));
    }
    for (i, usage) in usages.iter().enumerate() {
        let path = path.child("usages").index(i);
        if !usage.as_str().is_some_and(|usage| USAGES.contains(&usage)) {
            errors.push(not_supported(&path, usage.clone(), &USAGES));
        }
        if usages.iter().take(i).any(|before| before == usage) {
            errors.push(duplicate(&path, usage.clone()));
        }
    }
    signer_errors(text(request, &["spec", "signerName"]), &path.child("signerName"), &mut errors);
    if let Some(life) = at(request, &["spec", "expirationSeconds"]).and_then(Value::as_i64)
        && life < MIN_LIFE
    {
        let reason = "may not specify a duration less than 600 seconds (10 minutes)";
        errors.push(invalid(&path.child("expirationSeconds"), life, reason));
    }
    condition_errors(items(request, &["status", "conditions"]), &mut errors);
    errors
}

/// Validates a signer name such as `example.com/signer-name`.
fn signer_errors(signer: &str, path: &Path, errors: &mut Vec<Cause>) {
    if signer.is_empty() {
        errors.push(required(path, "signerName must be provided"));
        return;
    }
    if signer == LEGACY_UNKNOWN {
        errors.push(invalid(path, signer, "the legacy signerName is not allowed via this API version"));
        return;
    }
    let parts = signer.split_once('/').filter(|(_, name)| !name.contains('/'));
    let Some((domain, name)) = parts else {
        let reason = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        errors.push(invalid(path, signer, reason));
        return;
    };
    if domain.len() > MAX_DOMAIN {
        errors.push(too_long(path, MAX_DOMAIN));
    }
    let mut check = |part: &str, rule: fn(&str) -> Vec<String>| {
        let wrong = part.split('.').map(|label| (label, rule(label))).find(|(_, found)| !found.is_empty());
        let (label, found) = wrong.unwrap_or_default();
        errors.extend(
            found.iter().map(|reason| invalid(path, part, &format!("validating label {label:?}: {reason}"))),
        );
    };
    check(domain, names::dns1123_label);
    check(name, names::dns1123_subdomain);
    if !domain.contains('.') {
        let reason = "should be a domain with at least two segments separated by dots";
        errors.push(invalid(path, domain, reason));
    }
    if signer.len() > MAX_SIGNER {
        errors.push(too_long(path, MAX_SIGNER));
    }
}

fn condition_errors(conditions: &[Value], errors: &mut Vec<Cause>) {
    let path = Path::new("status").child("conditions");
    let kind = |condition| text(condition, &["type"]);
    for (i, condition) in conditions.iter().enumerate() {
        let (path, before) = (path.index(i), conditions.get(..i).unwrap_or_default());
        let (kind_here, status) = (kind(condition), text(condition, &["status"]));
        if kind_here.is_empty() {
            errors.push(required(&path.child("type"), ""));
        }
        // These conditions are final, so their status must be true.
        let allowed: &[&str] = if [APPROVED, DENIED, FAILED].contains(&kind_here) {
            &["True"]
        } else {
            &["False", "True", "Unknown"]
        };
        if status.is_empty() {
            errors.push(required(&path.child("status"), ""));
        } else if !allowed.contains(&status) {
            errors.push(not_supported(&path.child("status"), status, allowed));
        }
        let opposite = match kind_here {
            APPROVED => DENIED,
            DENIED => APPROVED,
            _ => "",
        };
        if !opposite.is_empty() && before.iter().any(|c| kind(c) == opposite) {
            let reason = "Approved and Denied conditions are mutually exclusive";
            errors.push(invalid(&path.child("type"), kind_here, reason));
        }
        if before.iter().any(|c| kind(c) == kind_here) {
            errors.push(duplicate(&path.child("type"), kind_here));
        }
    }
}
