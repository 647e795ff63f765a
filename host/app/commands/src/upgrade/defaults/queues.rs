//! Names the queues that will no longer allow every PriorityClass.

use anyhow::Result;
use orlop_client::HttpsClient;
use orlop_roles::migrations::priority_classes::{self, Affected};
use serde_json::json;

pub(super) async fn warnings(client: &HttpsClient) -> Result<Vec<String>> {
    let Some(Affected { queues, classes }) = priority_classes::affected(client).await? else {
        return Ok(Vec::new());
    };

    let patch = json!({"spec": {"priorityClasses": classes}});
    let warning = |queue: &String| {
        format!(
            "batchqueue {queue}: new jobs will be able to name only the PriorityClasses that it lists.\n  To allow all \
             that exist now, run `kubectl patch batchqueue {queue} --type merge -p '{patch}'`"
        )
    };
    Ok(queues.iter().map(warning).collect())
}
