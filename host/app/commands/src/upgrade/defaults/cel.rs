//! Names the admission policies and webhooks whose expressions fail, now that an empty field of `request` is absent.
//!
//! The expressions are searched as text. A field counts as guarded if the same expression or a match condition tests it.

use super::readable;
use anyhow::Result;
use orlop_apimachinery::Gvr;
use orlop_apimachinery::json::list;
use orlop_client::{DynamicApi, HttpsClient};
use orlop_types::admissionregistration::v1::Variable;
use orlop_types::resources::{
    MUTATING_ADMISSION_POLICIES, MUTATING_WEBHOOK_CONFIGURATIONS, VALIDATING_ADMISSION_POLICIES,
    VALIDATING_WEBHOOK_CONFIGURATIONS,
};
use orlop_types::{DecodeError, nullable};
use serde::Deserialize;
use serde_json::Value;

static KINDS: [(&str, &Gvr); 4] = [
    ("validatingadmissionpolicy", &VALIDATING_ADMISSION_POLICIES),
    ("mutatingadmissionpolicy", &MUTATING_ADMISSION_POLICIES),
    ("validatingwebhookconfiguration", &VALIDATING_WEBHOOK_CONFIGURATIONS),
    ("mutatingwebhookconfiguration", &MUTATING_WEBHOOK_CONFIGURATIONS),
];

/// A view of all four kinds.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Admission {
    spec: Expressions,
    #[serde(deserialize_with = "nullable")]
    webhooks: Vec<Expressions>,
}

/// A webhook, or the spec of a policy.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Expressions {
    /// Of a webhook.
    name: String,
    #[serde(deserialize_with = "nullable")]
    variables: Vec<Variable>,
    match_conditions: Value,
    /// Searched at any depth.
    #[serde(flatten)]
    other: Value,
}

/// A field of `request` that can be empty. The user's name and groups never are.
#[derive(Debug, PartialEq)]
struct Field {
    parent: &'static str,
    name: &'static str,
    /// The value that it had, as a literal.
    empty: &'static str,
    /// The requests in which it is empty.
    requests: &'static str,
}

static FIELDS: [Field; 6] = [
    Field { parent: "request", name: "subResource", empty: "''", requests: "without a subresource" },
    Field { parent: "request", name: "requestSubResource", empty: "''", requests: "without a subresource" },
    Field { parent: "request", name: "namespace", empty: "''", requests: "for cluster-scoped objects" },
    Field {
        parent: "request",
        name: "name",
        empty: "''",
        requests: "for nameless objects, such as TokenReviews",
    },
    Field { parent: "request.userInfo", name: "uid", empty: "''", requests: "of users without a UID" },
    Field {
        parent: "request.userInfo",
        name: "extra",
        empty: "{}",
        requests: "of users without extra attributes",
    },
];

impl Field {
    fn is_selected_in(&self, code: &str) -> bool {
        let path = format!("{}.{}", self.parent, self.name);
        code.match_indices(&path).any(|(at, _)| {
            let (before, rest) = code.split_at(at);
            let after = rest.strip_prefix(&path).unwrap_or_default();
            !before.ends_with(|c| is_in_name(c) || c == '.') && !after.starts_with(is_in_name)
        })
    }

    fn is_tested_in(&self, code: &str) -> bool {
        let Self { parent, name, .. } = self;
        code.contains(&format!("has({parent}.{name})"))
            || code.contains(&format!("{parent}.?{name}.hasValue()"))
    }
}

pub(super) async fn warnings(client: &HttpsClient) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for (kind, resource) in &KINDS {
        for object in DynamicApi::dynamic(client, resource, "").list().await? {
            let decoded = object.parse().map_err(|source| DecodeError::new(resource, &object, source));
            let Some(Admission { spec, webhooks }) = readable(decoded, &mut warnings) else { continue };

            let subject = format!("{kind} {}", object.name());
            warnings.extend(describe(&subject, &spec));

            for webhook in &webhooks {
                warnings.extend(describe(&format!("{subject}, webhook {}", webhook.name), webhook));
            }
        }
    }
    Ok(warnings)
}

fn describe(subject: &str, spec: &Expressions) -> Vec<String> {
    let warning = |Field { parent, name, empty, requests }: &Field| {
        format!(
            "{subject}: it selects {parent}.{name} without has(), which will be an error for requests {requests}. \
             Its failurePolicy then applies.\n  Write `{parent}.?{name}.orValue({empty})` instead"
        )
    };
    unguarded_fields(spec).into_iter().map(warning).collect()
}

fn unguarded_fields(spec: &Expressions) -> Vec<&'static Field> {
    let expand = |source| expand_aliases(code_of(source), &spec.variables);
    let codes = |part| {
        let mut sources = Vec::new();
        collect_expressions(part, &mut sources);
        sources.into_iter().map(expand).collect::<Vec<_>>()
    };

    let conditions = codes(&spec.match_conditions);
    let mut all = [conditions.clone(), codes(&spec.other)].concat();
    all.extend(spec.variables.iter().map(|variable| expand(&variable.expression)));

    let is_unguarded = |field: &&Field| {
        !conditions.iter().any(|code| field.is_tested_in(code))
            && all.iter().any(|code| field.is_selected_in(code) && !field.is_tested_in(code))
    };
    FIELDS.iter().filter(is_unguarded).collect()
}

fn collect_expressions<'a>(value: &'a Value, found: &mut Vec<&'a str>) {
    for item in list(value) {
        collect_expressions(item, found);
    }
    for (key, inner) in value.as_object().into_iter().flatten() {
        match key.as_str() {
            "expression" | "messageExpression" | "valueExpression" => found.extend(inner.as_str()),
            _ => collect_expressions(inner, found),
        }
    }
}

/// Replaces the variables that only name the request or its user.
fn expand_aliases(mut code: String, variables: &[Variable]) -> String {
    for variable in variables {
        let target = code_of(&variable.expression);
        if FIELDS.iter().any(|field| field.parent == target) {
            code = code.replace(&format!("variables.{}.", variable.name), &format!("{target}."));
        }
    }
    code
}

/// Returns an expression without its strings and comments, and with spaces only between names.
fn code_of(source: &str) -> String {
    let mut code = String::new();
    let mut chars = source.chars().peekable();
    let mut follows_space = false;

    while let Some(c) = chars.next() {
        match c {
            '\'' | '"' => {
                while let Some(inner) = chars.next().filter(|inner| *inner != c) {
                    chars.next_if(|_| inner == '\\');
                }
            }
            '/' if chars.peek() == Some(&'/') => while chars.next_if(|next| *next != '\n').is_some() {},
            _ if c.is_whitespace() => {}
            _ if follows_space && is_in_name(c) && code.ends_with(is_in_name) => code.extend([' ', c]),
            _ => code.push(c),
        }
        follows_space = c.is_whitespace();
    }
    code.replace(".__namespace__", ".namespace")
}

fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn names(spec: &Value) -> Vec<&'static str> {
        unguarded_fields(&Expressions::deserialize(spec).unwrap())
            .into_iter()
            .map(|field| field.name)
            .collect()
    }

    #[test]
    fn a_selection_is_named_unless_it_is_guarded() {
        for (source, expected) in [
            ("request.subResource != 'status'", &["subResource"][..]),
            ("request\n  .namespace in ['a']", &["namespace"]),
            ("request.__namespace__ == request.name", &["namespace", "name"]),
            ("'a' in request.userInfo.extra", &["extra"]),
            ("has(request.userInfo.extra.scopes)", &["extra"]),
            ("'it\\'s' != request.userInfo.uid", &["uid"]),
            ("!has(request.subResource) || request.subResource == 'status'", &[]),
            ("request.?subResource.orValue('') == ''", &[]),
            ("request.userInfo.username == object.spec.request.name", &[]),
            ("object.note == 'request.name' // request.namespace", &[]),
        ] {
            assert_eq!(names(&json!({"validations": [{"expression": source}]})), expected, "{source}");
        }
    }

    #[test]
    fn every_expression_of_a_policy_is_searched() {
        let mut spec = json!({
            "variables": [{"name": "user", "expression": "request.userInfo"}],
            "validations": [{"expression": "true", "messageExpression": "variables.user.uid"}],
            "mutations": [{"jsonPatch": {"expression": "[JSONPatch{value: request.namespace}]"}}],
        });
        assert_eq!(names(&spec), ["namespace", "uid"]);

        spec["matchConditions"] = json!([{"expression": "has(request.namespace)"}]);
        assert_eq!(names(&spec), ["uid"]);
    }

    #[test]
    fn a_warning_has_the_edit() {
        let webhook = json!({"matchConditions": [{"expression": "request.namespace != 'a'"}]});
        let [warning] = &describe("webhook w", &Expressions::deserialize(&webhook).unwrap())[..] else {
            panic!()
        };
        assert!(warning.starts_with("webhook w: it selects request.namespace without has()"), "{warning}");
        assert!(warning.ends_with("Write `request.?namespace.orValue('')` instead"), "{warning}");
    }
}
