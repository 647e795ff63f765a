//! The environment of a container.
//!
//! The order is upstream's: Service variables, then `envFrom`, then `env`. A later variable wins, and `env` may refer
//! to earlier variables.

use super::fields::{FieldError, PodFacts, field, resource};
use crate::budget::{Budget, BudgetExceeded, MAX_STRING_BYTES};
use orlop_container::cri::KeyValue;
use orlop_types::core::v1::{ConfigMap, Container, EnvVar, Pod, Secret};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The ConfigMaps and Secrets that a pod refers to. The value is `None` if the object does not exist.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    pub(crate) config_maps: BTreeMap<String, Option<Arc<ConfigMap>>>,
    pub(crate) secrets: BTreeMap<String, Option<Arc<Secret>>>,
}

/// The kernel's overhead for each string: a NUL and a pointer.
const STRING_OVERHEAD: usize = 1 + size_of::<usize>();

/// Names of ConfigMaps and Secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names {
    pub(crate) config_maps: BTreeSet<String>,
    pub(crate) secrets: BTreeSet<String>,
}

/// Returns the ConfigMaps and Secrets that the environment of `container` refers to.
pub(crate) fn references(container: &Container) -> Names {
    let mut names = Names::default();
    for from in container.env_from.iter().flatten() {
        names.config_maps.extend(from.config_map_ref.iter().map(|r| r.name.clone()));
        names.secrets.extend(from.secret_ref.iter().map(|r| r.name.clone()));
    }
    for source in container.env.iter().flatten().filter_map(|e| e.value_from.as_ref()) {
        names.config_maps.extend(source.config_map_key_ref.iter().map(|r| r.name.clone()));
        names.secrets.extend(source.secret_key_ref.iter().map(|r| r.name.clone()));
    }
    names
}

/// Why a container's environment is invalid. It is reported as `CreateContainerConfigError`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EnvError {
    #[error(
        "environment variable {name:.256} exceeds {MAX_STRING_BYTES} bytes, the Linux limit for one string"
    )]
    VariableTooLong { name: String },
    #[error("a value of {field} exceeds {MAX_STRING_BYTES} bytes, the Linux limit for one string")]
    ValueTooLong { field: &'static str },
    #[error(transparent)]
    Budget(#[from] BudgetExceeded),
    /// The variables of Services alone use up the budget.
    #[error("{0}; set enableServiceLinks to false")]
    TooManyServices(BudgetExceeded),
    #[error("{kind} \"{name}\" not found")]
    NotFound { kind: &'static str, name: String },
    #[error("couldn't find key {key} in {kind} {namespace}/{name}")]
    KeyNotFound { kind: &'static str, namespace: String, name: String, key: String },
    #[error("environment variable {name:?}: fileKeyRef is not supported")]
    FileKeyRef { name: String },
    #[error(transparent)]
    Field(#[from] FieldError),
}

/// Replaces each `$(NAME)` with its value from `lookup`. Unknown references are kept, and `$$` becomes `$`. Returns
/// `None` if the result would be too long for a process.
fn expand<'a>(text: &str, lookup: impl Fn(&str) -> Option<&'a str>) -> Option<String> {
    let mut out = String::new();
    let mut push = |part: &str| (out.len() + part.len() < MAX_STRING_BYTES).then(|| out.push_str(part));
    let mut rest = text;
    // Searching again after each `$(` that is never closed would take quadratic time.
    let mut may_close = true;
    while let Some((before, after)) = rest.split_once('$') {
        push(before)?;
        let opened = after.strip_prefix('(').filter(|_| may_close);
        if let Some((name, tail)) = opened.and_then(|inner| inner.split_once(')')) {
            match lookup(name) {
                Some(value) => push(value)?,
                None => ["$(", name, ")"].into_iter().try_for_each(&mut push)?,
            }
            rest = tail;
        } else {
            may_close &= opened.is_none();
            push("$")?;
            rest = after.strip_prefix('$').unwrap_or(after);
        }
    }
    push(rest)?;
    Some(out)
}

/// Builds the environment, in the order of definition.
///
/// # Errors
/// Fails if a reference cannot be resolved or the environment is too large.
pub(crate) fn environment(
    pod: &Pod,
    container: &Container,
    services: Vec<(String, String)>,
    sources: &Sources,
    facts: &PodFacts,
) -> Result<Environment, EnvError> {
    let mut vars = Environment::new(pod);
    for (key, value) in services {
        vars.set(key, value).map_err(EnvError::TooManyServices)?;
    }
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    for from in container.env_from.iter().flatten() {
        let prefix = from.prefix.as_deref().unwrap_or_default();
        if let Some(r) = &from.config_map_ref {
            match sources.config_maps.get(&r.name).and_then(Option::as_ref) {
                Some(map) => {
                    for (key, value) in map.data.iter().flatten() {
                        vars.set(format!("{prefix}{key}"), value.clone())?;
                    }
                }
                None if r.optional == Some(true) => {}
                None => return Err(EnvError::NotFound { kind: "configmap", name: r.name.clone() }),
            }
        }
        if let Some(r) = &from.secret_ref {
            match sources.secrets.get(&r.name).and_then(Option::as_ref) {
                Some(secret) => {
                    for (key, value) in secret.data.iter().flatten() {
                        vars.set(format!("{prefix}{key}"), String::from_utf8_lossy(&value.0).into_owned())?;
                    }
                }
                None if r.optional == Some(true) => {}
                None => return Err(EnvError::NotFound { kind: "secret", name: r.name.clone() }),
            }
        }
    }
    for e in container.env.iter().flatten() {
        if let Some(value) = value_of(pod, container, namespace, e, &vars, sources, facts)? {
            vars.set(e.name.clone(), value)?;
        }
    }
    // This is not checked in `set`, because a later variable may replace a long one.
    match vars.list.iter().find(|kv| kv.key.len() + 1 + kv.value.len() >= MAX_STRING_BYTES) {
        Some(kv) => Err(EnvError::VariableTooLong { name: kv.key.clone() }),
        None => Ok(vars),
    }
}

/// The variables of a container. They and everything that is expanded from them share one [`Budget`].
pub(crate) struct Environment {
    list: Vec<KeyValue>,
    at: BTreeMap<String, usize>,
    budget: Budget,
}

impl Environment {
    /// Creates an empty environment for a container of `pod`.
    pub(crate) fn new(pod: &Pod) -> Self {
        let budget = Budget::of_container(crate::pod::model::spec_of(pod));
        Self { list: Vec::new(), at: BTreeMap::new(), budget }
    }

    pub(crate) fn set(&mut self, key: String, value: String) -> Result<(), BudgetExceeded> {
        self.budget.charge(key.len() + 1 + value.len() + STRING_OVERHEAD)?;
        match self.at.get(&key).and_then(|at| self.list.get_mut(*at)) {
            Some(old) => old.value = value,
            None => {
                self.at.insert(key.clone(), self.list.len());
                self.list.push(KeyValue { key, value });
            }
        }
        Ok(())
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.at.get(key).and_then(|at| self.list.get(*at)).map(|kv| kv.value.as_str())
    }

    /// Expands `text`, an element of the container's `field`.
    ///
    /// # Errors
    /// Fails if the result is too long or exceeds the budget.
    pub(crate) fn expand(&self, field: &'static str, text: &str) -> Result<String, EnvError> {
        let expanded = expand(text, |name| self.get(name)).ok_or(EnvError::ValueTooLong { field })?;
        self.budget.charge(expanded.len() + STRING_OVERHEAD)?;
        Ok(expanded)
    }

    /// Returns the variables in the order of definition.
    pub(crate) fn into_list(self) -> Vec<KeyValue> {
        self.list
    }
}

fn value_of(
    pod: &Pod,
    container: &Container,
    namespace: &str,
    e: &EnvVar,
    vars: &Environment,
    sources: &Sources,
    facts: &PodFacts,
) -> Result<Option<String>, EnvError> {
    let Some(from) = &e.value_from else {
        let value = expand(e.value.as_deref().unwrap_or_default(), |name| vars.get(name));
        return value.map(Some).ok_or_else(|| EnvError::VariableTooLong { name: e.name.clone() });
    };
    if let Some(r) = &from.field_ref {
        return Ok(Some(field(pod, facts, &r.field_path)?));
    }
    if let Some(r) = &from.resource_field_ref {
        return Ok(Some(resource(pod, facts, &container.name, r)?));
    }
    if let Some(r) = &from.config_map_key_ref {
        let optional = r.optional == Some(true);
        return match sources.config_maps.get(&r.name).and_then(Option::as_ref) {
            None if optional => Ok(None),
            None => Err(EnvError::NotFound { kind: "configmap", name: r.name.clone() }),
            Some(map) => match map.data.as_ref().and_then(|d| d.get(&r.key)) {
                Some(value) => Ok(Some(value.clone())),
                None if optional => Ok(None),
                None => Err(EnvError::KeyNotFound {
                    kind: "ConfigMap",
                    namespace: namespace.to_owned(),
                    name: r.name.clone(),
                    key: r.key.clone(),
                }),
            },
        };
    }
    if let Some(r) = &from.secret_key_ref {
        let optional = r.optional == Some(true);
        return match sources.secrets.get(&r.name).and_then(Option::as_ref) {
            None if optional => Ok(None),
            None => Err(EnvError::NotFound { kind: "secret", name: r.name.clone() }),
            Some(secret) => match secret.data.as_ref().and_then(|d| d.get(&r.key)) {
                Some(value) => Ok(Some(String::from_utf8_lossy(&value.0).into_owned())),
                None if optional => Ok(None),
                None => Err(EnvError::KeyNotFound {
                    kind: "Secret",
                    namespace: namespace.to_owned(),
                    name: r.name.clone(),
                    key: r.key.clone(),
                }),
            },
        };
    }
    if from.file_key_ref.is_some() {
        return Err(EnvError::FileKeyRef { name: e.name.clone() });
    }
    Ok(Some(String::new()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn expansion_follows_upstream() {
        let lookup = |name: &str| match name {
            "A" => Some("1"),
            "EMPTY" => Some(""),
            "REF" => Some("$(A)"),
            _ => None,
        };
        for (text, want) in [
            ("$(A)", "1"),
            ("x$(A)y$(A)", "x1y1"),
            ("$(NONE)", "$(NONE)"),
            ("$$(A)", "$(A)"),
            ("$$$(A)", "$1"),
            ("$$$$(A)", "$$(A)"),
            ("$(EMPTY)", ""),
            ("$(REF)", "$(A)"),
            ("$A", "$A"),
            ("$(A", "$(A"),
            ("$(A $$ $(B", "$(A $ $(B"),
            ("end$", "end$"),
            ("\u{e9}$(A)\u{e9}", "\u{e9}1\u{e9}"),
            ("$()", "$()"),
        ] {
            assert_eq!(expand(text, lookup).unwrap(), want, "{text}");
        }
    }

    fn facts() -> PodFacts {
        PodFacts {
            host_ip: "192.0.2.1".parse().unwrap(),
            pod_ips: vec!["10.0.0.7".parse().unwrap()],
            allocatable: BTreeMap::new(),
        }
    }

    #[test]
    fn precedence_and_errors() {
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "n"}})).unwrap();
        let container: Container = serde_json::from_value(json!({
            "name": "c",
            "envFrom": [{"prefix": "P_", "configMapRef": {"name": "m"}}, {"secretRef": {"name": "s", "optional": true}}],
            "env": [
                {"name": "A", "value": "$(P_x)-$(B)"},
                {"name": "B", "valueFrom": {"configMapKeyRef": {"name": "m", "key": "x"}}},
                {"name": "C", "value": "$(A)$(SVC)"},
                {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
                {"name": "P_x", "value": "over"},
                {"name": "GONE", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k", "optional": true}}}
            ]
        }))
        .unwrap();
        let names = references(&container);
        assert_eq!(names.config_maps.into_iter().collect::<Vec<_>>(), ["m"]);
        assert_eq!(names.secrets.into_iter().collect::<Vec<_>>(), ["s"]);
        let map: ConfigMap = serde_json::from_value(json!({"data": {"x": "1"}})).unwrap();
        let mut sources = Sources::default();
        sources.config_maps.insert("m".into(), Some(Arc::new(map)));
        let services = vec![("SVC".to_owned(), "10.0.0.1".to_owned())];
        let env = environment(&pod, &container, services.clone(), &sources, &facts()).unwrap().into_list();
        let flat: Vec<String> = env.iter().map(|kv| format!("{}={}", kv.key, kv.value)).collect();
        assert_eq!(flat, ["SVC=10.0.0.1", "P_x=over", "A=1-$(B)", "B=1", "C=1-$(B)10.0.0.1", "IP=10.0.0.7"]);

        sources.config_maps.insert("m".into(), None);
        let error = environment(&pod, &container, services, &sources, &facts()).err().unwrap().to_string();
        assert_eq!(error, "configmap \"m\" not found");
    }

    fn build(containers: usize, container: serde_json::Value) -> Result<Environment, EnvError> {
        let pod = json!({"spec": {"containers": vec![json!({"name": "c"}); containers]}});
        let map = json!({"data": {"big": "x".repeat(100_000), "small": "x"}});
        let mut sources = Sources::default();
        sources.config_maps.insert("m".into(), Some(Arc::new(serde_json::from_value(map).unwrap())));
        let (pod, container) =
            (serde_json::from_value(pod).unwrap(), serde_json::from_value(container).unwrap());
        environment(&pod, &container, Vec::new(), &sources, &facts())
    }

    #[test]
    fn expansion_is_bounded_per_value_and_in_total() {
        let doubling = |count: usize| {
            let more = (1..=count)
                .map(|n| json!({"name": format!("V{n}"), "value": format!("$(V{0})$(V{0})", n - 1)}));
            let env: Vec<_> = std::iter::once(json!({"name": "V0", "value": "x"})).chain(more).collect();
            json!({"name": "c", "env": env})
        };
        assert!(
            build(1, doubling(64)).err().unwrap().to_string().starts_with("environment variable V17 exceeds")
        );
        let env = build(1, doubling(16)).unwrap();
        assert!(
            env.expand("args", "$(V16)$(V16)")
                .unwrap_err()
                .to_string()
                .starts_with("a value of args exceeds")
        );
        assert_eq!((0..100).take_while(|_| env.expand("args", "$(V16)").is_ok()).count(), 29);
        assert!(
            build(1000, doubling(16)).err().unwrap().to_string().contains("exceed the limit"),
            "containers share a limit"
        );

        let copies: Vec<_> =
            (0..30).map(|n| json!({"prefix": format!("P{n}"), "configMapRef": {"name": "m"}})).collect();
        assert!(build(1, json!({"name": "c", "envFrom": copies[..20]})).is_ok());
        assert!(
            build(1, json!({"name": "c", "envFrom": copies}))
                .err()
                .unwrap()
                .to_string()
                .contains("2097152 bytes")
        );
    }
}
