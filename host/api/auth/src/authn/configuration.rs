//! The configuration of external authenticators: flags, and `apiserver.config.k8s.io/v1 AuthenticationConfiguration`.
//!
//! Source: `apiserver/pkg/apis/apiserver/validation`.

use super::jwt::Issuer;
use crate::configuration::{self, Configuration, ConfigurationError};
use http::Uri;
use jsonwebtoken::Algorithm;
use orlop_apimachinery::field::{Path, duplicate, forbidden, invalid, required, too_many};
use orlop_apimachinery::status::Cause;
use orlop_client::https::KubeconfigError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// The maximum number of issuers.
const MAX_ISSUERS: usize = 64;
const VERSIONS: [&str; 3] =
    ["apiserver.config.k8s.io/v1", "apiserver.config.k8s.io/v1beta1", "apiserver.config.k8s.io/v1alpha1"];
const ALGORITHMS: [(&str, Algorithm); 8] = [
    ("RS256", Algorithm::RS256),
    ("RS384", Algorithm::RS384),
    ("RS512", Algorithm::RS512),
    ("ES256", Algorithm::ES256),
    ("ES384", Algorithm::ES384),
    ("PS256", Algorithm::PS256),
    ("PS384", Algorithm::PS384),
    ("PS512", Algorithm::PS512),
];

/// The authenticators outside the cluster.
#[derive(Clone, Debug, Default)]
pub struct AuthenticationConfig {
    /// The external token issuers.
    pub issuers: TokenIssuers,
    /// The webhook that reviews unknown tokens.
    pub webhook: Option<TokenWebhookConfig>,
}

/// The source of the issuer configuration.
#[derive(Clone, Debug, Default)]
pub enum TokenIssuers {
    /// There are no external issuers.
    #[default]
    None,
    /// On the command line.
    Oidc(Box<OidcConfig>),
    /// In a file, which is read again when it changes.
    File {
        /// `AuthenticationConfiguration`
        path: PathBuf,
        /// How often the file is checked for changes.
        period: Duration,
    },
}

/// One issuer, from the `--oidc-*` flags.
#[derive(Clone, Debug, Default)]
pub struct OidcConfig {
    /// `iss`
    pub issuer_url: String,
    /// `aud`
    pub client_id: String,
    /// The claim that holds the user name.
    pub username_claim: String,
    /// The prefix of user names. `-` means none. Empty means the issuer's URL, unless the claim is `email`.
    pub username_prefix: String,
    /// The claim that has the groups; empty for none.
    pub groups_claim: String,
    /// The prefix of group names.
    pub groups_prefix: String,
    /// Claims that must have these values.
    pub required_claims: Vec<(String, String)>,
    /// The accepted signature algorithms, such as `RS256`.
    pub signing_algs: Vec<String>,
    /// The issuer's CAs as PEM. Empty means the system's CAs.
    pub certificate_authority: String,
}

/// A webhook that receives `TokenReview` requests.
#[derive(Clone, Debug)]
pub struct TokenWebhookConfig {
    /// The kubeconfig with the webhook's address and credentials.
    pub kubeconfig: PathBuf,
    /// How long its responses are cached.
    pub cache_ttl: Duration,
}

/// An invalid configuration of an external authenticator. The operator must fix it.
#[derive(Debug, thiserror::Error)]
pub enum AuthenticationError {
    /// The file cannot be used.
    #[error("invalid authentication configuration")]
    File(#[source] ConfigurationError),
    /// The flags are invalid.
    #[error("invalid --oidc-* flags: {errors}")]
    Oidc {
        /// All validation errors.
        errors: String,
    },
    /// The kubeconfig of the webhook cannot be used.
    #[error("invalid token webhook configuration")]
    Webhook(#[source] KubeconfigError),
}

/// Invalid issuer settings, from the flags or from the file.
#[derive(Debug, PartialEq, thiserror::Error)]
enum IssuersError {
    #[error("unsupported signing alg: {name:?}, supported are {}", ALGORITHMS.map(|known| known.0).join(", "))]
    UnsupportedAlgorithm { name: String },
    #[error("{}", configuration::join_errors(errors))]
    Invalid { errors: Vec<Cause> },
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Body {
    api_version: String,
    kind: String,
    jwt: Vec<JwtBody>,
    anonymous: Option<Anonymous>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct JwtBody {
    pub(super) issuer: IssuerBody,
    pub(super) claim_validation_rules: Vec<ClaimRule>,
    pub(super) claim_mappings: ClaimMappings,
    pub(super) user_validation_rules: Vec<UserRule>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct IssuerBody {
    pub(super) url: String,
    #[serde(rename = "discoveryURL")]
    pub(super) discovery_url: String,
    pub(super) certificate_authority: String,
    pub(super) audiences: Vec<String>,
    audience_match_policy: String,
    egress_selector_type: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ClaimRule {
    pub(super) claim: String,
    pub(super) required_value: String,
    pub(super) expression: String,
    pub(super) message: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ClaimMappings {
    pub(super) username: Mapping,
    pub(super) groups: Mapping,
    pub(super) uid: PlainMapping,
    pub(super) extra: Vec<ExtraMapping>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Mapping {
    pub(super) claim: String,
    pub(super) prefix: Option<String>,
    pub(super) expression: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PlainMapping {
    pub(super) claim: String,
    pub(super) expression: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ExtraMapping {
    pub(super) key: String,
    pub(super) value_expression: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct UserRule {
    pub(super) expression: String,
    pub(super) message: String,
}

/// The paths that accept anonymous requests.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Anonymous {
    enabled: bool,
    conditions: Vec<Condition>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Condition {
    path: String,
}

/// The validated and compiled configuration.
#[derive(Default)]
pub(super) struct Issuers {
    pub(super) all: Vec<Issuer>,
    anonymous: Option<Anonymous>,
}

impl TokenIssuers {
    /// `own` is the issuer of the cluster's own tokens.
    pub(super) fn read(&self, own: &str) -> Result<Issuers, AuthenticationError> {
        match self {
            Self::None => Ok(Issuers::default()),
            Self::Oidc(oidc) => {
                let fault = |error: IssuersError| AuthenticationError::Oidc { errors: error.to_string() };
                let algorithms = algorithms(&oidc.signing_algs).map_err(fault)?;
                let jwt = vec![oidc.to_jwt()];
                Issuers::new(Body { jwt, ..Body::default() }, &algorithms, own).map_err(fault)
            }
            Self::File { path, .. } => {
                let invalid = |errors| {
                    AuthenticationError::File(ConfigurationError::Invalid { path: path.clone(), errors })
                };
                let read = configuration::read::<Body>(path, "AuthenticationConfiguration", &VERSIONS);
                let Configuration { object, unknown } = read.map_err(AuthenticationError::File)?;
                if !unknown.is_empty() {
                    return Err(invalid(format!("unknown field {}", unknown.join(", "))));
                }
                Issuers::new(object, &ALGORITHMS.map(|(_, algorithm)| algorithm), own)
                    .map_err(|error| invalid(error.to_string()))
            }
        }
    }
}

fn algorithms(names: &[String]) -> Result<Vec<Algorithm>, IssuersError> {
    let found = names.iter().map(|name| {
        let known = ALGORITHMS.iter().find(|(known, _)| known == name);
        let known = known.map(|(_, algorithm)| *algorithm);
        known.ok_or_else(|| IssuersError::UnsupportedAlgorithm { name: name.clone() })
    });
    found.collect()
}

impl OidcConfig {
    fn to_jwt(&self) -> JwtBody {
        let prefix = match self.username_prefix.as_str() {
            "" if self.username_claim != "email" => format!("{}#", self.issuer_url),
            "-" => String::new(),
            prefix => prefix.to_owned(),
        };
        let mapping = |claim: &str, prefix: String| Mapping {
            claim: claim.to_owned(),
            prefix: Some(prefix),
            expression: String::new(),
        };
        let rules = self.required_claims.iter().map(|(claim, value)| ClaimRule {
            claim: claim.clone(),
            required_value: value.clone(),
            ..ClaimRule::default()
        });
        JwtBody {
            issuer: IssuerBody {
                url: self.issuer_url.clone(),
                audiences: vec![self.client_id.clone()],
                certificate_authority: self.certificate_authority.clone(),
                ..IssuerBody::default()
            },
            claim_validation_rules: rules.collect(),
            claim_mappings: ClaimMappings {
                username: mapping(&self.username_claim, prefix),
                groups: mapping(&self.groups_claim, self.groups_prefix.clone()),
                ..ClaimMappings::default()
            },
            user_validation_rules: Vec::new(),
        }
    }
}

impl Issuers {
    fn new(body: Body, algorithms: &[Algorithm], own: &str) -> Result<Self, IssuersError> {
        let (root, mut errors, mut all) = (Path::new("jwt"), Vec::new(), Vec::new());
        if body.jwt.len() > MAX_ISSUERS {
            return Err(IssuersError::Invalid { errors: vec![too_many(&root, body.jwt.len(), MAX_ISSUERS)] });
        }
        let mut seen = BTreeSet::new();
        for (index, one) in body.jwt.iter().enumerate() {
            let path = root.index(index);
            check_issuer(&one.issuer, own, &path.child("issuer"), &mut errors);
            for (field, url) in [("url", &one.issuer.url), ("discoveryURL", &one.issuer.discovery_url)] {
                if !url.is_empty() && !seen.insert((field, url)) {
                    errors.push(duplicate(&path.child("issuer").child(field), url.clone()));
                }
            }
            all.extend(Issuer::new(one, algorithms, &path, &mut errors));
        }
        if let Some(Anonymous { enabled: false, conditions }) = &body.anonymous
            && !conditions.is_empty()
        {
            let path = Path::new("anonymous").child("conditions");
            errors.push(forbidden(&path, "enabled should be set to true when conditions are defined"));
        }
        let anonymous = body.anonymous;
        if errors.is_empty() { Ok(Self { all, anonymous }) } else { Err(IssuersError::Invalid { errors }) }
    }

    /// Whether requests for this path need no credentials.
    pub(super) fn admit_anonymous(&self, path: &str) -> bool {
        self.anonymous.as_ref().is_none_or(|anonymous| {
            let conditions = &anonymous.conditions;
            anonymous.enabled && (conditions.is_empty() || conditions.iter().any(|one| one.path == path))
        })
    }
}

fn check_issuer(issuer: &IssuerBody, own: &str, path: &Path, errors: &mut Vec<Cause>) {
    let (url, discovery) = (path.child("url"), path.child("discoveryURL"));
    if issuer.url.is_empty() {
        errors.push(required(&url, ""));
    } else {
        check_url(&issuer.url, &url, errors);
    }
    if issuer.url == own {
        let why = format!("URL must not overlap with disallowed issuers: [{own}]");
        errors.push(invalid(&url, own, &why));
    }
    if !issuer.discovery_url.is_empty() {
        if issuer.url.trim_end_matches('/') == issuer.discovery_url.trim_end_matches('/') {
            let why = "discoveryURL must be different from URL";
            errors.push(invalid(&discovery, issuer.discovery_url.clone(), why));
        }
        check_url(&issuer.discovery_url, &discovery, errors);
    }
    let audiences = path.child("audiences");
    if issuer.audiences.is_empty() {
        errors.push(required(&audiences, &format!("at least one {audiences} is required")));
    }
    let mut seen = BTreeSet::new();
    for (index, audience) in issuer.audiences.iter().enumerate() {
        if audience.is_empty() {
            errors.push(required(&audiences.index(index), ""));
        }
        if !seen.insert(audience) {
            errors.push(duplicate(&audiences.index(index), audience.clone()));
        }
    }
    let policy = issuer.audience_match_policy.as_str();
    let why = match (issuer.audiences.len(), policy) {
        (_, "MatchAny") | (0 | 1, "") => None,
        (0 | 1, _) => Some("audienceMatchPolicy must be empty or MatchAny for single audience"),
        _ => Some("audienceMatchPolicy must be MatchAny for multiple audiences"),
    };
    errors.extend(why.map(|why| invalid(&path.child("audienceMatchPolicy"), policy, why)));
    if !issuer.egress_selector_type.is_empty() {
        let why = "egress selectors are not supported";
        errors.push(forbidden(&path.child("egressSelectorType"), why));
    }
}

fn check_url(url: &str, path: &Path, errors: &mut Vec<Cause>) {
    let mut fault = |why: &str| errors.push(invalid(path, url, why));
    let uri: Uri = match url.parse() {
        Ok(uri) => uri,
        Err(error) => return fault(&error.to_string()),
    };
    if uri.scheme_str() != Some("https") {
        fault("URL scheme must be https");
    }
    if uri.authority().is_some_and(|authority| authority.as_str().contains('@')) {
        fault("URL must not contain a username or password");
    }
    if uri.query().is_some_and(|query| !query.is_empty()) {
        fault("URL must not contain a query");
    }
    if url.contains('#') {
        fault("URL must not contain a fragment");
    }
}

#[cfg(test)]
mod tests;
