//! Runs the stagings that a lifecycle requests, and finds their modules.

use super::PluginManager;
use super::lifecycle::Job;
use super::revisions::{self, RevisionStore};
use super::stage::{Progress, Refusal, Request, Source, Stager};
use futures::FutureExt;
use orlop_plugin_api::Stage;
use orlop_plugin_set::ActivePlugin;
use orlop_plugin_set::object::{FetchError, Fetched, PluginSpec, StageError};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

pub(super) struct Finished {
    pub(super) name: String,
    pub(super) serial: u64,
    pub(super) progress: Arc<Progress>,
    /// `None` if no source was available.
    pub(super) result: Option<Result<ActivePlugin, Refusal>>,
}

/// A source, with the spec and the module of its `PluginRevision`.
struct Located {
    source: Source,
    record: Option<(PluginSpec, Option<Fetched>)>,
}

impl PluginManager {
    pub(super) fn run_job(
        &self,
        name: &str,
        job: Job,
        records: Option<&RevisionStore>,
    ) -> impl Future<Output = Finished> + use<> {
        let Job { serial, sources, progress, is_awaited } = job;
        let (uid, current_namespaces) = self
            .inspect(name, |life| (Box::<str>::from(life.uid()), life.namespaces().cloned()))
            .unwrap_or_default();

        let locate = |source: Source| {
            let record = source.record().and_then(|number| records?.find(name, &uid, number));
            Located { source, record }
        };
        let sources: Vec<Located> = sources.into_iter().map(locate).collect();
        let request = Request {
            object: name.to_owned(),
            uid,
            policy: self.policy.borrow().clone(),
            current_namespaces,
            revision: serial,
            health: self.factory.health(),
            metrics: self.counts.custom(name),
        };

        let stager = self.stager.clone();
        let fetch_timeout = if is_awaited { self.startup.timeout } else { Duration::MAX };
        async move {
            let mut result = None;
            for located in sources {
                let staging = stage(&stager, &request, located, &progress, fetch_timeout);
                let caught = AssertUnwindSafe(staging).catch_unwind().await;
                result =
                    caught.unwrap_or_else(|_| Some(Err(unfetched(StageError::Fetch(FetchError::Panicked)))));

                // A rollback to a retired revision is refused, and does not continue to the built-in plugin.
                let is_retired = matches!(&result, Some(Err(refusal)) if refusal.error.is_retired());
                if is_retired || matches!(result, Some(Ok(_))) {
                    break;
                }
            }
            Finished { name: request.object, serial, progress, result }
        }
    }
}

async fn stage(
    stager: &Stager,
    request: &Request,
    Located { source, record }: Located,
    progress: &Arc<Progress>,
    fetch_timeout: Duration,
) -> Option<Result<ActivePlugin, Refusal>> {
    let number = source.record().unwrap_or(0);
    let recorded = match record {
        Some((spec, module)) => Some((stager.kept(&spec, module).await, spec)),
        None => None,
    };

    let (spec, module, number) = match (source, recorded) {
        (Source::Spec { spec, .. }, Some((Some(module), recorded)))
            if spec.source.is_fetched() || spec.source.has_chunks() =>
        {
            (recorded, Some(module), number)
        }
        (Source::Spec { spec, .. }, _) => (*spec, None, 0),
        (Source::LocalRecord(_), None | Some((None, _))) => return None,
        (_, Some((module, recorded))) => (recorded, module, number),
        (Source::Record(_), None) => {
            return Some(Err(unfetched(StageError::RevisionNotFound {
                name: revisions::name(&request.object, number),
            })));
        }
    };

    let timeout = if module.is_none() && spec.source.is_fetched() { fetch_timeout } else { Duration::MAX };
    let staging = stager.stage(request, spec, module, number, progress);
    Some(
        tokio::time::timeout(timeout, staging)
            .await
            .unwrap_or_else(|_| Err(unfetched(StageError::Fetch(FetchError::SourceTimeout)))),
    )
}

const fn unfetched(error: StageError) -> Refusal {
    Refusal { error, stage: Stage::Fetch, facts: None }
}
