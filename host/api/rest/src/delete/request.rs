//! `DeleteOptions`, from a body or from the query.

use orlop_admission::query::{self, Query};
use orlop_apimachinery::{Status, field};
use orlop_client::Propagation;
use serde_json::{Value, json};

/// `meta/v1.DeleteOptions`
#[derive(Clone, Debug, Default)]
pub struct DeleteRequest {
    pub grace: Option<i64>,
    pub uid: Option<String>,
    pub resource_version: Option<u64>,
    pub propagation: Option<Propagation>,
    pub dry_run: bool,
}

impl DeleteRequest {
    /// Parses the options from the body if there is one, and otherwise from the query.
    ///
    /// # Errors
    /// 400 or 422 with upstream's message.
    pub fn parse(body: Option<&Value>, query: &Query) -> Result<Self, Status> {
        let mut out = Self::default();
        let mut errors = Vec::new();
        let policy;
        let orphan;
        match body {
            Some(body) => {
                let kind = body.get("kind").and_then(Value::as_str).unwrap_or("DeleteOptions");
                if kind != "DeleteOptions" {
                    return Err(Status::bad_request(format!("expected DeleteOptions, got {kind}")));
                }
                out.grace = whole(body, "gracePeriodSeconds")?;
                let conditions = body.get("preconditions");
                out.uid = conditions.and_then(|p| p.get("uid")).and_then(Value::as_str).map(str::to_owned);
                let version = conditions.and_then(|p| p.get("resourceVersion")).and_then(Value::as_str);
                out.resource_version = query::resource_version(version.unwrap_or_default())?;
                policy = body.get("propagationPolicy").and_then(Value::as_str).unwrap_or_default().to_owned();
                orphan = body.get("orphanDependents").and_then(Value::as_bool);
                let dry: Vec<String> = body
                    .get("dryRun")
                    .and_then(Value::as_array)
                    .into_iter()
                    .flatten()
                    .filter_map(Value::as_str)
                    .map(str::to_owned)
                    .collect();
                out.dry_run = query::dry_run(&dry, &mut errors);
            }
            None => {
                out.grace = query.number("gracePeriodSeconds")?;
                policy = query.get("propagationPolicy").to_owned();
                orphan = query.optional_flag("orphanDependents");
            }
        }
        out.dry_run |= query::dry_run(query.all("dryRun"), &mut errors);
        let at_policy = field::Path::new("propagationPolicy");
        if orphan.is_some() && !policy.is_empty() {
            errors.push(field::invalid(
                &at_policy,
                policy.as_str(),
                "orphanDependents and deletionPropagation cannot be both set",
            ));
        }
        out.propagation = match (policy.as_str(), orphan) {
            ("Background", _) => Some(Propagation::Background),
            ("Foreground", _) => Some(Propagation::Foreground),
            ("Orphan", _) | ("", Some(true)) => Some(Propagation::Orphan),
            ("", Some(false)) => Some(Propagation::Background),
            ("", None) => None,
            (other, _) => {
                errors.push(field::not_supported(&at_policy, other, &["Background", "Foreground", "Orphan"]));
                None
            }
        };
        if out.grace.is_some_and(|g| g < 0) {
            // Upstream turns a negative grace period into 1.
            out.grace = Some(1);
        }
        if errors.is_empty() {
            Ok(out)
        } else {
            Err(Status::invalid("meta.k8s.io", "DeleteOptions", "", errors))
        }
    }

    pub(super) fn to_options(&self) -> Value {
        let mut out = json!({"apiVersion": "meta.k8s.io/v1", "kind": "DeleteOptions"});
        if let Value::Object(map) = &mut out {
            if let Some(grace) = self.grace {
                map.insert("gracePeriodSeconds".to_owned(), grace.into());
            }
            if let Some(policy) = self.propagation {
                map.insert("propagationPolicy".to_owned(), format!("{policy:?}").into());
            }
            if self.dry_run {
                map.insert("dryRun".to_owned(), json!(["All"]));
            }
        }
        out
    }
}

fn whole(body: &Value, key: &str) -> Result<Option<i64>, Status> {
    match body.get(key) {
        None | Some(Value::Null) => Ok(None),
        Some(value) => value
            .as_i64()
            .map(Some)
            .ok_or_else(|| Status::bad_request(format!("DeleteOptions.{key}: expected an integer"))),
    }
}
