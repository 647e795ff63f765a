//! The environment of a container.
//!
//! Order and precedence as upstream: service variables, then `envFrom`, then `env`; a later
//! variable wins, and `env` may refer to what came before it.

use super::fields::{PodFacts, field, resource};
use crate::budget::{Budget, MAX_STRING_BYTES};
use k8s_openapi::api::core::v1::{ConfigMap, Container, EnvVar, Pod, Secret};
use orlop_container::cri::KeyValue;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// ConfigMaps and Secrets that a pod refers to; `None` where the object does not exist.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    pub(crate) config_maps: BTreeMap<String, Option<Arc<ConfigMap>>>,
    pub(crate) secrets: BTreeMap<String, Option<Arc<Secret>>>,
}

/// What the kernel needs for a string beside its bytes: a NUL and a pointer.
const STRING_OVERHEAD: usize = 1 + size_of::<usize>();

/// Names of ConfigMaps and Secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names {
    pub(crate) config_maps: BTreeSet<String>,
    pub(crate) secrets: BTreeSet<String>,
}

/// What the environment of `container` refers to.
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

/// The parts of `maps` that the environment of `container` is made of.
pub(crate) fn used_config_maps(
    container: &Container,
    maps: &BTreeMap<String, Option<Arc<ConfigMap>>>,
) -> BTreeMap<String, Option<Arc<ConfigMap>>> {
    let whole: BTreeSet<&String> = container
        .env_from
        .iter()
        .flatten()
        .filter_map(|from| Some(&from.config_map_ref.as_ref()?.name))
        .collect();
    let keys: BTreeSet<(&String, &String)> = container
        .env
        .iter()
        .flatten()
        .filter_map(|e| e.value_from.as_ref()?.config_map_key_ref.as_ref())
        .map(|r| (&r.name, &r.key))
        .collect();
    let used = |name: &String, map: &ConfigMap| {
        let data =
            map.data.iter().flatten().filter(|(key, _)| whole.contains(name) || keys.contains(&(name, key)));
        let data = Some(data.map(|(key, value)| (key.clone(), value.clone())).collect());
        Arc::new(ConfigMap { data, ..ConfigMap::default() })
    };
    maps.iter().map(|(name, map)| (name.clone(), map.as_ref().map(|map| used(name, map)))).collect()
}

fn too_long(what: impl std::fmt::Display) -> String {
    format!("{what} exceeds {MAX_STRING_BYTES} bytes, the most that Linux passes to a process in one string")
}

/// Replaces `$(NAME)` by what `lookup` knows; unknown references stay, `$$` is a dollar. `None` if the result would be
/// too long for a process.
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

/// The environment, in the order of definition.
///
/// # Errors
/// The message of `CreateContainerConfigError`.
pub(crate) fn environment(
    pod: &Pod,
    container: &Container,
    services: Vec<(String, String)>,
    sources: &Sources,
    facts: &PodFacts,
) -> Result<Environment, String> {
    let mut vars = Environment::new(pod);
    for (key, value) in services {
        vars.set(key, value).map_err(|why| format!("{why}; set enableServiceLinks to false"))?;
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
                None => return Err(format!("configmap \"{}\" not found", r.name)),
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
                None => return Err(format!("secret \"{}\" not found", r.name)),
            }
        }
    }
    for e in container.env.iter().flatten() {
        if let Some(value) = value_of(pod, container, namespace, e, &vars, sources, facts)? {
            vars.set(e.name.clone(), value)?;
        }
    }
    // Not in `set`: a later variable may replace a long one.
    match vars.list.iter().find(|kv| kv.key.len() + 1 + kv.value.len() >= MAX_STRING_BYTES) {
        Some(kv) => Err(too_long(format_args!("environment variable {:.256}", kv.key))),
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
    /// An empty one for a container of `pod`.
    pub(crate) fn new(pod: &Pod) -> Self {
        let budget = Budget::of_container(crate::pod::model::spec_of(pod));
        Self { list: Vec::new(), at: BTreeMap::new(), budget }
    }

    pub(crate) fn set(&mut self, key: String, value: String) -> Result<(), String> {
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
    /// The message of `CreateContainerConfigError`.
    pub(crate) fn expand(&self, field: &str, text: &str) -> Result<String, String> {
        let expanded = expand(text, |name| self.get(name))
            .ok_or_else(|| too_long(format_args!("a value of {field}")))?;
        self.budget.charge(expanded.len() + STRING_OVERHEAD)?;
        Ok(expanded)
    }

    /// In the order of definition.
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
) -> Result<Option<String>, String> {
    let Some(from) = &e.value_from else {
        let value = expand(e.value.as_deref().unwrap_or_default(), |name| vars.get(name));
        return value.map(Some).ok_or_else(|| too_long(format_args!("environment variable {:.256}", e.name)));
    };
    if let Some(r) = &from.field_ref {
        return field(pod, facts, &r.field_path).map(Some);
    }
    if let Some(r) = &from.resource_field_ref {
        return resource(pod, facts, &container.name, r).map(Some);
    }
    if let Some(r) = &from.config_map_key_ref {
        let optional = r.optional == Some(true);
        return match sources.config_maps.get(&r.name).and_then(Option::as_ref) {
            None if optional => Ok(None),
            None => Err(format!("configmap \"{}\" not found", r.name)),
            Some(map) => match map.data.as_ref().and_then(|d| d.get(&r.key)) {
                Some(value) => Ok(Some(value.clone())),
                None if optional => Ok(None),
                None => Err(format!("couldn't find key {} in ConfigMap {namespace}/{}", r.key, r.name)),
            },
        };
    }
    if let Some(r) = &from.secret_key_ref {
        let optional = r.optional == Some(true);
        return match sources.secrets.get(&r.name).and_then(Option::as_ref) {
            None if optional => Ok(None),
            None => Err(format!("secret \"{}\" not found", r.name)),
            Some(secret) => match secret.data.as_ref().and_then(|d| d.get(&r.key)) {
                Some(value) => Ok(Some(String::from_utf8_lossy(&value.0).into_owned())),
                None if optional => Ok(None),
                None => Err(format!("couldn't find key {} in Secret {namespace}/{}", r.key, r.name)),
            },
        };
    }
    if from.file_key_ref.is_some() {
        return Err(format!("environment variable {:?}: fileKeyRef is not supported", e.name));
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
        let error = environment(&pod, &container, services, &sources, &facts()).err().unwrap();
        assert_eq!(error, "configmap \"m\" not found");
    }

    fn build(containers: usize, container: serde_json::Value) -> Result<Environment, String> {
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
        assert!(build(1, doubling(64)).err().unwrap().starts_with("environment variable V17 exceeds"));
        let env = build(1, doubling(16)).unwrap();
        assert!(env.expand("args", "$(V16)$(V16)").unwrap_err().starts_with("a value of args exceeds"));
        assert_eq!((0..100).take_while(|_| env.expand("args", "$(V16)").is_ok()).count(), 29);
        assert!(
            build(1000, doubling(16)).err().unwrap().contains("exceed the limit"),
            "containers share a limit"
        );

        let copies: Vec<_> =
            (0..30).map(|n| json!({"prefix": format!("P{n}"), "configMapRef": {"name": "m"}})).collect();
        assert!(build(1, json!({"name": "c", "envFrom": copies[..20]})).is_ok());
        assert!(build(1, json!({"name": "c", "envFrom": copies})).err().unwrap().contains("2097152 bytes"));
    }

    #[test]
    fn only_used_keys_are_kept_for_a_restart() {
        let map = json!({"data": {"a": "1", "b": "2"}, "binaryData": {"c": "AA=="}});
        let map = Some(Arc::new(serde_json::from_value::<ConfigMap>(map).unwrap()));
        let maps = BTreeMap::from([("one".to_owned(), map.clone()), ("all".to_owned(), map)]);
        let container = json!({"name": "c", "envFrom": [{"configMapRef": {"name": "all"}}],
            "env": [{"name": "A", "valueFrom": {"configMapKeyRef": {"name": "one", "key": "a"}}}]});
        let used = json!(used_config_maps(&serde_json::from_value(container).unwrap(), &maps));
        assert_eq!(
            (&used["one"]["data"], &used["all"]["data"]),
            (&json!({"a": "1"}), &json!({"a": "1", "b": "2"}))
        );
        assert!(used["all"]["binaryData"].is_null());
    }
}
