//! Parses `--endpoint` and `--registry`, and merges them into a spec. Errors never repeat a URL, which may be secret.

use crate::draft::DraftSpec;
use anyhow::{Context, Result, bail};
use orlop_gateway::{Endpoint, SideEffectClass};
use orlop_plugin_api::Unchecked;
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::Path;

/// The values of `--endpoint` and `--registry`. This is also the format of a project's `endpoints.yaml`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EndpointFlags {
    pub endpoints: Vec<String>,
    pub registries: Vec<String>,
}

/// A change of `spec.endpoints`.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Change {
    #[default]
    Keep,
    /// Adds named endpoints, or replaces those with the same name or images.
    Merge(Vec<Endpoint>),
    Replace(Vec<Endpoint>),
}

impl EndpointFlags {
    pub(crate) fn to_change(&self) -> Result<Change> {
        Ok(match self.parse(Path::new(""))? {
            all if all.is_empty() => Change::Keep,
            all if all.iter().all(Endpoint::is_named) => Change::Merge(all),
            all => Change::Replace(all),
        })
    }

    /// CA files are relative to `directory`.
    pub(super) fn parse(&self, directory: &Path) -> Result<Vec<Endpoint>> {
        let parse = |text: &str, create: fn(&str) -> Endpoint| -> Result<Endpoint> {
            let mut parts = text.split(',');
            let mut endpoint = create(parts.next().unwrap_or_default());
            parts.try_for_each(|option| set_option(&mut endpoint, option, directory))?;
            endpoint.check()?;
            Ok(endpoint)
        };

        let endpoints = self.endpoints.iter().map(|text| parse(text, endpoint).context("--endpoint"));
        let registries = self.registries.iter().map(|text| parse(text, registry).context("--registry"));
        let all = endpoints.chain(registries).collect::<Result<Vec<_>>>()?;
        Endpoint::check_all(&all)?;
        Ok(all)
    }
}

impl Change {
    pub(crate) fn apply(&self, spec: &mut DraftSpec) {
        let mut all = spec.endpoints();
        match self {
            Self::Keep => return,
            Self::Replace(endpoints) => all = endpoints.iter().map(|endpoint| json!(endpoint)).collect(),
            Self::Merge(endpoints) => {
                // No plugin can have endpoints both with and without names.
                all.retain(|old| old["name"].is_string());
                for new in endpoints {
                    let is_same = |old: &Value| {
                        old["name"] == new.name || new.is_registry() && old["images"] == new.images
                    };
                    match all.iter_mut().find(|old| is_same(old)) {
                        Some(old) => *old = json!(new),
                        None => all.push(json!(new)),
                    }
                }
            }
        }
        spec.endpoints = Some(Unchecked::Valid(all));
    }
}

fn endpoint(text: &str) -> Endpoint {
    let (name, url) = text.split_once('=').filter(|(name, _)| !name.contains(':')).unwrap_or(("", text));
    Endpoint { name: name.to_owned(), url: url.to_owned(), ..Endpoint::default() }
}

fn registry(text: &str) -> Endpoint {
    let images = text.trim_start_matches("https://").trim_end_matches('/');
    let name = images.replace(|character: char| !character.is_ascii_alphanumeric(), "-");
    let name = name[name.len().saturating_sub(63)..].trim_matches('-').to_ascii_lowercase();
    let mut registry = Endpoint { name, images: images.to_owned(), ..Endpoint::default() };

    let host = images.split('/').next().unwrap_or_default();
    registry.url = format!("https://{}", if host == "docker.io" { "registry-1.docker.io" } else { host });

    // The token services, and the hosts to which blobs such as signatures are redirected.
    let others: &[&str] = match host {
        "docker.io" => &[
            "auth.docker.io",
            "production.cloudflare.docker.com",
            "production.cloudfront.docker.com",
            "docker-images-prod.6aa30f8b08e16409b46e0173d6de2f56.r2.cloudflarestorage.com",
        ],
        "ghcr.io" => &["pkg-containers.githubusercontent.com"],
        _ => &[],
    };
    registry.allowed_hosts = others.iter().map(ToString::to_string).collect();
    registry
}

fn set_option(endpoint: &mut Endpoint, option: &str, directory: &Path) -> Result<()> {
    let (key, value) = option.split_once('=').context("an option must look like secret=NAME")?;
    let number = || value.parse().map(Some).with_context(|| format!("{key} must be a whole number"));

    match key {
        "secret" => endpoint.secret_name = value.to_owned(),
        "fingerprint" => endpoint.fingerprint = value.to_owned(),
        "ca" => {
            let pem = std::fs::read_to_string(directory.join(value))
                .with_context(|| format!("cannot read {value}"))?;
            if pem.trim().is_empty() {
                bail!("{value} is empty; it must contain PEM certificates");
            }
            endpoint.certificate_authority = pem;
        }
        "side-effects" if value.eq_ignore_ascii_case("none") => {
            endpoint.side_effects = Some(SideEffectClass::None)
        }
        "side-effects" => bail!("side-effects must be `none`, or be omitted"),
        "allow" => endpoint.allowed_hosts.push(value.to_owned()),
        "url" if endpoint.is_registry() => endpoint.url = value.to_owned(),
        "name" => endpoint.name = value.to_owned(),
        "timeout-seconds" => endpoint.limits.timeout_seconds = number()?,
        "requests-per-minute" => endpoint.limits.requests_per_minute = number()?,
        "concurrency" => endpoint.limits.concurrency = number()?,
        "request-bytes" => endpoint.limits.request_bytes = number()?,
        "response-bytes" => endpoint.limits.response_bytes = number()?,
        "cache-seconds" => endpoint.limits.cache_seconds = number()?,
        _ => bail!("unknown option {key}; see `orlop plugin apply --help`"),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(flags: Value) -> Result<Change> {
        serde_json::from_value::<EndpointFlags>(flags)?.to_change()
    }

    #[test]
    fn named_endpoints_are_merged_and_those_of_a_cloud_are_replaced() {
        let mut spec = DraftSpec::default();
        for flags in [
            json!({ "endpoints": ["dns=https://a.example,secret=old"], "registries": ["docker.io/team"] }),
            json!({ "endpoints": ["dns=https://b.example,side-effects=none,concurrency=2"] }),
            json!({}),
        ] {
            change(flags).unwrap().apply(&mut spec);
        }

        let dns = json!({ "name": "dns", "url": "https://b.example", "sideEffects": "None", "limits": { "concurrency": 2 } });
        let hub = json!({
            "name": "docker-io-team", "images": "docker.io/team",
            "url": "https://registry-1.docker.io",
            "allowedHosts": [
                "auth.docker.io", "production.cloudflare.docker.com", "production.cloudfront.docker.com",
                "docker-images-prod.6aa30f8b08e16409b46e0173d6de2f56.r2.cloudflarestorage.com",
            ],
        });
        assert_eq!(spec.to_value()["endpoints"], json!([dns, hub]));

        change(json!({ "endpoints": ["https://a.example/v=1,secret=key"] })).unwrap().apply(&mut spec);
        assert_eq!(
            spec.to_value()["endpoints"],
            json!([{ "url": "https://a.example/v=1", "secretName": "key" }])
        );
    }

    #[test]
    fn invalid_flags_are_rejected() {
        for (flag, expected) in [
            ("dns=ftp://a.example", "must begin with https://"),
            ("dns=https://a.example,secrt=a", "unknown option secrt"),
            ("dns=https://a.example,timeout-seconds=1s", "whole number"),
            ("dns=https://a.example,allow=b.example", "for a registry"),
        ] {
            let message = format!("{:#}", change(json!({ "endpoints": [flag] })).unwrap_err());
            assert!(message.contains(expected), "{message}");
        }
    }
}
