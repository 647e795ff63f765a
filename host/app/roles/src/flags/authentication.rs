//! The flags for external authentication and authorization: `--token-auth-file`, `--oidc-*`, `--authentication-*` and
//! `--authorization-webhook-*`.

use anyhow::{Context, Result, bail};
use orlop_apiserver::{
    AuthenticationConfig, AuthorizationWebhookConfig, OidcConfig, TokenIssuers, TokenWebhookConfig,
};
use std::path::PathBuf;
use std::time::Duration;

/// How often the configuration file is checked for changes, as upstream.
const PERIOD: Duration = Duration::from_secs(60);

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct AuthenticationArgs {
    /// CSV file of static tokens, with one `token,user,uid,"group1,group2"` per line
    #[arg(long, value_name = "FILE")]
    pub(crate) token_auth_file: Option<PathBuf>,
    /// AuthenticationConfiguration file (apiserver.config.k8s.io/v1) for JWT issuers, reloaded when it changes; cannot
    /// be combined with --oidc-*
    #[arg(long, value_name = "FILE")]
    pub(crate) authentication_config: Option<PathBuf>,
    /// URL of an OpenID Connect issuer whose ID tokens are accepted
    #[arg(long, value_name = "URL")]
    pub(crate) oidc_issuer_url: Option<String>,
    /// Client ID that ID tokens must have as their audience
    #[arg(long, value_name = "ID")]
    pub(crate) oidc_client_id: Option<String>,
    /// Token claim to use as the username
    #[arg(long, value_name = "CLAIM", default_value = "sub")]
    pub(crate) oidc_username_claim: String,
    /// Prefix for usernames; `-` for none [default: the issuer URL and `#`, or none for the `email` claim]
    #[arg(
        long,
        value_name = "PREFIX",
        default_value = "",
        hide_default_value = true,
        allow_hyphen_values = true
    )]
    pub(crate) oidc_username_prefix: String,
    /// Token claim that lists the user's groups
    #[arg(long, value_name = "CLAIM")]
    pub(crate) oidc_groups_claim: Option<String>,
    /// Prefix for group names
    #[arg(long, value_name = "PREFIX")]
    pub(crate) oidc_groups_prefix: Option<String>,
    /// Claim that ID tokens must have, with its value; may be repeated
    #[arg(long, value_name = "CLAIM=VALUE", value_delimiter = ',')]
    pub(crate) oidc_required_claim: Vec<String>,
    /// Comma-separated signing algorithms to accept
    #[arg(long, value_name = "ALGORITHM", value_delimiter = ',', default_value = "RS256")]
    pub(crate) oidc_signing_algs: Vec<String>,
    /// CA file (PEM) for verifying the issuer [default: the host's CAs]
    #[arg(long, value_name = "FILE")]
    pub(crate) oidc_ca_file: Option<PathBuf>,
    /// Kubeconfig of a webhook that authenticates bearer tokens that the cluster does not know
    #[arg(long, value_name = "FILE")]
    pub(crate) authentication_token_webhook_config_file: Option<PathBuf>,
    /// How long to cache the responses of the token webhook
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = super::duration::duration)]
    pub(crate) authentication_token_webhook_cache_ttl: Duration,
    /// Kubeconfig of a webhook that authorizes requests that no built-in authorizer allows
    #[arg(long, value_name = "FILE")]
    pub(crate) authorization_webhook_config_file: Option<PathBuf>,
    /// How long to cache "allowed" responses of the authorization webhook
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = super::duration::duration)]
    pub(crate) authorization_webhook_cache_authorized_ttl: Duration,
    /// How long to cache "denied" responses of the authorization webhook
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = super::duration::duration)]
    pub(crate) authorization_webhook_cache_unauthorized_ttl: Duration,
}

impl AuthenticationArgs {
    pub(crate) fn read(&self) -> Result<AuthenticationConfig> {
        let issuers = match (self.oidc()?, &self.authentication_config) {
            (Some(_), Some(_)) => bail!("--authentication-config cannot be combined with the --oidc-* flags"),
            (Some(oidc), None) => TokenIssuers::Oidc(Box::new(oidc)),
            (None, Some(path)) => TokenIssuers::File { path: path.clone(), period: PERIOD },
            (None, None) => TokenIssuers::None,
        };
        let webhook = self.authentication_token_webhook_config_file.clone().map(|kubeconfig| {
            TokenWebhookConfig { kubeconfig, cache_ttl: self.authentication_token_webhook_cache_ttl }
        });
        Ok(AuthenticationConfig { issuers, webhook })
    }

    pub(crate) fn authorization(&self) -> Option<AuthorizationWebhookConfig> {
        let kubeconfig = self.authorization_webhook_config_file.clone()?;
        Some(AuthorizationWebhookConfig {
            kubeconfig,
            authorized_ttl: self.authorization_webhook_cache_authorized_ttl,
            unauthorized_ttl: self.authorization_webhook_cache_unauthorized_ttl,
        })
    }

    fn oidc(&self) -> Result<Option<OidcConfig>> {
        let (issuer_url, client_id) = match (&self.oidc_issuer_url, &self.oidc_client_id) {
            (Some(issuer), Some(client)) => (issuer.clone(), client.clone()),
            (None, None) if self.oidc_groups_claim.is_none() && self.oidc_required_claim.is_empty() => {
                return Ok(None);
            }
            _ => {
                bail!("the --oidc-* flags require both --oidc-issuer-url and --oidc-client-id")
            }
        };
        let required_claims = self.oidc_required_claim.iter().map(|claim| {
            let pair = claim.split_once('=').filter(|(name, _)| !name.is_empty());
            let (name, value) =
                pair.with_context(|| format!("invalid --oidc-required-claim {claim}: expected CLAIM=VALUE"))?;
            Ok((name.to_owned(), value.to_owned()))
        });
        let certificate_authority = match &self.oidc_ca_file {
            Some(file) => std::fs::read_to_string(file)
                .with_context(|| format!("cannot read --oidc-ca-file {}", file.display()))?,
            None => String::new(),
        };
        Ok(Some(OidcConfig {
            issuer_url,
            client_id,
            username_claim: self.oidc_username_claim.clone(),
            username_prefix: self.oidc_username_prefix.clone(),
            groups_claim: self.oidc_groups_claim.clone().unwrap_or_default(),
            groups_prefix: self.oidc_groups_prefix.clone().unwrap_or_default(),
            required_claims: required_claims.collect::<Result<_>>()?,
            signing_algs: self.oidc_signing_algs.clone(),
            certificate_authority,
        }))
    }
}
