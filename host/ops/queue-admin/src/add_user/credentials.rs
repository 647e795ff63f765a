//! Gets a user's client certificate through a CertificateSigningRequest, and writes the kubeconfig.

use super::objects;
use super::user::User;
use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use kube::config::Kubeconfig;
use orlop_client::{Api, ApiClient, Patch};
use orlop_keys::CERTIFICATE_ANNOTATION_PREFIX;
use orlop_pki::{Pair, Signer};
use orlop_types::certificates::v1::CertificateSigningRequest;
use orlop_types::core::v1::{ConfigMap, Namespace};
use orlop_types::prelude::*;
use orlop_types::rbac::v1::ClusterRoleBinding;
use orlop_types::resources::CERTIFICATE_SIGNING_REQUESTS;
use serde::Serialize;
use serde_json::{Value, json};
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

const SIGNING_TIMEOUT: Duration = Duration::from_secs(30);

/// The client certificate in a new kubeconfig.
#[derive(Debug)]
pub struct IssuedCertificate {
    pub id: String,
    /// The date on which it expires.
    pub expiry: String,
}

/// The cluster entry of a new kubeconfig.
#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct Cluster {
    server: String,
    certificate_authority_data: Option<String>,
}

/// A certificate would also give its holder the permissions of an administrator who has the same name.
pub(super) async fn check_name_is_unused(client: &dyn ApiClient, name: &str) -> Result<()> {
    let bindings = Api::<ClusterRoleBinding>::all(client).list().await;
    for binding in bindings.context("cannot list ClusterRoleBindings")? {
        ensure!(
            !binding.subjects.iter().flatten().any(|subject| subject.kind == "User" && subject.name == name),
            "the ClusterRoleBinding {} already names a user {name}; if that is the same person, use --subject {name}",
            binding.name()
        );
    }
    Ok(())
}

/// Writes a kubeconfig with a new certificate. Returns `None`, and changes nothing, if the file exists.
pub async fn write_kubeconfig(
    client: &dyn ApiClient,
    user: &User,
    server: Option<&str>,
    file: &Path,
) -> Result<Option<IssuedCertificate>> {
    if file.is_file() {
        return Ok(None);
    }
    ensure!(
        !file.exists() && file != Path::new("-"),
        "--output must name a new file, not {}",
        file.display()
    );

    let cannot_write = || format!("cannot write {}", file.display());
    let path = std::path::absolute(file).with_context(cannot_write)?;
    let mut staged =
        orlop_durable::StagedFile::create(&path, orlop_durable::PRIVATE).with_context(cannot_write)?;

    let mut cluster =
        read_cluster(client).await.context("cannot read the ConfigMap kube-public/cluster-info")?;
    if let Some(server) = server {
        server.clone_into(&mut cluster.server);
    }

    // The ID is recorded before the key reaches the disk, so that every usable certificate ends with the Namespace.
    let pair = request_certificate(client, user).await?;
    let certificate =
        orlop_pki::describe(&pair.certificate).context("the signer returned an invalid certificate")?;
    let expiry = jiff::Timestamp::from_second(certificate.until)?.strftime("%F").to_string();
    let record = json!({"metadata": {"annotations": {format!("{CERTIFICATE_ANNOTATION_PREFIX}{}", certificate.id): expiry}}});
    objects::update(Api::<Namespace>::all(client), &user.namespace, Patch::merge(record)).await?;

    let kubeconfig = orlop_yaml::to_string(&kubeconfig(&cluster, user, &pair));
    staged.write_all(kubeconfig.as_bytes()).with_context(cannot_write)?;
    staged.commit().with_context(cannot_write)?;
    Ok(Some(IssuedCertificate { id: certificate.id, expiry }))
}

/// Returns the advertised address and the CA. The administrator's own kubeconfig may have a loopback address.
async fn read_cluster(client: &dyn ApiClient) -> Result<Cluster> {
    let info = Api::<ConfigMap>::namespaced(client, "kube-public").get("cluster-info").await?;
    let mut data = info.data.unwrap_or_default();
    let public = Kubeconfig::from_yaml(&data.remove("kubeconfig").context("no kubeconfig")?)?;
    let cluster = public.clusters.into_iter().next().and_then(|entry| entry.cluster).unwrap_or_default();

    let advertised = cluster.server.as_ref().and_then(|url| url.strip_prefix("https://"));
    let mut address: SocketAddr = advertised.context("no server")?.parse()?;
    if let Some(virtual_ip) = data.get("virtual-ip") {
        address.set_ip(virtual_ip.parse()?);
    }
    Ok(Cluster {
        server: format!("https://{address}"),
        certificate_authority_data: cluster.certificate_authority_data,
    })
}

fn kubeconfig(cluster: &Cluster, user: &User, pair: &Pair) -> Value {
    let context = format!("{}@orlop", user.name);
    json!({
        "apiVersion": "v1", "kind": "Config",
        "clusters": [{"name": "orlop", "cluster": cluster}],
        "users": [{"name": user.name, "user": {
            "client-certificate-data": BASE64_STANDARD.encode(&pair.certificate),
            "client-key-data": BASE64_STANDARD.encode(&pair.key),
        }}],
        "contexts": [{"name": context, "context": {"cluster": "orlop", "user": user.name, "namespace": user.namespace}}],
        "current-context": context,
    })
}

async fn request_certificate(client: &dyn ApiClient, user: &User) -> Result<Pair> {
    let key = rcgen::KeyPair::generate()?;
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::CommonName, user.name.as_str());

    let request = json!({
        "apiVersion": CERTIFICATE_SIGNING_REQUESTS.api_version(), "kind": "CertificateSigningRequest",
        "metadata": {"generateName": format!("user-{}-", user.namespace)},
        "spec": {
            "request": BASE64_STANDARD.encode(params.serialize_request(&key)?.pem()?),
            "signerName": Signer::ApiClient.name(),
            "usages": ["digital signature", "client auth"],
        },
    });
    let requests = Api::<CertificateSigningRequest>::all(client);
    let request = objects::create(requests, "", &request).await?;
    let name = request.name();

    let approval =
        json!({"status": {"conditions": [{"type": "Approved", "status": "True", "reason": "AddUser"}]}});
    objects::update(requests.subresource("approval"), name, Patch::merge(approval)).await?;

    let issued = requests.wait_until(name, SIGNING_TIMEOUT, |request| request?.status?.certificate).await;
    let certificate = issued
        .context("cannot read the CertificateSigningRequest")?
        .with_context(|| format!("no certificate was issued; see `kubectl describe csr {name}`"))?;
    Ok(Pair { certificate: String::from_utf8(certificate.0)?, key: key.serialize_pem() })
}
