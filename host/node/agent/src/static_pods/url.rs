//! Static pods at a URL. While it fails, or has something that cannot be used, the pods that it last had go on.

use super::{MAX_BYTES, parse, received};
use crate::events::{Severity, Subject};
use crate::pod::actions::{Shared, chain};
use crate::{NodeConfig, notes};
use http::HeaderMap;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

const PREFIX: &str = "url_";

/// Has Pods or lists of them, in YAML or JSON.
#[derive(Clone)]
pub struct ManifestUrl {
    url: url::Url,
    headers: HeaderMap,
}

impl ManifestUrl {
    /// Each header is `NAME:VALUE`.
    ///
    /// # Errors
    /// What to write instead; it quotes neither, since both may hold secrets.
    pub fn new(url: &str, headers: &[String]) -> Result<Self, &'static str> {
        let url = url::Url::parse(url)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https"))
            .ok_or("write it as https://HOST/PATH")?;
        let header = |text: &String| {
            text.split_once(':')
                .and_then(|(name, value)| Some((name.parse().ok()?, value.trim().parse().ok()?)))
        };
        Ok(Self {
            url,
            headers: headers
                .iter()
                .map(header)
                .collect::<Option<_>>()
                .ok_or("write a header as NAME:VALUE")?,
        })
    }

    async fn fetch(&self) -> Result<Vec<u8>, String> {
        let failed = |e: reqwest::Error| chain(&e.without_url());
        let tls = orlop_pki::ServerTrust::system().config().map_err(|e| e.to_string())?;
        let client = reqwest::Client::builder().tls_backend_preconfigured(tls);
        let client = client.timeout(Duration::from_secs(10)).build().map_err(failed)?;
        let mut answer =
            client.get(self.url.clone()).headers(self.headers.clone()).send().await.map_err(failed)?;
        if answer.status() != http::StatusCode::OK {
            return Err(format!("it answers {}", answer.status()));
        }
        let mut text = Vec::new();
        while let Some(chunk) = answer.chunk().await.map_err(failed)? {
            text.extend_from_slice(&chunk);
            if text.len() as u64 > MAX_BYTES {
                return Err(format!("it is larger than {MAX_BYTES} bytes"));
            }
        }
        Ok(text)
    }
}

/// Runs until it is dropped.
pub(crate) async fn follow(node: &Shared) {
    let (config, mut told) = (&node.config, None);
    let Some(source) = &config.manifest_url else { return drop(keep(config, b"")) };
    loop {
        let fault = source.fetch().await.and_then(|text| keep(config, &text)).err();
        if let Some(why) = fault.as_ref().filter(|_| fault != told) {
            let message = format!(
                "--manifest-url cannot be used, and its pods go on as they are until it is mended: {why}"
            );
            tracing::warn!("{message}");
            node.recorder.record(
                Subject::node(&config.node_name),
                Severity::Warning,
                "FailedValidation",
                message,
            );
        }
        told = fault;
        tokio::time::sleep(config.static_pod_rescan).await;
    }
}

/// One file for each pod, so that a change of one leaves the others running.
fn keep(config: &NodeConfig, text: &[u8]) -> Result<(), String> {
    let (directory, mut files) = (received(config), BTreeMap::new());
    for document in orlop_yaml::documents(text) {
        let (value, _) = document.map_err(|e| e.to_string())?.to_value().map_err(|e| e.to_string())?;
        let is_list = matches!(value["kind"].as_str(), Some("PodList" | "List"));
        for mut pod in
            if is_list { value["items"].as_array().cloned().unwrap_or_default() } else { vec![value] }
        {
            if let (true, Value::Object(fields)) = (is_list, &mut pod) {
                fields.entry("apiVersion").or_insert(json!("v1"));
                fields.entry("kind").or_insert(json!("Pod"));
            }
            let (namespace, name) = parse(pod.to_string().as_bytes(), &directory, config)
                .map_err(|why| format!("pod {}: {why}", files.len() + 1))?
                .key;
            if files.insert(format!("{PREFIX}{namespace}_{name}.json"), pod).is_some() {
                return Err(format!("two pods are called {namespace}/{name}"));
            }
            if files.len() > config.max_pods as usize {
                return Err(format!("it has more than the {} pods that this node allows", config.max_pods));
            }
        }
    }
    let names = std::fs::read_dir(&directory)
        .into_iter()
        .flatten()
        .flatten()
        .flat_map(|entry| entry.file_name().into_string());
    let mut past = names.filter(|name| name.starts_with(PREFIX) && !files.contains_key(name));
    past.try_for_each(|name| std::fs::remove_file(directory.join(name)))
        .and_then(|()| {
            files.iter().try_for_each(|(name, pod)| notes::write_manifest(&directory.join(name), pod))
        })
        .map_err(|e| format!("cannot write to {}: {e}", directory.display()))
}
