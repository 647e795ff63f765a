//! The access control in the ConfigMap of ingress-nginx, which applies to all Ingresses of its class.
//!
//! Uninstalling ingress-nginx deletes that ConfigMap, and nodes cannot read it. So the leader copies these settings to
//! the IngressClass `orlop` while the ConfigMap exists. The copy stays until the operator removes it.

use crate::routes::snippet_restricts;
use crate::text;
use crate::watches::Watcher;
use orlop_apimachinery::{Gvr, Object};
use orlop_client::Cache;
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

fn sources(classes: &[Arc<Object>]) -> BTreeMap<String, Source> {
    let mut sources =
        BTreeMap::from([(NGINX.to_owned(), Source { namespace: NAMESPACE.to_owned(), instance: None })]);
    for class in classes {
        if class.label("app.kubernetes.io/name").is_some_and(|name| name.ends_with("ingress-nginx")) {
            let namespace =
                class.annotation("meta.helm.sh/release-namespace").unwrap_or_else(|| NAMESPACE.to_owned());
            let instance = class.label(INSTANCE).map(str::to_owned);
            sources.insert(class.name().to_owned(), Source { namespace, instance });
        }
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

        let data = maps.first()?.value_at("data");
        let entries = data.as_object().into_iter().flatten();
        let restricting = entries
            .filter_map(|(key, value)| Some((key.clone(), restriction(key, text(value).trim())?.to_owned())));
        Some(restricting.collect())
    }
}

/// Watches the ConfigMaps of the namespaces in which ingress-nginx is installed.
#[derive(Default)]
pub(crate) struct ConfigMaps(BTreeMap<String, (Cache, DropGuard)>);

impl ConfigMaps {
    /// Returns the new value of the annotation, whose current value is `recorded`.
    pub(crate) fn record(
        &mut self,
        watcher: &Watcher,
        classes: &[Arc<Object>],
        recorded: Option<String>,
    ) -> Option<String> {
        let sources = sources(classes);
        self.0.retain(|namespace, _| sources.values().any(|source| source.namespace == *namespace));

        // The operator must correct an invalid value.
        let Ok(mut configs) = serde_json::from_str::<Configs>(recorded.as_deref().unwrap_or("{}")) else {
            return recorded;
        };
        for (class, source) in sources {
            let (maps, _) = self.0.entry(source.namespace.clone()).or_insert_with(|| {
                let (watcher, ends) = watcher.part();
                (watcher.watch_with(&Gvr::new("", "v1", "configmaps"), &source.namespace, "", |_| true), ends)
            });
            configs.extend(source.config(maps.list()).map(|config| (class, config)));
        }

        configs.retain(|_, config| !config.is_empty());
        (!configs.is_empty()).then(|| json!(configs).to_string())
    }

    /// Whether the ConfigMaps that the last [`Self::record`] needed have been listed.
    pub(crate) fn are_known(&self) -> bool {
        self.0.values().all(|(maps, _)| maps.resource_version() > 0)
    }
}
