//! Short-lived logins, and links to the ports of pods.
//!
//! `orlop dashboard` gets a *code*, which a browser redeems once for a *session*. Neither a session nor a link outlives
//! the credential that created it: a token is verified again on each use, and the expiry of a certificate is known in
//! advance.

use super::LINKS;
use super::passes::{self, Pass, Purpose, now};
use crate::pages::Dashboard;
use crate::path::ResourcePath;
use http::HeaderMap;
use orlop_apimachinery::{Reason, Status, UserInfo};
use orlop_auth::authn::{Certificate, bearer};
use orlop_auth::authz::Attributes;
use orlop_pki::ClientIdentity;
use orlop_responses::sessions::{Link, LoginCode, Logout, Session};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The prefix of a session token.
pub(crate) const SESSION: &str = "orlop-login.";
/// How long a code can be redeemed, in seconds. This is enough to get past a browser's certificate warning.
const CODE_LIFETIME: u64 = 300;
const MAX_SESSION: u64 = 12 * 3600;
const LINK_LIFETIME: u64 = 3600;

/// An authenticated user and the credentials that were used.
pub(super) struct Requester<'a> {
    pub(super) user: &'a UserInfo,
    pub(super) certificate: &'a Certificate,
    pub(super) headers: &'a HeaderMap,
}

#[derive(Serialize, Deserialize)]
enum Proof {
    Token(String),
    /// Valid until the cluster's keys change, as they do when a certificate is revoked.
    User {
        name: String,
        uid: String,
        groups: Vec<String>,
        extra: BTreeMap<String, Vec<String>>,
        keys: u64,
    },
}

/// The content of a code or a session.
#[derive(Serialize, Deserialize)]
struct Login {
    proof: Proof,
    until: u64,
}

/// The destination of a link.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Destination {
    namespace: String,
    resource: String,
    /// In the format of the `proxy` subresource: `[https:]NAME:PORT`.
    name: String,
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Status> {
    serde_json::from_slice(body).map_err(|e| Status::bad_request(format!("invalid request body: {e}")))
}

fn text(value: &impl Serialize) -> Result<Vec<u8>, Status> {
    serde_json::to_vec(value).map_err(|e| Status::internal(e.to_string()))
}

fn known<T: DeserializeOwned>(meaning: Option<Vec<u8>>) -> Option<T> {
    serde_json::from_slice(&meaning?).ok()
}

fn keys(dashboard: &Dashboard) -> u64 {
    *dashboard.authenticator.clients.generation().borrow()
}

fn ended(what: &str) -> Status {
    Status::failure(Reason::Unauthorized, what)
}

impl Requester<'_> {
    fn login(&self, dashboard: &Dashboard, seconds: u64) -> Result<Login, Status> {
        if self.headers.contains_key("impersonate-user") {
            return Err(Status::bad_request("logins and links cannot be created for an impersonated user"));
        }
        let until = now() + seconds;
        let UserInfo { name, uid, groups, extra } = self.user.clone();
        let user = Proof::User { name, uid, groups, extra, keys: keys(dashboard) };
        Ok(match (&self.certificate.shown, bearer(self.headers)) {
            (ClientIdentity::User { user: named, until: end, .. }, _) if **named == *self.user => {
                Login { proof: user, until: until.min(*end) }
            }
            (_, Some(token)) => Login { proof: Proof::Token(token), until },
            // A front proxy authenticated the user.
            (_, None) => Login { proof: user, until },
        })
    }
}

impl Proof {
    async fn user(self, dashboard: &Dashboard) -> Option<Arc<UserInfo>> {
        match self {
            Self::Token(token) => dashboard.authenticator.token(&token).await,
            Self::User { name, uid, groups, extra, keys: then } => {
                (keys(dashboard) <= then).then(|| Arc::new(UserInfo { name, uid, groups, extra }))
            }
        }
    }
}

/// Returns the user of a session. `pass` is its token without the [`SESSION`] prefix.
pub(crate) async fn user(dashboard: &Dashboard, pass: &str) -> Result<Option<Arc<UserInfo>>, Status> {
    let Some(pass) = Pass::parse(Purpose::Session, pass) else { return Ok(None) };
    let Some(login) = known::<Login>(pass.read(&*dashboard.store).await?) else { return Ok(None) };
    Ok(login.proof.user(dashboard).await)
}

/// Issues a code.
pub(super) async fn begin(
    dashboard: &Dashboard,
    requester: &Requester<'_>,
    body: &[u8],
) -> Result<LoginCode, Status> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct LoginRequest {
        seconds: u64,
    }
    let LoginRequest { seconds } = parse(body)?;
    if !(1..=MAX_SESSION).contains(&seconds) {
        return Err(Status::bad_request("the duration of a login must be between 1 second and 12 hours"));
    }
    let login = requester.login(dashboard, seconds)?;
    if matches!(&login.proof, Proof::Token(token) if token.starts_with(SESSION)) {
        return Err(Status::failure(Reason::Forbidden, "a dashboard session cannot create another login"));
    }
    let until = login.until.min(now() + CODE_LIFETIME);
    let code =
        passes::issue(&*dashboard.store, (Purpose::Code, &requester.user.name), until, text(&login)?).await?;
    Ok(LoginCode { code, user: requester.user.name.clone(), until: login.until })
}

/// Redeems a code for a session.
pub(super) async fn redeem(dashboard: &Dashboard, body: &[u8]) -> Result<Session, Status> {
    let used = || ended("this login was used already or has expired; run `orlop dashboard` again");
    let code = Pass::parse(Purpose::Code, std::str::from_utf8(body).unwrap_or_default()).ok_or_else(used)?;
    let meaning = code.take(&*dashboard.store).await?.ok_or_else(used)?;
    let Login { proof, until } = parse(&meaning)?;
    let user = proof.user(dashboard).await.ok_or_else(used)?;
    let pass = passes::issue(&*dashboard.store, (Purpose::Session, &user.name), until, meaning).await?;
    Ok(Session { token: format!("{SESSION}{pass}"), until })
}

/// Ends the requester's session, including its links.
pub(super) async fn end(dashboard: &Dashboard, requester: &Requester<'_>) -> Result<Logout, Status> {
    let token = bearer(requester.headers).unwrap_or_default();
    let Some(pass) = token.strip_prefix(SESSION).and_then(|pass| Pass::parse(Purpose::Session, pass)) else {
        return Ok(Logout { ended: false });
    };
    Ok(Logout { ended: pass.take(&*dashboard.store).await?.is_some() })
}

/// Issues a link.
pub(super) async fn link(
    dashboard: &Dashboard,
    requester: &Requester<'_>,
    body: &[u8],
) -> Result<Link, Status> {
    let to: Destination = parse(body)?;
    let is_name = |text: &str| {
        (1..=330).contains(&text.len())
            && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.:".contains(&b))
    };
    if !matches!(&*to.resource, "pods" | "services") || !is_name(&to.namespace) || !is_name(&to.name) {
        return Err(Status::bad_request("a link requires a namespace, `pods` or `services`, and NAME:PORT"));
    }
    let Destination { namespace, resource, name } = &to;
    let base = Attributes { verb: "get", version: "v1", subresource: "proxy", ..Attributes::default() };
    dashboard.authorizer.require(requester.user, &Attributes { namespace, resource, name, ..base }).await?;
    let Login { proof, until } = requester.login(dashboard, LINK_LIFETIME)?;
    let pass =
        passes::issue(&*dashboard.store, (Purpose::Link, &requester.user.name), until, text(&(proof, to))?)
            .await?;
    Ok(Link { path: format!("{LINKS}{pass}/"), until })
}

/// Resolves the link at the start of a path to its creator and the API path that it stands for.
pub(crate) async fn follow(
    dashboard: &Dashboard,
    path: &str,
) -> Result<(Arc<UserInfo>, ResourcePath), Status> {
    let gone = || ended("this link has expired; open a new one from the dashboard");
    let path = path.strip_prefix(LINKS).unwrap_or_default();
    let (pass, rest) = path.split_at(path.find('/').unwrap_or(path.len()));
    let meaning = Pass::parse(Purpose::Link, pass).ok_or_else(gone)?.read(&*dashboard.store).await?;
    let (proof, Destination { namespace, resource, name }) = known(meaning).ok_or_else(gone)?;
    let user = match proof {
        Proof::Token(token) if token.starts_with(SESSION) => user(dashboard, &token[SESSION.len()..]).await?,
        proof => proof.user(dashboard).await,
    };
    let (version, subresource, rest) = ("v1".to_owned(), "proxy".to_owned(), rest.to_owned());
    let path =
        ResourcePath { version, namespace, resource, name, subresource, rest, ..ResourcePath::default() };
    Ok((user.ok_or_else(gone)?, path))
}
