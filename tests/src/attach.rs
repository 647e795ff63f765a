//! A Kubernetes control plane, its users, and `orlop attach` as a process without root.

mod process;
mod user;

pub use process::Process;
pub use user::User;

use crate::kubernetes::{ControlPlane, JSON, MERGE};
use crate::{binary, repository};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::fs::{self, Permissions};
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::{AtomicU16, Ordering};
use tempfile::TempDir;

pub const NAMESPACE: &str = "orlop-system";
const WEBHOOK_PORT: u16 = 9443;
const HEALTH_PORT: u16 = 8081;
/// Long enough for Kubernetes' components to keep their Leases while the API server restarts.
const ELECTION: [&str; 3] =
    ["--leader-elect", "--leader-elect-lease-duration=10m", "--leader-elect-renew-deadline=9m"];

/// The components that run. Each variant includes those before it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub enum Parts {
    ApiServer,
    Controllers,
    Scheduler,
}

/// Dereferences to the administrator.
pub struct Cluster {
    admin: User,
    pub control_plane: ControlPlane,
    /// Additional flags for the next start of kube-apiserver.
    pub api_server_args: Vec<String>,
    replicas: AtomicU16,
    _directory: TempDir,
}

impl Cluster {
    pub fn start(parts: Parts) -> Result<Self> {
        let policy = repository().join("tests/src/attach/audit-policy.yaml");
        let mut api_server_args = vec![
            format!("--audit-policy-file={}", policy.display()),
            "--audit-log-path=audit.log".to_owned(),
        ];
        if parts == Parts::ApiServer {
            api_server_args.push("--disable-admission-plugins=ServiceAccount".to_owned());
        }

        let mut control_plane = ControlPlane::start(&borrowed(&api_server_args))?;
        if parts >= Parts::Controllers {
            // The nodes of `add_node` send no heartbeats.
            let args = ["--node-monitor-grace-period=2h"];
            control_plane.start_controllers(&[&args[..], &ELECTION].concat())?;
        }
        if parts >= Parts::Scheduler {
            control_plane.start_scheduler(&ELECTION)?;
        }

        // The user `nobody` works here, and may be unable to read the target directory.
        let directory = tempfile::tempdir()?;
        fs::set_permissions(&directory, Permissions::from_mode(0o1777))?;
        fs::copy(binary()?, directory.path().join("orlop"))?;

        let kubeconfig = control_plane.kubeconfig(&control_plane.admin_token);
        let admin = User::new(&control_plane.bin, directory.path(), &kubeconfig)?;
        Ok(Self { admin, control_plane, api_server_args, replicas: AtomicU16::new(0), _directory: directory })
    }

    /// Kills kube-apiserver, and starts it again.
    pub fn restart_api_server(&mut self) -> Result<()> {
        self.control_plane.start_api_server(&borrowed(&self.api_server_args))
    }

    /// Creates the namespace and the ServiceAccount, unless they exist.
    pub fn service_account(&self, namespace: &str, name: &str) -> Result<User> {
        let accounts = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
        self.ensure_exists("/api/v1/namespaces", namespace)?;
        self.ensure_exists(&accounts, name)?;

        let request = self.create(&format!("{accounts}/{name}/token"), &json!({"spec": {}}))?;
        let token = request["status"]["token"].as_str().context("the TokenRequest has no token")?;
        User::new(&self.control_plane.bin, self.dir(), &self.control_plane.kubeconfig(token))
    }

    /// Adds a Ready node without a kubelet.
    pub fn add_node(&self, name: &str, labels: &Value) -> Result<()> {
        let capacity = json!({"cpu": "4", "memory": "16Gi", "pods": "1000"});
        let status = json!({"capacity": capacity, "conditions": [{"type": "Ready", "status": "True"}]});
        self.create(
            "/api/v1/nodes",
            &json!({"metadata": {"name": name, "labels": labels}, "status": status}),
        )?;

        // Admission taints every new node as not ready.
        self.send("PATCH", &format!("/api/v1/nodes/{name}"), MERGE, &json!({"spec": {"taints": null}}))
            .map(drop)
    }

    /// Starts a replica with only the documented permissions, and waits until it is ready. The first replica serves the
    /// webhooks.
    pub fn attach(&self, features: &str, args: &[&str]) -> Result<Process> {
        let host = self.service_account(NAMESPACE, "orlop")?;
        self.apply(&self.orlop(&["attach", "permissions", "--enable", features])?)?;
        for phase in ["mutating", "validating"] {
            let collection = format!("/apis/admissionregistration.k8s.io/v1/{phase}webhookconfigurations");
            self.ensure_exists(&collection, "orlop-attach")?;
        }

        let index = self.replicas.fetch_add(1, Ordering::Relaxed);
        let address = self.control_plane.netns.address();
        let health = format!("{address}:{}", HEALTH_PORT + index);
        let common = [
            "attach",
            "run",
            &format!("--enable={features}"),
            &format!("--webhook-url={}", self.webhook_url()),
            &format!("--listen={address}:{}", WEBHOOK_PORT + index),
            &format!("--health-listen={health}"),
        ];
        Process::start(self, &host, &[&common, args].concat(), Some(format!("http://{health}/readyz")))
    }

    /// The address of the first replica.
    pub fn webhook_url(&self) -> String {
        format!("https://{}:{WEBHOOK_PORT}", self.control_plane.netns.address())
    }

    /// Starts `orlop ARGS` in the background, without root.
    pub fn spawn(&self, user: &User, args: &[&str]) -> Result<Process> {
        Process::start(self, user, args, None)
    }

    /// The API server's audit events for the requests of `orlop attach run`.
    pub fn audit_events(&self) -> Result<Vec<Value>> {
        let log = fs::read_to_string(self.control_plane.dir().join("audit.log"))?;
        let complete = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        complete.map(|line| Ok(serde_json::from_str(line)?)).collect()
    }

    fn ensure_exists(&self, collection: &str, name: &str) -> Result<()> {
        let answer = self.api.send("POST", collection, JSON, &json!({"metadata": {"name": name}}))?;
        ensure!(answer.is_success() || answer.code == 409, "{collection}/{name}: {}", answer.body);
        Ok(())
    }
}

impl Deref for Cluster {
    type Target = User;

    fn deref(&self) -> &User {
        &self.admin
    }
}

fn borrowed(args: &[String]) -> Vec<&str> {
    args.iter().map(String::as_str).collect()
}
