//! Reads the batch queue's objects.

use crate::submitter::JOBS;
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use http::Method;
use orlop_apimachinery::{Gvr, Reason};
use orlop_batch::{BATCH_QUEUES, QUEUE_USAGES, QUEUED_JOBS, QueueUsage, UsageRecord};
use orlop_client::{ApiClient, ApiError, HttpsClient, ResourceRef};
use orlop_dashboard::queues::{Job, QueueTree};
use orlop_responses::queues::{ClusterCapacity, OwnUsage, QueueNode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// The number of objects in one response.
const PAGE: &str = "5000";

/// A client of an Orlop cluster.
pub struct Api(pub(crate) HttpsClient);

#[derive(Deserialize)]
struct Page<T> {
    metadata: PageMetadata,
    items: Vec<T>,
}

#[derive(Deserialize)]
struct PageMetadata {
    #[serde(default)]
    r#continue: String,
}

impl Api {
    pub const fn new(client: HttpsClient) -> Self {
        Self(client)
    }

    /// Reads a list page by page, and keeps only the wanted objects. An empty namespace stands for all.
    async fn list<T: DeserializeOwned>(
        &self,
        gvr: &Gvr,
        namespace: &str,
        fields: &str,
        is_wanted: impl Fn(&T) -> bool,
    ) -> Result<Vec<T>> {
        let (mut wanted, mut token) = (Vec::new(), String::new());
        let failed = || format!("cannot list {}", gvr.resource);
        loop {
            let parameters = [("limit", PAGE), ("continue", &token), ("fieldSelector", fields)];
            let body = match self.0.query(ResourceRef::new(gvr, namespace, ""), &parameters).await {
                Err(error) if error.is_not_found() => {
                    bail!(
                        "the cluster does not serve {}; it needs a newer version of Orlop",
                        gvr.group_resource()
                    )
                }
                body => body.with_context(failed)?,
            };
            let page: Page<T> = serde_json::from_slice(&body).with_context(failed)?;
            wanted.extend(page.items.into_iter().filter(&is_wanted));
            token = page.metadata.r#continue;
            if token.is_empty() {
                return Ok(wanted);
            }
        }
    }

    pub(crate) async fn jobs(&self, namespace: &str, is_wanted: impl Fn(&Job) -> bool) -> Result<Vec<Job>> {
        self.selected_jobs(namespace, "", is_wanted).await
    }

    /// Like [`Self::jobs`], with a field selector.
    pub(crate) async fn selected_jobs(
        &self,
        namespace: &str,
        fields: &str,
        is_wanted: impl Fn(&Job) -> bool,
    ) -> Result<Vec<Job>> {
        self.list(&QUEUED_JOBS, namespace, fields, is_wanted).await.map_err(|error| {
            match is_forbidden(&error) {
                true => anyhow::anyhow!("{error:#}; select one of your namespaces with -n"),
                false => error,
            }
        })
    }

    /// Returns all Jobs of a namespace, whether they are queued or not.
    pub(crate) async fn batch_jobs(&self, namespace: &str) -> Result<Vec<Value>> {
        self.list(&JOBS, namespace, "", |_| true).await
    }

    /// Returns the name under which the API server has authenticated the caller.
    pub async fn user_name(&self) -> Result<String> {
        let failed = "cannot determine your user name";
        let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
        let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
        let body = self.0.raw(Method::POST, path, review.to_string().into()).await.context(failed)?;

        let review: Value = serde_json::from_slice(&body).context(failed)?;
        review["status"]["userInfo"]["username"].as_str().map(str::to_owned).context(failed)
    }

    pub async fn tree(&self) -> Result<QueueTree> {
        Ok(QueueTree::new(self.list(&BATCH_QUEUES, "", "", |_| true).await?))
    }

    pub(crate) async fn usage(&self) -> Result<Vec<UsageRecord>> {
        let all: Vec<QueueUsage> = self.list(&QUEUE_USAGES, "", "", |_| true).await?;
        Ok(all.into_iter().map(|object| object.usage).collect())
    }

    /// Returns what a user may see who cannot list QueueUsages. The namespace is a valid name, or empty.
    pub(crate) async fn own_usage(&self, namespace: &str) -> Result<OwnUsage> {
        self.dashboard(&format!("queue-usage?namespace={namespace}")).await.context("cannot read your usage")
    }

    pub(crate) async fn capacity(&self) -> Result<ClusterCapacity> {
        self.dashboard("queue-capacity").await.context("cannot read the free capacity")
    }

    /// Returns all nodes, and whether each matches one of the label selectors. The namespace is a valid name.
    pub(crate) async fn nodes(&self, namespace: &str, selectors: &[String]) -> Result<Vec<QueueNode>> {
        let selectors = selectors.join("|");
        let selectors = utf8_percent_encode(&selectors, NON_ALPHANUMERIC);
        let route = format!("queue-nodes?namespace={namespace}&selectors={selectors}");
        self.dashboard(&route).await.context("cannot read the names and sizes of the nodes")
    }

    async fn dashboard<T: DeserializeOwned>(&self, route: &str) -> Result<T> {
        match self.0.raw(Method::GET, &format!("/dashboard/api/{route}"), Bytes::new()).await {
            Err(error) if error.is_not_found() || error.is(Reason::Forbidden) => bail!(
                "the master has its dashboard disabled, runs an older version, or does not let you list BatchQueues; \
                 ask an administrator"
            ),
            body => Ok(serde_json::from_slice(&body?)?),
        }
    }
}

pub(crate) fn is_forbidden(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ApiError>().is_some_and(|error| error.is(Reason::Forbidden))
}
