//! The recommendation for a Kubernetes cluster that `orlop attach` serves.

use anyhow::Result;
use orlop_attach::Installation;
use orlop_attach::exposure::Exposure;
use orlop_client::HttpsClient;

/// Prints a warning if the webhooks have neither a client CA nor a NetworkPolicy.
pub(super) async fn recommend(client: &HttpsClient) {
    match remedy(client).await {
        Ok(None) => {}
        Ok(Some(remedy)) => eprintln!(
            "warning: Orlop's webhooks report no client CA, and no NetworkPolicy restricts them, so they can accept \
             forged reviews for up to 30 s after an outage; {remedy}"
        ),
        Err(error) => eprintln!("note: cannot check who can call Orlop's webhooks: {error:#}"),
    }
}

async fn remedy(client: &HttpsClient) -> Result<Option<&'static str>> {
    let Some(installation) = Installation::discover(client).await? else { return Ok(None) };

    Ok(match Exposure::of(client, &installation).await? {
        Exposure::Restricted => None,
        Exposure::AllPods => {
            Some("set the chart's webhook.clientCA, or networkPolicy.enabled and networkPolicy.apiServers")
        }
        Exposure::External => Some("set --webhook-client-ca, or allow only the API servers with a firewall"),
    })
}
