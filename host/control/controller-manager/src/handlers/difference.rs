//! Compares the effects of two decisions, for users who may read Plugins but not Secrets.
//!
//! A plugin can copy a secret anywhere. If a decision may have handled one, only the paths of the differences are shown.

use super::decision::{Decided, Undecided};
use super::revision::{Input, side_effect};
use crate::declaration::Declaration;
use crate::framework::Difference;
use crate::header::Header;
use crate::plan::{Event, Op, Plan, PlannedWrite};
use orlop_apimachinery::patch::{merge_diff, merge_patch};
use orlop_queries::{Https, Query};
use serde_json::{Map, Value, json};

/// The maximum number of differences that are shown.
const MAX_SHOWN: usize = 8;

/// The effects of a decision. The memo, the reads and the wording of an error are left out.
pub(super) struct Outline {
    /// By a description that can be shown.
    effects: Value,
    is_confidential: bool,
    /// The request at which a shadow had to stop.
    unsent: Option<String>,
}

impl Outline {
    pub(super) fn new(declaration: &Declaration, input: &Input, decided: &Decided) -> Self {
        let queries = || decided.transcript.answers.iter().map(|answer| &answer.query);
        let is_confidential =
            declaration.read_resources().iter().any(|it| matches!(&*it.resource, "secrets" | "*"))
                || queries().any(|query| matches!(query, Query::Https(_)))
                || decided.plan.iter().flat_map(|plan| &plan.writes).any(|write| write.resource == "secrets");
        let mut outline = Self { effects: json!({}), is_confidential, unsent: None };

        for (i, request) in queries().filter_map(side_effect).enumerate() {
            outline.effects[format!("request {i} ({})", describe(request))] =
                json!(request).to_string().into();
        }
        match &decided.plan {
            Ok(plan) => outline.add_plan(plan, input),
            Err(Undecided::Unsent(request)) => outline.unsent = Some(describe(request)),
            Err(_) => outline.effects["error"] = true.into(),
        }
        outline
    }

    fn add_plan(&mut self, plan: &Plan, input: &Input) {
        let effects = &mut self.effects;
        effects["error"] = (!plan.error.is_empty()).then_some(true).into();
        effects["afterMilliseconds"] = plan.after_milliseconds.into();

        // A field that is set to its current value is no change.
        let mut old = json!({});
        merge_patch(
            &mut old,
            &json!({ "status": input.subject.as_ref().map(|it| it.object.value_at("status")) }),
        );
        let mut new = old.clone();
        merge_patch(&mut new, &json!({ "status": plan.status }));
        let change = merge_diff(&old, &new)["status"].take();
        effects["status"] = Some(change).filter(|change| *change != json!({})).into();

        for condition in &plan.conditions {
            effects[format!("condition {}", condition.kind)] = json!(condition);
        }

        let has_children = input.subject.as_ref().is_some_and(|subject| !subject.children.is_empty());
        effects["prunes children"] = (has_children && plan.children.is_some()).then_some(true).into();
        for child in plan.children.iter().flatten() {
            let Header { kind, metadata, .. } = Header::of(child);
            let namespace = metadata.namespace.get().unwrap_or(&input.key.namespace);
            effects[format!("child ({} {namespace}/{})", kind.text(), metadata.name.text())] = child.clone();
        }

        for (i, write) in plan.writes.iter().enumerate() {
            let target = match write.op {
                Op::Event => "event".to_owned(),
                op => format!("{} {} {}/{}", op.verb(), write.resource, write.namespace, write.name),
            };
            effects[format!("write {i} ({target})")] = outline_write(write);
        }
    }

    /// Compares the active revision's outline with the candidate's.
    pub(super) fn difference(&self, candidate: &Self, seed: &str) -> Option<Difference> {
        if let Some(request) = &candidate.unsent {
            return Some(Difference {
                active: "sent no equal request".to_owned(),
                candidate: format!("would send {request}; a shadow stops there"),
            });
        }

        let mut found = Vec::new();
        compare("", [&self.effects, &candidate.effects], &mut found);

        let is_confidential = self.is_confidential || candidate.is_confidential;
        let show = |side: usize| {
            let parts = found.iter().map(|Mismatch { path, values }| {
                let value = match values[side] {
                    Value::Null => "none".to_owned(),
                    _ if is_confidential && !matches!(path.as_str(), "error" | "afterMilliseconds") => {
                        "not shown".to_owned()
                    }
                    value => value.to_string(),
                };
                format!("{:.400}", format!("{path}: {value}").replace(seed, "(seed)"))
            });
            parts.collect::<Vec<_>>().join("; ")
        };
        (!found.is_empty()).then(|| Difference { active: show(0), candidate: show(1) })
    }
}

/// The URL is left out, because it may have a token.
fn describe(request: &Https) -> String {
    format!("{:.8} to the endpoint {:.63}", request.method, request.endpoint)
}

fn outline_write(write: &PlannedWrite) -> Value {
    let event = |event: &Event| {
        json!([event.kind, event.reason, event.message, event.about.as_ref().map(|it| &it.reference)])
    };
    let mut fields = json!({
        "apply": write.is_apply, "apiVersion": write.api_version, "subresource": write.subresource, "body": write.body,
        "count": write.count, "uid": write.uid, "resourceVersion": write.resource_version,
        "jsonPatch": write.json_patch, "strategicMerge": write.strategic_merge, "ignore": write.ignore.join(","),
        "gracePeriodSeconds": write.grace_period_seconds, "propagation": write.propagation,
        "event": write.event.as_ref().map(event), "failureEvent": write.failure_event.as_ref().map(event),
    });
    if let Some(fields) = fields.as_object_mut() {
        fields.retain(|_, value| !value.is_null() && *value != "" && *value != false);
    }
    fields
}

struct Mismatch<'v> {
    path: String,
    values: [&'v Value; 2],
}

fn compare<'v>(path: &str, values: [&'v Value; 2], found: &mut Vec<Mismatch<'v>>) {
    let [a, b] = values;
    if a == b || found.len() == MAX_SHOWN {
        return;
    }

    let before = found.len();
    if let (Some(first), Some(second)) = (a.as_object(), b.as_object()) {
        let separator = if path.is_empty() { "" } else { "." };
        for key in union(first, second) {
            compare(&format!("{path}{separator}{key}"), [&a[key], &b[key]], found);
        }
    }
    // In a patch, null differs from an absent field.
    if found.len() == before && !path.is_empty() {
        found.push(Mismatch { path: path.to_owned(), values });
    }
}

fn union<'m>(a: &'m Map<String, Value>, b: &'m Map<String, Value>) -> impl Iterator<Item = &'m String> {
    a.keys().chain(b.keys().filter(|key| !a.contains_key(*key)))
}
