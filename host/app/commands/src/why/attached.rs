//! Explains a pod on Kubernetes, with the help of the replicas of `orlop attach` if the user may query them.

use futures::stream;
use orlop_attach::diagnostics::{Client, Purpose};
use orlop_attach::installation::SCHEDULER_NAME;
use orlop_client::{ApiError, HttpsClient};
use orlop_dashboard::{explain_foreign_pod, explain_from_replicas, read_pod};
use orlop_responses::explanation::Explanation;
use orlop_types::prelude::*;

pub(super) async fn explain(
    client: &HttpsClient,
    namespace: &str,
    name: &str,
) -> Result<Explanation, ApiError> {
    let pod = read_pod(client, namespace, name).await?;

    // Orlop's profiles are named `orlop` or `orlop-NAME`.
    if pod.spec().scheduler_name.as_ref().and_then(|name| name.split('-').next()) != Some(SCHEDULER_NAME) {
        return Ok(explain_foreign_pod(client, &pod).await);
    }

    Ok(match Client::new(client, Purpose::Decisions).await {
        Ok(replicas) => {
            let needs_state = pod.node_name().is_none();
            let responses = replicas.decisions(pod.uid(), needs_state);
            explain_from_replicas(client, &pod, responses).await
        }
        Err(error) => explain_from_replicas(client, &pod, stream::iter([Err(error)])).await,
    })
}
