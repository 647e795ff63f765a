//! The programs of Kubernetes' control plane, with the flags and the files that they need to work together.
//!
//! `tests/versus` includes this file. It cannot depend on this library, whose features would make a release build
//! compile the binary's dependencies again.

use anyhow::Result;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

pub(crate) const API_PORT: u16 = 6443;

const SERVING_FLAGS: &[&str] = &["--tls-cert-file=serving.crt", "--tls-private-key-file=serving.key"];
const CLIENT_FLAGS: &[&str] = &["--kubeconfig=kubeconfig"];

/// A program that runs in the directory of [`write_credentials`], in the network namespace of the others.
pub(crate) struct Component {
    pub(crate) program: &'static str,
    pub(crate) flags: &'static [&'static [&'static str]],
}

pub(crate) const ETCD: Component = Component { program: "etcd", flags: &[&["--data-dir=etcd"]] };

pub(crate) const API_SERVER: Component = Component {
    program: "kube-apiserver",
    flags: &[
        SERVING_FLAGS,
        &[
            "--etcd-servers=http://127.0.0.1:2379",
            "--client-ca-file=ca.crt",
            "--authorization-mode=Node,RBAC",
            "--service-account-key-file=sa.pub",
            "--service-account-signing-key-file=sa.key",
            "--service-account-issuer=https://kubernetes.default.svc",
            "--service-cluster-ip-range=10.96.0.0/16",
        ],
    ],
};

pub(crate) const CONTROLLER_MANAGER: Component = Component {
    program: "kube-controller-manager",
    flags: &[
        SERVING_FLAGS,
        CLIENT_FLAGS,
        &[
            "--service-account-private-key-file=sa.key",
            "--root-ca-file=ca.crt",
            "--flex-volume-plugin-dir=flex",
        ],
    ],
};

pub(crate) const SCHEDULER: Component =
    Component { program: "kube-scheduler", flags: &[SERVING_FLAGS, CLIENT_FLAGS] };

impl Component {
    /// Returns its own flags, followed by `extra`.
    pub(crate) fn args<'a>(&self, extra: &[&'a str]) -> Vec<&'a str> {
        let mut args = self.flags.concat();
        args.extend(extra);
        args
    }
}

/// Writes a CA, the keys and the administrator's kubeconfig. The certificates are valid for loopback and for `hosts`.
pub(crate) fn write_credentials(directory: &Path, hosts: &[&str]) -> Result<()> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
    fs::write(directory.join("ca.crt"), ca.pem())?;

    let hosts: Vec<String> = ["127.0.0.1"].iter().chain(hosts).map(ToString::to_string).collect();
    for name in ["serving", "admin"] {
        let mut params = CertificateParams::new(hosts.clone())?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, "system:masters");
        let key = KeyPair::generate()?;
        fs::write(directory.join(format!("{name}.crt")), params.signed_by(&key, &ca)?.pem())?;
        fs::write(directory.join(format!("{name}.key")), key.serialize_pem())?;
    }

    let signing_key = KeyPair::generate()?;
    fs::write(directory.join("sa.key"), signing_key.serialize_pem())?;
    fs::write(directory.join("sa.pub"), signing_key.public_key_pem())?;

    let cluster =
        json!({"server": format!("https://127.0.0.1:{API_PORT}"), "certificate-authority": "ca.crt"});
    let admin = json!({"client-certificate": "admin.crt", "client-key": "admin.key"});
    Ok(fs::write(directory.join("kubeconfig"), kubeconfig(&cluster, &admin).to_string())?)
}

pub(crate) fn kubeconfig(cluster: &Value, user: &Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "local", "cluster": cluster}],
        "users": [{"name": "user", "user": user}],
        "contexts": [{"name": "local", "context": {"cluster": "local", "user": "user"}}],
        "current-context": "local",
    })
}
