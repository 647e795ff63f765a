//! Access control of an Ingress: source address lists, basic authentication and external authentication.

mod crypt;
pub(crate) mod external;
pub(crate) mod htpasswd;
pub(crate) mod remote;

use crate::forward::Refusal;
use crate::policy::ACME_CHALLENGE;
use crate::server::Served;
use crate::table::Action;
use crate::template::Context;
use external::External;
use htpasswd::{Format, Passwords};
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use ipnet::IpNet;
use std::net::IpAddr;
use std::sync::Arc;

const FORBIDDEN: Refusal = Refusal(StatusCode::FORBIDDEN, "access denied\n");
const UNAUTHORIZED: Refusal = Refusal(StatusCode::UNAUTHORIZED, "authentication required\n");

#[derive(Default)]
pub(crate) struct Access {
    /// Empty if there is no allow list.
    pub(crate) allow: Arc<[IpNet]>,
    pub(crate) deny: Arc<[IpNet]>,
    /// Like `deny`, but no other check can admit these clients.
    pub(crate) blocked: Arc<[IpNet]>,
    pub(crate) basic: Option<Basic>,
    pub(crate) external: Option<External>,
    /// Whether one successful check is enough (`satisfy: any`).
    pub(crate) satisfies_any: bool,
}

pub(crate) struct Basic {
    pub(crate) passwords: Arc<Passwords>,
    pub(crate) format: Format,
    /// The value of `WWW-Authenticate`.
    pub(crate) challenge: HeaderValue,
}

/// The result of access control.
#[derive(Default)]
pub(crate) struct Verdict {
    /// `None` if the request is allowed.
    pub(crate) refusal: Option<Refusal>,
    /// Headers for the backend.
    pub(crate) request: Vec<(HeaderName, HeaderValue)>,
    /// Headers for the client.
    pub(crate) response: Vec<(HeaderName, HeaderValue)>,
    /// Cookies of the authentication service that the client gets unless the response is an error.
    pub(crate) cookies: Vec<HeaderValue>,
}

impl From<Refusal> for Verdict {
    fn from(refusal: Refusal) -> Self {
        Self { refusal: Some(refusal), ..Self::default() }
    }
}

impl Basic {
    async fn check(&self, headers: &HeaderMap) -> Verdict {
        match self.passwords.verify(self.format, headers.get(AUTHORIZATION)).await {
            Ok(true) => Verdict::default(),
            Ok(false) => {
                Verdict { response: vec![(WWW_AUTHENTICATE, self.challenge.clone())], ..UNAUTHORIZED.into() }
            }
            Err(error) => Refusal(StatusCode::SERVICE_UNAVAILABLE, error.response_body()).into(),
        }
    }
}

impl Access {
    pub(crate) fn is_open(&self) -> bool {
        self.allow.is_empty() && self.deny.is_empty() && self.blocked.is_empty() && !self.authenticates()
    }

    pub(crate) fn authenticates(&self) -> bool {
        self.basic.is_some() || self.external.is_some()
    }

    /// Returns `None` if neither list applies to the address.
    fn allows(&self, address: IpAddr) -> Option<bool> {
        let has = |list: &[IpNet]| list.iter().any(|cidr| cidr.contains(&address));
        if has(&self.deny) { Some(false) } else { (!self.allow.is_empty()).then(|| has(&self.allow)) }
    }

    /// Runs the checks in nginx's order: address, password, authentication service.
    pub(crate) async fn check(&self, action: &Action, served: &Served, context: &Context<'_>) -> Verdict {
        if self.blocked.iter().any(|cidr| cidr.contains(&context.origin.address)) {
            return FORBIDDEN.into();
        }

        let mut verdict = match self.allows(context.origin.address) {
            Some(true) if self.satisfies_any => return Verdict::default(),
            Some(false) if !self.satisfies_any => return FORBIDDEN.into(),
            Some(false) => FORBIDDEN.into(),
            Some(true) | None => Verdict::default(),
        };
        // cert-manager adds such a rule to the Ingress that it gets a certificate for.
        if action.path.starts_with(ACME_CHALLENGE) && context.request.uri.path().starts_with(ACME_CHALLENGE) {
            return verdict;
        }
        if let Some(basic) = &self.basic {
            verdict = basic.check(&context.request.headers).await;
            if verdict.refusal.is_none() == self.satisfies_any {
                return verdict;
            }
        }
        if let Some(external) = &self.external {
            let mut own = external.check(action, served, context).await;
            match (&own.refusal, &verdict.refusal) {
                // The client can still succeed with a password.
                (Some(Refusal(StatusCode::FORBIDDEN, _)), Some(Refusal(StatusCode::UNAUTHORIZED, _))) => {}
                (Some(_), _) => {
                    own.response.append(&mut verdict.response);
                    verdict = own;
                }
                (None, _) => verdict = own,
            }
        }
        verdict
    }

    /// Removes the password, and the headers that only the authentication service may set.
    pub(crate) fn strip(&self, headers: &mut HeaderMap) {
        if self.basic.is_some() {
            headers.remove(AUTHORIZATION);
        }
        let Some(external) = &self.external else { return };
        // CGI and WSGI do not distinguish `_` from `-`.
        let fold = |c: u8| if c == b'_' { b'-' } else { c };
        let is_reserved = |name: &&HeaderName| {
            let mut reserved = external.response_headers.iter();
            reserved.any(|own| own.as_str().bytes().map(fold).eq(name.as_str().bytes().map(fold)))
        };
        for name in headers.keys().filter(is_reserved).cloned().collect::<Vec<_>>() {
            headers.remove(name);
        }
    }
}
