//! Names the routes and load balancers whose restrictions are enforced from this release on.

use super::readable;
use crate::doctor::refused_routes;
use anyhow::Result;
use orlop_client::{Api, HttpsClient, ListOptions};
use orlop_types::core::v1::Service;
use orlop_types::networking::v1::Ingress;
use orlop_types::prelude::*;
use std::sync::Arc;

const SSL_REDIRECT: &str = "nginx.ingress.kubernetes.io/ssl-redirect";

pub(super) async fn warnings(client: &HttpsClient) -> Result<Vec<String>> {
    let survey = refused_routes::survey(Arc::new(client.clone())).await?;

    // A migration keeps hosts shared, and a conflict has always had this effect.
    let closed = survey.refused.iter().filter(|it| !matches!(it.reason, "HostClaimed" | "Conflict"));
    let mut warnings: Vec<String> =
        closed.map(|it| format!("{}: after the upgrade, {}", it.route, it.message)).collect();

    for (name, ingress) in &survey.redirecting {
        if readable(Ingress::decode(ingress), &mut warnings).is_none_or(|ingress| has_redirected(&ingress)) {
            continue;
        }
        warnings.push(format!(
            "{name}: HTTP will be redirected to HTTPS, because it asks for a password or is annotated for HTTPS only.\n  \
             If a proxy terminates TLS, list it in orlop.dev/forwarded-headers-from. To keep HTTP, remove that annotation \
             or, for a password, set {SSL_REDIRECT}=false"
        ));
    }

    if let Some(config) = survey.nginx_config {
        warnings.push(format!(
            "these settings in the ConfigMap of ingress-nginx will apply if Orlop serves their class: {config}.\n  \
             To go without them, remove them from the ConfigMap"
        ));
    }

    for service in Api::<Service>::all(client).list_each(&ListOptions::default()).await? {
        let Some(service) = readable(service, &mut warnings) else { continue };
        let settings = ignored_settings(&service);
        if !settings.is_empty() {
            warnings.push(format!(
                "service {}/{}: a restriction in {} will take effect, or close its load balancer.\n  To keep the load \
                 balancer as it is, remove these settings",
                service.namespace(),
                service.name(),
                settings.join(", ")
            ));
        }
    }
    Ok(warnings)
}

/// Returns the settings of a load balancer that can restrict access, and that the previous release may not enforce.
fn ignored_settings(service: &Service) -> Vec<String> {
    let addresses = service.status().load_balancer.as_ref().and_then(|status| status.ingress.as_ref());
    if addresses.is_none_or(Vec::is_empty) {
        return Vec::new();
    }

    let is_of_cloud = service.finalizers().iter().any(|it| it.starts_with("cloud.orlop.dev/"));
    let is_ignored = |key: &str, value: &str| match key.strip_prefix("load-balancer.hetzner.cloud/") {
        Some("type" | "location") => false,
        Some("uses-proxyprotocol") => is_of_cloud && !matches!(value, "true" | "false"),
        Some(_) => is_of_cloud,
        None if key.ends_with("/load-balancer-source-ranges") => true,
        None => {
            is_of_cloud
                && key.replace("load-balancer", "loadbalancer").contains("loadbalancer")
                && (key.contains("internal") || value.eq_ignore_ascii_case("internal"))
        }
    };

    let ignored = service.metadata.annotations.iter().flatten().filter(|(key, value)| is_ignored(key, value));
    let ranges = service.spec().load_balancer_source_ranges.as_ref();
    let has_ranges = is_of_cloud && ranges.is_some_and(|ranges| !ranges.is_empty());
    ignored
        .map(|(key, _)| key.clone())
        .chain(has_ranges.then(|| "loadBalancerSourceRanges".to_owned()))
        .collect()
}

/// Whether the previous release redirects too.
fn has_redirected(ingress: &Ingress) -> bool {
    let is =
        |key: &str, value: &str| ingress.annotation(key).is_some_and(|it| it.eq_ignore_ascii_case(value));
    let is_nginx = ingress.spec().ingress_class_name.as_deref() == Some("nginx")
        || is("kubernetes.io/ingress.class", "nginx");

    is_nginx && !is(SSL_REDIRECT, "false")
        || [SSL_REDIRECT, "nginx.ingress.kubernetes.io/force-ssl-redirect", "orlop.dev/redirect-to-https"]
            .iter()
            .any(|key| is(key, "true"))
}
