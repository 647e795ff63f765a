//! Logins to the dashboard, and links to the ports of pods. Times are in seconds since the Unix epoch.

use serde::{Deserialize, Serialize};

/// The response of `POST api/login`.
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct LoginCode {
    /// A browser can redeem it once for a session.
    pub code: String,
    pub user: String,
    /// When that session expires.
    pub until: u64,
}

/// The response of `redeem`.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Session {
    /// A bearer token.
    pub token: String,
    /// When it expires.
    pub until: u64,
}

/// The response of `DELETE api/login`.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Logout {
    /// Whether the request's credential was a session.
    pub ended: bool,
}

/// The response of `api/link`.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Link {
    /// The secret path that leads to the port.
    pub path: String,
    /// When it expires.
    pub until: u64,
}

/// The response of `api/user`.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct User {
    pub name: String,
    pub groups: Vec<String>,
}

/// An OpenID Connect issuer at which users can log in.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Issuer {
    /// `iss`
    pub url: String,
    /// `aud`
    pub client_id: String,
}
