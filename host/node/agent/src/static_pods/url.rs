//! Static pods from a URL. While the URL fails or serves invalid content, its last pods keep running.

use super::{MAX_BYTES, ManifestError, parse, received};
use crate::config::NodeConfig;
use crate::config::manifest_url::ManifestUrl;
use crate::events::{Recorder, Severity, Subject};
use orlop_apimachinery::ErrorChain;
use orlop_record::{Bare, Record};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const PREFIX: &str = "url_";

/// Why the pods at the URL could not be applied. The fetch is retried at the next rescan.
#[derive(Debug, thiserror::Error)]
enum UrlError {
    /// The host's CA certificates cannot be loaded.
    #[error("cannot configure TLS")]
    Tls(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The URL is stripped from the error, because it may contain a secret.
    #[error(transparent)]
    Request(reqwest::Error),
    #[error("the server responded with {0}")]
    Status(http::StatusCode),
    #[error("the response is larger than {MAX_BYTES} bytes")]
    TooLarge,
    #[error(transparent)]
    Yaml(#[from] orlop_yaml::Error),
    #[error("a list of pods needs the field items, which must be a list")]
    Items,
    /// `position` counts from 1.
    #[error("pod {position}")]
    Pod {
        position: usize,
        #[source]
        source: ManifestError,
    },
    #[error("two pods are named {namespace}/{name}")]
    Duplicate { namespace: Box<str>, name: Box<str> },
    #[error("the response has more than the {limit} pods that this node allows")]
    TooManyPods { limit: u32 },
    #[error("cannot write to {path}")]
    Write {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
}

/// Polls `--manifest-url` and stores its pods as manifests.
pub(crate) struct UrlPoller {
    pub(crate) config: Arc<NodeConfig>,
    pub(crate) recorder: Recorder,
}

impl UrlPoller {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let (config, mut reported) = (&self.config, None);
        let Some(source) = &config.manifest_url else { return drop(store(config, b"")) };
        loop {
            let result = fetch(source).await.and_then(|text| store(config, &text));
            let failure = result.err().map(|error| ErrorChain(&error).to_string());
            if let Some(cause) = failure.as_ref().filter(|_| failure != reported) {
                let message = format!(
                    "cannot use --manifest-url; its pods keep running unchanged until this is fixed: {cause}"
                );
                tracing::warn!("{message}");
                self.recorder.record(
                    Subject::node(&config.node_name),
                    Severity::Warning,
                    "FailedValidation",
                    message,
                );
            }
            reported = failure;
            tokio::time::sleep(config.static_pod_rescan).await;
        }
    }
}

async fn fetch(source: &ManifestUrl) -> Result<Vec<u8>, UrlError> {
    let failed = |e: reqwest::Error| UrlError::Request(e.without_url());
    let tls = orlop_pki::ServerTrust::system().config().map_err(|e| UrlError::Tls(e.into()))?;
    let client = reqwest::Client::builder().tls_backend_preconfigured(tls);
    let client = client.timeout(Duration::from_secs(10)).build().map_err(failed)?;
    let mut response =
        client.get(source.url.clone()).headers(source.headers.clone()).send().await.map_err(failed)?;
    if response.status() != http::StatusCode::OK {
        return Err(UrlError::Status(response.status()));
    }
    let mut text = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        text.extend_from_slice(&chunk);
        if text.len() as u64 > MAX_BYTES {
            return Err(UrlError::TooLarge);
        }
    }
    Ok(text)
}

/// Stores one file per pod, so that a change to one pod leaves the others running.
fn store(config: &NodeConfig, text: &[u8]) -> Result<(), UrlError> {
    let (directory, mut files) = (received(config), BTreeMap::new());
    for document in orlop_yaml::documents(text) {
        let (value, _) = document?.to_value()?;
        let is_list = matches!(value["kind"].as_str(), Some("PodList" | "List"));
        let pods = match value.get("items") {
            _ if !is_list => vec![value.clone()],
            Some(Value::Array(items)) => items.clone(),
            // Go writes an empty list like this. YAML that is cut off after `items:` has the same value, without the word.
            Some(Value::Null) if !text.trim_ascii_end().ends_with(b"items:") => Vec::new(),
            _ => return Err(UrlError::Items),
        };

        for mut pod in pods {
            if let (true, Value::Object(fields)) = (is_list, &mut pod) {
                fields.entry("apiVersion").or_insert(json!("v1"));
                fields.entry("kind").or_insert(json!("Pod"));
            }
            let (namespace, name) = parse(pod.to_string().as_bytes(), &directory, config)
                .map_err(|source| UrlError::Pod { position: files.len() + 1, source })?
                .key;
            if files.insert(format!("{PREFIX}{namespace}_{name}.json"), Bare(pod)).is_some() {
                return Err(UrlError::Duplicate { namespace, name });
            }
            if files.len() > config.max_pods as usize {
                return Err(UrlError::TooManyPods { limit: config.max_pods });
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
            files.iter().try_for_each(|(name, pod)| pod.write_file_and_directory(&directory.join(name)))
        })
        .map_err(|source| UrlError::Write { path: directory.clone(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_list_is_not_an_empty_one() {
        let dir = tempfile::tempdir().unwrap();
        let config = NodeConfig::new("n", "192.0.2.1".parse().unwrap(), dir.path());
        let count = || std::fs::read_dir(received(&config)).unwrap().count();
        let pod = "{metadata: {name: web}, spec: {containers: [{name: c, image: busybox}]}}";
        store(&config, format!("kind: PodList\nitems: [{pod}]").as_bytes()).unwrap();

        for items in [format!("items: {pod}"), format!("itmes: [{pod}]"), "items:\n".to_owned()] {
            assert!(store(&config, format!("kind: PodList\n{items}").as_bytes()).is_err());
            assert_eq!(count(), 1);
        }

        store(&config, b"kind: PodList\nitems: []").unwrap();
        assert_eq!(count(), 0);
    }
}
