//! Lists the batch queue's objects. There can be millions, so they are read page by page.

use anyhow::{Context, Result, anyhow, bail};
use orlop_apimachinery::Reason;
use orlop_batch::{BatchQueue, QueueUsage, QueuedJob, UsageRecord};
use orlop_client::{Api, ApiError, HttpsClient, ListOptions};
use orlop_dashboard::queues::{Job, Queue, QueueTree};
use orlop_types::Kind;

/// Returns what `select` keeps of each object. An incomplete list would give a wrong order or sum, so an unreadable
/// object is an error.
pub(crate) async fn list<K: Kind, T>(
    client: &HttpsClient,
    options: &ListOptions,
    select: impl Fn(K) -> Option<T>,
) -> Result<Vec<T>> {
    let mut selected = Vec::new();
    let mut unreadable = None;
    let visit = |object| match object {
        Ok(object) => selected.extend(select(object)),
        Err(error) => unreadable = Some(ApiError::Decode(error)),
    };

    match Api::<K>::all(client).list_in_pages(options, visit).await.and(unreadable.map_or(Ok(()), Err)) {
        Ok(()) => Ok(selected),
        Err(error) if error.is_not_found() => {
            bail!(
                "the cluster does not serve {}; it needs a newer version of Orlop",
                K::RESOURCE.group_resource()
            )
        }
        Err(error) => Err(error).with_context(|| format!("cannot list {}", K::RESOURCE.resource)),
    }
}

/// Returns the wanted jobs among those that match a field selector. An empty namespace stands for all.
pub(crate) async fn jobs(
    client: &HttpsClient,
    namespace: &str,
    fields: &str,
    is_wanted: impl Fn(&Job) -> bool,
) -> Result<Vec<Job>> {
    let select = |record: QueuedJob| Some(Job::from(record)).filter(&is_wanted);
    match list(client, &ListOptions::fields(fields).within(namespace), select).await {
        Err(error) if is_forbidden(&error) => {
            Err(anyhow!("{error:#}; select one of your namespaces with -n"))
        }
        jobs => jobs,
    }
}

/// Returns all queues.
pub async fn tree(client: &HttpsClient) -> Result<QueueTree> {
    let queues = list(client, &ListOptions::default(), |queue: BatchQueue| Some(Queue::from(queue))).await?;
    Ok(QueueTree::new(queues))
}

pub(crate) async fn usage(client: &HttpsClient) -> Result<Vec<UsageRecord>> {
    list(client, &ListOptions::default(), |object: QueueUsage| Some(object.usage)).await
}

pub(crate) fn is_forbidden(error: &anyhow::Error) -> bool {
    error.downcast_ref::<ApiError>().is_some_and(|error| error.is(Reason::Forbidden))
}
