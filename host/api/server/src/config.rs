//! The configuration of the API server.

pub use orlop_auth::authn::RequestHeader;

use crate::audit::AuditConfig;
use orlop_auth::authn::AuthenticationConfig;
use orlop_auth::authz::AuthorizationWebhookConfig;
use orlop_policy_file::PolicyFile;
use orlop_rest::builtin::services::allocator::ServiceNetwork;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

/// The build information in `/version`. Unknown fields are empty.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// The commit hash.
    pub commit: String,
    /// `clean` or `dirty`.
    pub tree_state: String,
    /// In RFC 3339 format.
    pub date: String,
}

/// Settings of an [`crate::ApiServer`].
#[derive(Clone, Debug)]
pub struct Config {
    /// The address that clients reach this server at. It is the endpoint of `default/kubernetes`.
    pub advertise_address: IpAddr,
    /// The masters' virtual IP, which any Service may use as an external IP.
    pub virtual_ip: Option<IpAddr>,
    /// The node name of this master, which is published in its Lease.
    pub node_name: String,
    /// The port of the HTTPS listener, which is published in the same endpoint.
    pub secure_port: u16,
    /// The CIDR for the cluster IPs of Services.
    pub service_network: ServiceNetwork,
    /// An additional IPv6 CIDR for Services.
    pub service_network_ipv6: Option<ServiceNetwork>,
    /// The cluster IP of the Service `kube-system/kube-dns`, and the port on each node that port 53 maps to. `None` if
    /// the nodes do not serve DNS, in which case the Service is not created.
    pub cluster_dns: Option<SocketAddr>,
    /// The `iss` claim of service account tokens.
    pub service_account_issuer: String,
    /// The audiences that this server accepts, and the default `aud` claim of tokens.
    pub api_audiences: Vec<String>,
    /// ABAC policies in YAML, reloaded when the file changes.
    pub policy_file: PolicyFile,
    /// Static tokens, with one `token,user,uid,"group1,group2"` per line.
    pub token_file: Option<PathBuf>,
    /// The external authenticators.
    pub authentication: AuthenticationConfig,
    /// The webhook that is consulted if no local authorizer allows a request.
    pub authorization_webhook: Option<AuthorizationWebhookConfig>,
    /// `None` disables audit logging.
    pub audit: Option<AuditConfig>,
    /// The front proxies that may assert user identities, in addition to the masters' own.
    pub request_header: Option<RequestHeader>,
    /// How long Events are kept.
    pub event_ttl: Duration,
    /// The maximum number of Events. Any excess is deleted early.
    pub max_events: usize,
    /// Whether a watch from before the server's start is served from the store's history. Disable this for etcd, which
    /// would send the whole history for each type.
    pub recall_history: bool,
    /// How often old revisions are compacted.
    pub compaction_interval: Duration,
    /// Added to [`Self::max_mutating_requests_inflight`], this is the number of seats that all priority levels share.
    pub max_requests_inflight: usize,
    /// See [`Self::max_requests_inflight`].
    pub max_mutating_requests_inflight: usize,
    /// The timeout of non-streaming requests.
    pub request_timeout: Duration,
    /// A watch without its own timeout lasts between one and two times this long.
    pub min_request_timeout: Duration,
    /// The size limit of request bodies, in bytes.
    pub max_body: usize,
    /// The build information of this binary.
    pub origin: Origin,
    /// The information that joining nodes need besides the CA. It is published in `kube-public/cluster-info`, which
    /// anyone can read.
    pub cluster_info: BTreeMap<String, String>,
    /// The annotations with which a new cluster's namespace `kube-system` is created.
    pub system_annotations: BTreeMap<String, String>,
    /// Further DNS names and IP addresses in the serving certificate. Nodes get no certificate for them.
    pub aliases: Vec<String>,
}

impl Default for Config {
    fn default() -> Self {
        let issuer = "https://kubernetes.default.svc.cluster.local".to_owned();
        Self {
            advertise_address: IpAddr::from([127, 0, 0, 1]),
            virtual_ip: None,
            node_name: String::new(),
            secure_port: 6443,
            service_network: ServiceNetwork::DEFAULT,
            service_network_ipv6: None,
            cluster_dns: None,
            api_audiences: vec![issuer.clone()],
            service_account_issuer: issuer,
            policy_file: PolicyFile::default(),
            token_file: None,
            authentication: AuthenticationConfig::default(),
            authorization_webhook: None,
            audit: None,
            request_header: None,
            event_ttl: Duration::from_secs(3600),
            max_events: usize::MAX,
            recall_history: true,
            compaction_interval: Duration::from_secs(300),
            max_requests_inflight: 400,
            max_mutating_requests_inflight: 200,
            request_timeout: Duration::from_secs(60),
            min_request_timeout: Duration::from_secs(1800),
            max_body: 3 * 1024 * 1024,
            origin: Origin::default(),
            cluster_info: BTreeMap::new(),
            system_annotations: BTreeMap::new(),
            aliases: Vec::new(),
        }
    }
}
