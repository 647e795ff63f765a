//! A blocking client for an API server, Kubernetes' or Orlop's.

use super::without_proxy;
use crate::{Output, capture};
use anyhow::{Context, Result};
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;
use tokio::runtime::Runtime;

pub const JSON: &str = "application/json";
pub const APPLY: &str = "application/apply-patch+yaml";
pub const MERGE: &str = "application/merge-patch+json";

pub struct Answer {
    pub code: u16,
    pub warnings: Vec<String>,
    pub body: Value,
}

impl Answer {
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.code)
    }
}

/// An API server, as one user sees it.
pub struct Server {
    client: kube::Client,
    runtime: Runtime,
    kubectl: PathBuf,
    /// Holds the kubeconfig and kubectl's cache.
    home: TempDir,
}

impl Server {
    pub fn new(bin: &Path, kubeconfig: &Value) -> Result<Self> {
        // A second installation would be the same provider.
        let _ = orlop_pki::crypto_provider().install_default();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let client = runtime.block_on(async {
            let parsed: Kubeconfig = serde_json::from_value(kubeconfig.clone())?;
            let mut config =
                kube::Config::from_custom_kubeconfig(parsed, &KubeConfigOptions::default()).await?;
            config.proxy_url = None;
            anyhow::Ok(kube::Client::try_from(config)?)
        })?;
        let server = Self { client, runtime, kubectl: bin.join("kubectl"), home: tempfile::tempdir()? };
        fs::write(server.kubeconfig(), kubeconfig.to_string())?;
        Ok(server)
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.home.path().join("kubeconfig")
    }

    /// Sends a request as the field manager `differential`, unless the path names another.
    pub fn send(&self, method: &str, path: &str, content_type: &str, body: &Value) -> Result<Answer> {
        let body = if body.is_null() { Vec::new() } else { serde_json::to_vec(body)? };
        let request = || {
            let request = http::Request::builder().method(method).uri(path);
            request
                .header("content-type", content_type)
                .header("user-agent", "differential")
                .body(body.clone().into())
        };
        self.runtime.block_on(async {
            let response = match self.client.send(request()?).await {
                Ok(response) => response,
                // The server has closed a connection that was idle while kubectl worked.
                Err(_) => self.client.send(request()?).await.with_context(|| format!("{method} {path}"))?,
            };
            let (head, body) = response.into_parts();
            let warnings = head.headers.get_all("warning").iter().map(|warning| {
                let text = String::from_utf8_lossy(warning.as_bytes());
                let quoted = text.trim_start_matches("299 - ");
                serde_json::from_str(quoted).unwrap_or_else(|_| quoted.to_owned())
            });
            let body = serde_json::from_slice(&body.collect_bytes().await?).unwrap_or_default();
            Ok(Answer { code: head.status.as_u16(), warnings: warnings.collect(), body })
        })
    }

    pub fn get(&self, path: &str) -> Result<Answer> {
        self.send("GET", path, JSON, &Value::Null)
    }

    /// Returns a response that is not JSON, or else the error.
    pub fn text(&self, path: &str) -> String {
        let read = async {
            let request = http::Request::get(path).body(Vec::new())?;
            anyhow::Ok(self.client.request_text(request).await?)
        };
        self.runtime.block_on(read).unwrap_or_else(|error| error.to_string())
    }

    pub fn kubectl_command(&self) -> Command {
        let mut command = Command::new(&self.kubectl);
        without_proxy(&mut command).env("KUBECONFIG", self.kubeconfig()).env("HOME", self.home.path());
        command.env("KUBECTL_EXTERNAL_DIFF", "diff -U0 -N").env("GOGC", "400").stdin(Stdio::null());
        command
    }

    /// Runs kubectl on a manifest.
    pub fn kubectl(&self, args: &[&str], manifest: &Path) -> Result<Output> {
        capture(self.kubectl_command().args(args).arg("--filename").arg(manifest))
    }
}
