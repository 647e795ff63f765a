//! The access control in the ConfigMap of ingress-nginx, which applies to all Ingresses of its class.
//!
//! Uninstalling ingress-nginx deletes that ConfigMap, and nodes cannot read it. So the leader copies these settings to
//! the IngressClass `orlop` while the ConfigMap exists. The copy stays until the operator removes it.

use crate::routes::snippet_restricts;
use crate::watches::Watcher;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::Cache;
use orlop_types::core::v1::ConfigMap;
use orlop_types::decode_or_warn;
use orlop_types::kind;
use orlop_types::rbac::v1::Subject;
use orlop_types::resources::{CLUSTER_ROLE_BINDINGS, CONFIG_MAPS};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::DropGuard;

/// The annotation of the IngressClass that holds the [`Configs`] as JSON.
pub(crate) const ANNOTATION: &str = "orlop.dev/ingress-nginx-config";
/// The class of ingress-nginx in a standard installation.
pub(crate) const NGINX: &str = "nginx";
/// The namespace of a standard installation.
const NAMESPACE: &str = "ingress-nginx";
const RELEASE_NAMESPACE: &str = "meta.helm.sh/release-namespace";
const INSTANCE: &str = "app.kubernetes.io/instance";

pub(crate) const ALLOW: &str = "whitelist-source-range";
pub(crate) const DENY: &str = "denylist-source-range";
pub(crate) const BLOCK: &str = "block-cidrs";
pub(crate) const FORCE_HTTPS: &str = "force-ssl-redirect";
pub(crate) const AUTH_URL: &str = "global-auth-url";

/// The keys of a ConfigMap that restrict access, with their values.
pub(crate) type Config = BTreeMap<String, String>;
/// By the name of the IngressClass.
pub(crate) type Configs = BTreeMap<String, Config>;

/// Returns the value to copy if a key restricts access. URLs and snippets can hold secrets, and are not copied.
fn restriction<'a>(key: &str, value: &'a str) -> Option<&'a str> {
    let is_on = !matches!(value.to_ascii_lowercase().as_str(), "" | "false" | "f" | "0");
    match key {
        ALLOW | DENY | BLOCK => is_on.then_some(value),
        FORCE_HTTPS | AUTH_URL | "block-user-agents" | "block-referers" | "enable-modsecurity" => {
            is_on.then_some("true")
        }
        "http-snippet" | "server-snippet" | "location-snippet" => snippet_restricts(value).then_some("true"),
        _ => None,
    }
}

/// Where the ConfigMap of a class is. Only an administrator can name a namespace, so a tenant's ConfigMap never counts.
struct Source {
    namespace: String,
    /// The Helm release.
    instance: Option<String>,
}

fn is_of_chart(object: &Object) -> bool {
    // The chart's `nameOverride` changes only the first of these labels.
    let mut labels =
        ["app.kubernetes.io/name", "helm.sh/chart"].into_iter().filter_map(|key| object.label(key));
    labels.any(|name| name.contains("ingress-nginx"))
}

/// Whom a ClusterRoleBinding binds.
#[derive(Deserialize)]
struct BindingView {
    subjects: Option<Vec<Subject>>,
}

kind!(BindingView, CLUSTER_ROLE_BINDINGS);

/// Argo CD and `helm template` do not annotate the class, but the chart binds its ServiceAccount.
fn bound_namespace(class: &Object, bindings: &[Arc<Object>]) -> Option<String> {
    let mut own = bindings.iter().filter(|it| is_of_chart(it) && it.label(INSTANCE) == class.label(INSTANCE));
    own.find_map(|binding| decode_or_warn::<BindingView>(binding)?.subjects?.into_iter().next()?.namespace)
}

fn sources(classes: &[Arc<Object>], bindings: &[Arc<Object>]) -> BTreeMap<String, Source> {
    let mut sources =
        BTreeMap::from([(NGINX.to_owned(), Source { namespace: NAMESPACE.to_owned(), instance: None })]);
    for class in classes.iter().filter(|class| is_of_chart(class)) {
        let namespace = class.annotation(RELEASE_NAMESPACE).or_else(|| bound_namespace(class, bindings));
        let namespace = namespace.unwrap_or_else(|| NAMESPACE.to_owned());
        let instance = class.label(INSTANCE).map(str::to_owned);
        sources.insert(class.name().to_owned(), Source { namespace, instance });
    }
    sources
}

impl Source {
    fn has(&self, map: &Object) -> bool {
        let is_of_controller = map.name().ends_with("-controller") || map.name() == "nginx-configuration";
        is_of_controller && self.instance.as_deref().is_none_or(|own| map.label(INSTANCE) == Some(own))
    }

    /// Returns `None` unless exactly one ConfigMap can be meant.
    fn config(&self, mut maps: Vec<Arc<Object>>) -> Option<Config> {
        maps.retain(|map| self.has(map));
        if maps.len() > 1 {
            maps.retain(|map| map.name() == "ingress-nginx-controller");
        }

        // If it is unreadable, the recorded restrictions stay.
        let map: ConfigMap = decode_or_warn(maps.first()?)?;
        let entries = map.data.iter().flatten();
        let restricting = entries
            .filter_map(|(key, value)| Some((key.clone(), restriction(key, value.trim())?.to_owned())));
        Some(restricting.collect())
    }
}

/// Watches the ConfigMaps of the namespaces in which ingress-nginx is installed.
#[derive(Default)]
pub(crate) struct ConfigMaps {
    by_namespace: BTreeMap<String, (Cache, DropGuard)>,
    /// Watched only while a class does not name its namespace.
    bindings: Option<(Cache, DropGuard)>,
}

fn watch(watcher: &Watcher, gvr: &Gvr, namespace: &str) -> (Cache, DropGuard) {
    let (watcher, ends) = watcher.part();
    (watcher.watch_with(gvr, namespace, "", |_| true), ends)
}

impl ConfigMaps {
    /// Returns the new value of the annotation, whose current value is `recorded`.
    pub(crate) fn record(
        &mut self,
        watcher: &Watcher,
        classes: &[Arc<Object>],
        recorded: Option<String>,
    ) -> Option<String> {
        let needs_bindings =
            classes.iter().any(|it| is_of_chart(it) && it.annotation(RELEASE_NAMESPACE).is_none());
        let watched = self.bindings.take();
        self.bindings =
            needs_bindings.then(|| watched.unwrap_or_else(|| watch(watcher, &CLUSTER_ROLE_BINDINGS, "")));

        let bindings = self.bindings.as_ref().map(|(bindings, _)| bindings.list()).unwrap_or_default();
        let sources = sources(classes, &bindings);
        self.by_namespace
            .retain(|namespace, _| sources.values().any(|source| source.namespace == *namespace));

        // The operator must correct an invalid value.
        let Ok(mut configs) = serde_json::from_str::<Configs>(recorded.as_deref().unwrap_or("{}")) else {
            return recorded;
        };
        for (class, source) in sources {
            let start = || watch(watcher, &CONFIG_MAPS, &source.namespace);
            let (maps, _) = self.by_namespace.entry(source.namespace.clone()).or_insert_with(start);
            configs.extend(source.config(maps.list()).map(|config| (class, config)));
        }

        configs.retain(|_, config| !config.is_empty());
        (!configs.is_empty()).then(|| json!(configs).to_string())
    }

    /// Whether the ConfigMaps that the last [`Self::record`] needed have been listed.
    pub(crate) fn are_known(&self) -> bool {
        self.by_namespace.values().chain(&self.bindings).all(|(cache, _)| cache.resource_version() > 0)
    }
}
