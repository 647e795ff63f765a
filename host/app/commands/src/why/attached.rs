//! Explains a pod on Kubernetes, with the help of the replicas of `orlop attach` if the user may query them.

use futures::stream;
use orlop_apimachinery::Gvr;
use orlop_apimachinery::json::pointer::text;
use orlop_attach::diagnostics::{Client, Purpose};
use orlop_attach::installation::SCHEDULER_NAME;
use orlop_client::{ApiClient, ApiError, HttpsClient, ResourceRef};
use orlop_dashboard::{explain_foreign_pod, explain_from_replicas};
use orlop_responses::explanation::Explanation;

static PODS: Gvr = Gvr::new("", "v1", "pods");

pub(super) async fn explain(
    client: &HttpsClient,
    namespace: &str,
    name: &str,
) -> Result<Explanation, ApiError> {
    let pod = client.get(ResourceRef::new(&PODS, namespace, name)).await?.to_value();

    // Orlop's profiles are named `orlop` or `orlop-NAME`.
    if text(&pod, "/spec/schedulerName").split('-').next() != Some(SCHEDULER_NAME) {
        return Ok(explain_foreign_pod(client, &pod).await);
    }

    Ok(match Client::new(client, Purpose::Decisions).await {
        Ok(replicas) => {
            let needs_state = text(&pod, "/spec/nodeName").is_empty();
            let responses = replicas.decisions(text(&pod, "/metadata/uid"), needs_state);
            explain_from_replicas(client, &pod, responses).await
        }
        Err(error) => explain_from_replicas(client, &pod, stream::iter([Err(error)])).await,
    })
}
