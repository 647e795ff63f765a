//! Serves the dashboard.

use super::control_plane::ControlPlane;
use crate::embedded;
use anyhow::Result;
use orlop_apiserver::TokenIssuers;
use orlop_dashboard::{Issuer, Options};
use serde::Deserialize;
use std::path::PathBuf;

/// `scratch` is the directory for the temporary files of replays and simulations.
pub(super) fn start(
    plane: &ControlPlane<'_>,
    configured: TokenIssuers,
    plugin_cache: PathBuf,
    scratch: PathBuf,
) -> Result<()> {
    let options = Options {
        decisions: plane.plugins.decisions(),
        issuers: Box::new(move || issuers(&configured)),
        kubeconfig: plane.layout.kubeconfig(),
        program: "/proc/self/exe".into(),
        builtins: embedded::plugins()?,
        modules: plane.layout.plugin_modules(),
        plugin_cache,
        scratch,
        tasks: plane.tasks.tracker.clone(),
        cancel: plane.tasks.cancel.clone(),
    };
    orlop_dashboard::serve(plane.api, options);
    Ok(())
}

/// The part of an AuthenticationConfiguration that a login needs.
#[derive(Default, Deserialize)]
struct AuthenticationFile {
    jwt: Vec<Authenticator>,
}

#[derive(Deserialize)]
struct Authenticator {
    issuer: IssuerSettings,
}

#[derive(Deserialize)]
struct IssuerSettings {
    url: String,
    #[serde(default)]
    audiences: Vec<String>,
}

/// Returns the issuers at which users can log in. The API server reports errors in the configuration file.
fn issuers(configured: &TokenIssuers) -> Vec<Issuer> {
    match configured {
        TokenIssuers::None => Vec::new(),
        TokenIssuers::Oidc(oidc) => {
            vec![Issuer { url: oidc.issuer_url.clone(), client_id: oidc.client_id.clone() }]
        }
        TokenIssuers::File { path, .. } => {
            let text = std::fs::read(path).unwrap_or_default();
            let file: AuthenticationFile = orlop_yaml::from_slice(&text).unwrap_or_default();
            let issuer = |Authenticator { issuer }| {
                Some(Issuer { url: issuer.url, client_id: issuer.audiences.into_iter().next()? })
            };
            file.jwt.into_iter().filter_map(issuer).collect()
        }
    }
}
