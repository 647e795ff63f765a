//! Finds the Ingresses, Gateways and HTTPRoutes that the ingress refuses, for their hosts or their access control.

use anyhow::{Context, Result};
use orlop_client::ApiClient;
use orlop_doctor::{Report, Severity};
use orlop_ingress::{RoutingObjects, Survey};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Reads the routes. Of each object's refusals, only the first with each reason is kept.
pub(crate) async fn survey(client: Arc<dyn ApiClient>) -> Result<Survey> {
    let read = async {
        // A survey retries for a user who lacks permissions, and reads all Services even if there is no route.
        let objects = RoutingObjects::read(client.as_ref()).await?;
        let has_routes = !objects.ingresses.is_empty() || !objects.gateways.is_empty();
        anyhow::Ok(if has_routes { Survey::read(client).await } else { Survey::default() })
    };
    let mut survey = tokio::time::timeout(TIMEOUT, read).await.context("timed out reading the routes")??;

    let mut seen = HashSet::new();
    survey.refused.retain(|it| seen.insert((it.route.clone(), it.reason)));
    Ok(survey)
}

/// Adds a warning for each refused route.
pub(super) async fn examine(client: Arc<dyn ApiClient>, report: &mut Report) {
    match survey(client).await {
        Ok(survey) => {
            for refused in survey.refused {
                let remedy = format!("correct or delete it; its {} Events have the details", refused.reason);
                report.add(Severity::Warning, "route-refused", &refused.route, &refused.message, &remedy);
            }
        }
        Err(error) => report.not_examined.push(format!("routes that the ingress refuses: {error:#}")),
    }
}
