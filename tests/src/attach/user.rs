//! The requests and commands of one user of a cluster.

use crate::kubernetes::{JSON, Server, without_proxy};
use crate::{Output, author, binary, capture, eventually, succeed};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::NamedTempFile;

pub struct User {
    pub api: Server,
    directory: PathBuf,
}

impl User {
    pub fn new(bin: &Path, directory: &Path, kubeconfig: &Value) -> Result<Self> {
        Ok(Self { api: Server::new(bin, kubeconfig)?, directory: directory.to_owned() })
    }

    /// The working directory of all commands.
    pub fn dir(&self) -> &Path {
        &self.directory
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.api.kubeconfig()
    }

    /// Sends a request that must succeed.
    pub fn send(&self, method: &str, path: &str, content_type: &str, body: &Value) -> Result<Value> {
        let answer = self.api.send(method, path, content_type, body)?;
        ensure!(answer.is_success(), "{method} {path}: {}", answer.body);
        Ok(answer.body)
    }

    pub fn get(&self, path: &str) -> Result<Value> {
        self.send("GET", path, JSON, &Value::Null)
    }

    pub fn list(&self, collection: &str) -> Result<Vec<Value>> {
        Ok(serde_json::from_value(self.get(collection)?["items"].take())?)
    }

    pub fn create(&self, collection: &str, object: &Value) -> Result<Value> {
        self.send("POST", collection, JSON, object)
    }

    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        without_proxy(&mut command).current_dir(self.dir()).stdin(Stdio::null());
        command.env("KUBECONFIG", self.kubeconfig()).env("HOME", self.kubeconfig().with_file_name(""));
        command
    }

    pub fn try_kubectl(&self, args: &[&str]) -> Result<Output> {
        capture(self.api.kubectl_command().current_dir(self.dir()).args(args))
    }

    pub fn kubectl(&self, args: &[&str]) -> Result<String> {
        succeed(self.api.kubectl_command().current_dir(self.dir()).args(args))
    }

    pub fn try_apply(&self, manifest: &str) -> Result<Output> {
        let file = NamedTempFile::new()?;
        fs::write(&file, manifest)?;
        self.api.kubectl(&["apply"], file.path())
    }

    pub fn apply(&self, manifest: &str) -> Result<String> {
        let output = self.try_apply(manifest)?;
        ensure!(output.success, "`kubectl apply` failed: {}{}", output.stdout, output.stderr);
        Ok(output.stdout)
    }

    /// Returns an empty string if the value or the object is missing.
    pub fn jsonpath(&self, args: &[&str], path: &str) -> Result<String> {
        Ok(self.try_kubectl(&[&["get", &format!("--output=jsonpath={path}")], args].concat())?.stdout)
    }

    pub fn wait_for(&self, args: &[&str], path: &str, wanted: &str) -> Result<()> {
        let mut last = String::new();
        eventually(&format!("{} {path} to be `{wanted}`", args.join(" ")), || {
            last = self.jsonpath(args, path)?;
            Ok((last == wanted).then_some(()))
        })
        .with_context(|| format!("it was `{last}`"))
    }

    pub fn try_orlop(&self, args: &[&str]) -> Result<Output> {
        capture(self.command(binary()?).args(args))
    }

    pub fn orlop(&self, args: &[&str]) -> Result<String> {
        succeed(self.command(binary()?).args(args))
    }

    /// Runs `orlop plugin LINE`, which must exit with `code` and print `wanted`. Returns all its output.
    pub fn plugin(&self, line: &str, code: i32, wanted: &str) -> Result<String> {
        let mut command = self.command(binary()?);
        let output = author::configure(&mut command)?.arg("plugin").args(line.split(' ')).output()?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(
            output.status.code() == Some(code) && text.contains(wanted),
            "`orlop plugin {line}` should print `{wanted}` and exit with code {code}; {}:\n{text}",
            output.status
        );
        Ok(text)
    }
}
