//! Builds and installs the policies of one variant. The policy with the number N bans the name `banned-N`.

use super::NAMESPACE;
use crate::client::{Client, Request};
use crate::cluster::Cluster;
use crate::options::{System, Variant};
use crate::{orlop, process};
use anyhow::Result;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";
/// The sources have it in place of a policy's number.
const PLACEHOLDER: &str = "NUMBER";

pub(super) struct Policies {
    pub(super) variant: Variant,
    pub(super) count: usize,
    binary: PathBuf,
    directory: TempDir,
}

impl Policies {
    /// Writes the source files. It builds the first one, so that its interpreter is in the user's cache, and every
    /// Go project.
    pub(super) fn build(variant: Variant, count: usize, binary: &Path) -> Result<Self> {
        let count = match variant {
            Variant::None | Variant::LargePodNone => 0,
            Variant::LargePod => 1,
            _ => count,
        };
        let policies = Self { variant, count, binary: binary.to_owned(), directory: tempfile::tempdir()? };
        let Some((extension, source)) = source(variant) else { return Ok(policies) };

        for number in 0..count {
            let name = format!("p{number}");
            let mut file = policies.directory.path().join(format!("{name}.{extension}"));
            if variant == Variant::Go {
                process::output(policies.command().args(["new", &name, "--lang=go", "--kind=admission"]))?;
                file = policies.directory.path().join(name).join("plugin.go");
            }
            fs::write(file, source.replace(PLACEHOLDER, &number.to_string()))?;

            if number == 0 || variant == Variant::Go {
                process::output(policies.command().args(["build", &policies.path(number)]))?;
            }
        }
        Ok(policies)
    }

    /// Returns a policy's file or project.
    fn path(&self, number: usize) -> String {
        match source(self.variant) {
            Some((extension, _)) if self.variant != Variant::Go => format!("p{number}.{extension}"),
            _ => format!("p{number}"),
        }
    }

    /// Unlike [`orlop::plugin`], it has the user's caches and no time limit.
    fn command(&self) -> Command {
        let mut command = Command::new(&self.binary);
        command.current_dir(self.directory.path()).arg("plugin");
        command
    }

    pub(super) async fn install(&self, cluster: &Cluster, system: System) -> Result<()> {
        if self.variant == Variant::Lookup {
            self.create_rules(&cluster.client).await?;
        }

        for number in 0..self.count {
            if system == System::Kubernetes || self.variant == Variant::Cel {
                self.install_cel(&cluster.client, number).await?;
            } else {
                self.install_plugin(cluster.host.directory(), number)?;
            }
            // `plugin apply` blocks, so a signal is noticed only here.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn create_rules(&self, client: &Client) -> Result<()> {
        let data: Value = (0..self.count).map(|n| (format!("p{n}"), format!("banned-{n}"))).collect();
        let rules =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "rules"}, "data": data});
        client
            .send(&Request::create(&format!("/api/v1/namespaces/{NAMESPACE}/configmaps"), &rules))
            .await
            .map(drop)
    }

    fn install_plugin(&self, host: &Path, number: usize) -> Result<()> {
        let mut command = self.command();
        command.env("KUBECONFIG", host.join("data/admin.kubeconfig"));
        command.env("ORLOP_CONFIG", host.join(orlop::CONFIG));
        process::output(command.args(["apply", "--grant", &self.path(number)])).map(drop)
    }

    async fn install_cel(&self, client: &Client, number: usize) -> Result<()> {
        let mut expression = format!("!('banned-{number}' in object.metadata.?labels.orValue({{}}))");
        if self.variant != Variant::LargePod {
            expression +=
                &format!(" && !object.spec.containers.exists(c, c.image.startsWith('banned-{number}/'))");
        }

        let name = format!("p{number}");
        let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
        let policy = json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicy",
            "metadata": {"name": name},
            "spec": {
                "matchConstraints": {"resourceRules": [rule]},
                "validations": [{"expression": expression, "message": format!("banned-{number} is not allowed")}],
            },
        });
        let binding = json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingAdmissionPolicyBinding",
            "metadata": {"name": name},
            "spec": {"policyName": name, "validationActions": ["Deny"]},
        });

        client.send(&Request::create(&format!("{ADMISSION}/validatingadmissionpolicies"), &policy)).await?;
        client
            .send(&Request::create(&format!("{ADMISSION}/validatingadmissionpolicybindings"), &binding))
            .await?;
        Ok(())
    }
}

/// Returns the extension and the text of the policies, if they are plugins.
const fn source(variant: Variant) -> Option<(&'static str, &'static str)> {
    match variant {
        Variant::SharedImage | Variant::OwnImage => Some(("py", include_str!("validate.py"))),
        Variant::LargePod => Some(("py", include_str!("label.py"))),
        Variant::Mutate => Some(("py", include_str!("mutate.py"))),
        Variant::Lookup => Some(("py", include_str!("lookup.py"))),
        Variant::Typescript => Some(("ts", include_str!("validate.ts"))),
        Variant::Rego => Some(("rego", include_str!("validate.rego"))),
        Variant::Go => Some(("go", include_str!("validate.go"))),
        Variant::None | Variant::LargePodNone | Variant::Cel => None,
    }
}
