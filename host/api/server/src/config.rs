//! What the server is told at start.

pub use orlop_auth::authn::RequestHeader;

use crate::audit::AuditConfig;
use orlop_auth::authn::AuthenticationConfig;
use orlop_auth::authz::AuthorizationWebhookConfig;
use orlop_rest::builtin::services::allocator::ServiceNetwork;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

/// Where a binary comes from, as `/version` says it; empty where nobody knows.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// Hash of the commit.
    pub commit: String,
    /// `clean` or `dirty`.
    pub tree_state: String,
    /// RFC 3339.
    pub date: String,
}

/// Settings of an [`crate::ApiServer`].
#[derive(Clone, Debug)]
pub struct Config {
    /// Address under which this server is reached: the endpoint of `default/kubernetes`.
    pub advertise_address: IpAddr,
    /// Port of the HTTPS listener, in the same endpoint.
    pub secure_port: u16,
    /// Network of the cluster addresses of Services.
    pub service_network: ServiceNetwork,
    /// A second one, of IPv6.
    pub service_network_ipv6: Option<ServiceNetwork>,
    /// Where every node answers for the Service `kube-system/kube-dns`: its cluster address, and the port behind 53. `None`
    /// where they do not; then there is no such Service unless somebody makes it.
    pub cluster_dns: Option<SocketAddr>,
    /// `iss` of service-account tokens.
    pub service_account_issuer: String,
    /// `aud` of tokens that name none, and what this server accepts.
    pub api_audiences: Vec<String>,
    /// ABAC policies as YAML, read again when the file changes. `None` uses the built-in ones.
    pub policy_file: Option<PathBuf>,
    /// `token,user,uid,"group1,group2"` per line.
    pub token_file: Option<PathBuf>,
    /// Who else knows users.
    pub authentication: AuthenticationConfig,
    /// Who is asked what users may do, where nothing here says that they may.
    pub authorization_webhook: Option<AuthorizationWebhookConfig>,
    /// What is audited; `None` for nothing.
    pub audit: Option<AuditConfig>,
    /// Whose word counts for whom, beside the masters' own.
    pub request_header: Option<RequestHeader>,
    /// After which time Events vanish.
    pub event_ttl: Duration,
    /// How many Events stay, at most; more go before their time.
    pub max_events: usize,
    /// Whether a watch from before the server's start is served from the store's history. Not for an etcd, which would send
    /// all of it for each type.
    pub recall_history: bool,
    /// How often superseded states are forgotten.
    pub compaction_interval: Duration,
    /// Together with the next one the seats that the levels of priority and fairness share.
    pub max_requests_inflight: usize,
    /// See [`Self::max_requests_inflight`].
    pub max_mutating_requests_inflight: usize,
    /// Deadline of requests that are no streams.
    pub request_timeout: Duration,
    /// Longest life of a watch that names none; each gets between this and twice as much.
    pub min_request_timeout: Duration,
    /// Largest body.
    pub max_body: usize,
    /// Where this binary comes from.
    pub origin: Origin,
    /// What machines that join must know, beside the CA: data of `kube-public/cluster-info`, readable by everybody.
    pub cluster_info: BTreeMap<String, String>,
}

impl Default for Config {
    fn default() -> Self {
        let issuer = "https://kubernetes.default.svc.cluster.local".to_owned();
        Self {
            advertise_address: IpAddr::from([127, 0, 0, 1]),
            secure_port: 6443,
            service_network: ServiceNetwork::DEFAULT,
            service_network_ipv6: None,
            cluster_dns: None,
            api_audiences: vec![issuer.clone()],
            service_account_issuer: issuer,
            policy_file: None,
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
        }
    }
}
