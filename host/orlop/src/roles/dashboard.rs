//! A master's dashboard.

use super::master::Master;
use crate::cli::Component;
use crate::embedded;
use anyhow::Result;
use orlop_apiserver::TokenIssuers;
use orlop_dashboard::{Issuer, Options};
use serde_json::Value;

pub(super) fn start(master: &Master<'_>) -> Result<()> {
    if !master.args.node.runs(Component::Dashboard) {
        return Ok(());
    }
    let configured = master.args.authentication.read()?.issuers;
    let options = Options {
        decisions: master.plugins.decisions(),
        issuers: Box::new(move || issuers(&configured)),
        kubeconfig: master.node.layout.kubeconfig(),
        program: "/proc/self/exe".into(),
        builtins: embedded::plugins()?,
        modules: master.node.layout.plugin_modules(),
        plugin_cache: master.args.plugin_cache.clone().unwrap_or_else(|| master.node.layout.plugin_cache()),
        tasks: master.tasks.tracker.clone(),
        cancel: master.tasks.cancel.clone(),
    };
    orlop_dashboard::serve(master.api, options);
    Ok(())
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
            let file: Value = orlop_yaml::from_slice(&text).unwrap_or_default();
            let issuer = |jwt: &Value| {
                let (url, client_id) =
                    (jwt["issuer"]["url"].as_str()?, jwt["issuer"]["audiences"][0].as_str()?);
                Some(Issuer { url: url.to_owned(), client_id: client_id.to_owned() })
            };
            file["jwt"].as_array().into_iter().flatten().filter_map(issuer).collect()
        }
    }
}
