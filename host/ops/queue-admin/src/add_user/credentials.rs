//! Gets a user's client certificate through a CertificateSigningRequest, and writes the kubeconfig.

use super::objects::{self, NAMESPACES};
use super::user::User;
use crate::Api;
use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use orlop_apimachinery::Gvr;
use orlop_client::{ApiClient, ListOptions, ResourceRef};
use orlop_keys::CERTIFICATE_ANNOTATION_PREFIX;
use orlop_pki::{Pair, Signer};
use serde_json::{Value, json};
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

static REQUESTS: Gvr = Gvr::new("certificates.k8s.io", "v1", "certificatesigningrequests");
static CONFIG_MAPS: Gvr = Gvr::new("", "v1", "configmaps");
static CLUSTER_ROLE_BINDINGS: Gvr = Gvr::new("rbac.authorization.k8s.io", "v1", "clusterrolebindings");

const SIGNING_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The client certificate in a new kubeconfig.
#[derive(Debug)]
pub struct IssuedCertificate {
    pub id: String,
    /// The date on which it expires.
    pub expiry: String,
}

/// A certificate would also give its holder the permissions of an administrator who has the same name.
pub(super) async fn check_name_is_unused(client: &dyn ApiClient, name: &str) -> Result<()> {
    let bindings = client.list(&CLUSTER_ROLE_BINDINGS, &ListOptions::default()).await;
    for binding in bindings.context("cannot list ClusterRoleBindings")?.items {
        let subjects = binding.value_at("subjects");
        ensure!(
            !subjects.as_array().into_iter().flatten().any(|it| it["kind"] == "User" && it["name"] == name),
            "the ClusterRoleBinding {} already names a user {name}; if that is the same person, use --subject {name}",
            binding.name()
        );
    }
    Ok(())
}

/// Writes a kubeconfig with a new certificate. Returns `None`, and changes nothing, if the file exists.
pub async fn write_kubeconfig(
    api: &Api,
    user: &User,
    server: Option<&str>,
    file: &Path,
) -> Result<Option<IssuedCertificate>> {
    let client = &api.0;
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
        cluster["server"] = json!(server);
    }

    // The ID is recorded before the key reaches the disk, so that every usable certificate ends with the Namespace.
    let pair = request_certificate(client, user).await?;
    let certificate =
        orlop_pki::describe(&pair.certificate).context("the signer returned an invalid certificate")?;
    let expiry = jiff::Timestamp::from_second(certificate.until)?.strftime("%F").to_string();
    let record = json!({"metadata": {"annotations": {format!("{CERTIFICATE_ANNOTATION_PREFIX}{}", certificate.id): expiry}}});
    objects::merge(client, ResourceRef::new(&NAMESPACES, "", &user.namespace), &record).await?;

    let kubeconfig = orlop_yaml::to_string(&kubeconfig(&cluster, user, &pair));
    staged.write_all(kubeconfig.as_bytes()).with_context(cannot_write)?;
    staged.commit().with_context(cannot_write)?;
    Ok(Some(IssuedCertificate { id: certificate.id, expiry }))
}

/// Returns the advertised address and the CA. The administrator's own kubeconfig may have a loopback address.
async fn read_cluster(client: &dyn ApiClient) -> Result<Value> {
    let info = client.get(ResourceRef::new(&CONFIG_MAPS, "kube-public", "cluster-info")).await?;
    let public: Value =
        orlop_yaml::from_str(info.value_at("data.kubeconfig").as_str().context("no kubeconfig")?)?;
    let cluster = &public["clusters"][0]["cluster"];

    let advertised = cluster["server"].as_str().and_then(|url| url.strip_prefix("https://"));
    let mut address: SocketAddr = advertised.context("no server")?.parse()?;
    if let Some(virtual_ip) = info.value_at("data.virtual-ip").as_str() {
        address.set_ip(virtual_ip.parse()?);
    }
    Ok(json!({
        "server": format!("https://{address}"),
        "certificate-authority-data": cluster["certificate-authority-data"],
    }))
}

fn kubeconfig(cluster: &Value, user: &User, pair: &Pair) -> Value {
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
        "apiVersion": REQUESTS.api_version(), "kind": "CertificateSigningRequest",
        "metadata": {"generateName": format!("user-{}-", user.namespace)},
        "spec": {
            "request": BASE64_STANDARD.encode(params.serialize_request(&key)?.pem()?),
            "signerName": Signer::ApiClient.name(),
            "usages": ["digital signature", "client auth"],
        },
    });
    let request = objects::create(client, ResourceRef::new(&REQUESTS, "", ""), &request).await?;

    let at = ResourceRef::new(&REQUESTS, "", request.name());
    let approval =
        json!({"status": {"conditions": [{"type": "Approved", "status": "True", "reason": "AddUser"}]}});
    objects::merge(client, at.subresource("approval"), &approval).await?;

    let deadline = Instant::now() + SIGNING_TIMEOUT;
    loop {
        let request = client.get(at).await.context("cannot read the CertificateSigningRequest")?;
        if let Some(encoded) = request.value_at("status.certificate").as_str() {
            let certificate = String::from_utf8(BASE64_STANDARD.decode(encoded)?)?;
            return Ok(Pair { certificate, key: key.serialize_pem() });
        }

        ensure!(
            Instant::now() < deadline,
            "no certificate was issued; see `kubectl describe csr {}`",
            at.name
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
