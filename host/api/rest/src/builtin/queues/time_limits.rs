//! Decides who may change the time limit of a submitted job, and warns if the change does not apply.

use super::QueueAdmission;
use super::hierarchy::parse;
use super::settings::Source;
use orlop_admission::context::RequestCx;
use orlop_admission::metadata;
use orlop_admission::target::Target;
use orlop_apimachinery::Status;
use orlop_apimachinery::json::path::text;
use orlop_apimachinery::selector::Selector;
use orlop_batch::{QueuedJob, Span, Submission, TIME_LIMIT_ANNOTATION};
use orlop_cacher::cache::{Filter, Scope};
use serde_json::Value;

/// A Job that has queued pods that have not ended.
struct ActiveJob {
    /// The name of its QueuedJob.
    name: String,
    submission: Submission,
    is_running: bool,
}

impl QueueAdmission {
    /// Protects `spec.timeLimit` of a QueuedJob from the users who may hold the job.
    pub(super) async fn admit_queued_job(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        new: &Value,
        old: &Value,
    ) -> Result<(), Status> {
        let limit = |job| text(job, &["spec", "timeLimit"]).parse::<Span>().ok();
        let queue = text(old, &["status", "queue"]);
        if cx.is_internal || limit(new) == limit(old) || self.administers(cx, queue).await {
            return Ok(());
        }

        let reason = format!(
            "changing spec.timeLimit needs permission to update the BatchQueue {queue:?}; ask an administrator"
        );
        Err(Status::forbidden(&target.row.gvr, target.name, &reason))
    }

    /// Checks the time limit annotation of an updated Job. Returns whether the scheduler follows a change of it.
    pub(super) async fn check_job_time_limit(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        new: &Source<'_>,
        old: &Source<'_>,
    ) -> Result<bool, Status> {
        if new.annotation(TIME_LIMIT_ANNOTATION) == old.annotation(TIME_LIMIT_ANNOTATION) {
            return Ok(false);
        }
        self.check_new_time_limit(cx, target, new, old).await
    }

    /// Like [`Self::check_job_time_limit`], for an annotation that takes effect with this update.
    pub(super) async fn check_new_time_limit(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        new: &Source<'_>,
        old: &Source<'_>,
    ) -> Result<bool, Status> {
        self.catch_up().await?;
        let Some(job) = self.active_job(target.namespace, metadata::text(old.object, "uid"))? else {
            return Ok(false);
        };

        let mut errors = Vec::new();
        let wanted = new.time_limit(&mut errors);
        if !errors.is_empty() {
            return Err(Status::invalid("batch", "Job", target.name, errors));
        }

        let queue = &job.submission.queue;
        let ancestry = self.ancestry(queue)?;
        let max = ancestry.iter().filter_map(|spec| spec.max_time_limit).min();
        let default = ancestry.iter().find_map(|spec| spec.default_time_limit).or(max);

        let record =
            self.queued_jobs.as_ref().and_then(|all| all.get(&format!("{}/{}", target.namespace, job.name)));
        let record: QueuedJob =
            record.map(|it| parse("QueuedJob", it.object())).transpose()?.unwrap_or_default();

        // The status can lag behind the last change of the annotation, so the shorter of the two counts.
        let granted = record.status.time_limit.or(job.submission.time_limit).or(default);
        let current = granted.into_iter().chain(old.time_limit(&mut errors)).min();
        let is_longer = current.is_some_and(|current| wanted.is_none_or(|wanted| wanted > current));
        if job.is_running && is_longer && !self.administers(cx, queue).await {
            let reason = format!(
                "it has started, so raising or removing {TIME_LIMIT_ANNOTATION} needs permission to update the BatchQueue {queue:?}; ask an administrator"
            );
            return Err(Status::forbidden(&target.row.gvr, target.name, &reason));
        }

        let field = format!("spec.timeLimit of QueuedJob {:?}", job.name);
        if let Some(limit) = record.spec.time_limit {
            cx.warn(format!(
                "{TIME_LIMIT_ANNOTATION} has no effect, because {field} sets the limit to {limit}"
            ));
        } else if let Some(max) = max.filter(|max| wanted > Some(*max)) {
            cx.warn(format!(
                "{TIME_LIMIT_ANNOTATION} exceeds the maximum of queue {queue:?}, which is {max}; an administrator can grant more with {field}"
            ));
        }
        Ok(wanted.is_some())
    }

    /// Reads the stamps of the namespace's pods, because a user can change the Job's labels and the pods' owners, and
    /// because the QueuedJob can lag.
    fn active_job(&self, namespace: &str, uid: &str) -> Result<Option<ActiveJob>, Status> {
        let filter = Filter {
            scope: Scope::Namespace(namespace.into()),
            labels: Selector::everything(),
            fields: Default::default(),
        };

        let mut found = None;
        for entry in self.pods.iter().flat_map(|pods| pods.list(&filter, "", 0).entries) {
            let pod = entry.object();
            let stamp = Submission::of(pod).map_err(|error| {
                Status::internal(format!("cannot read the queue of pod {}: {error}", pod.name()))
            })?;
            let Some((name, submission)) = stamp.filter(|(_, it)| it.owner.uid == uid) else { continue };
            if matches!(pod.value_at("status.phase").as_str(), Some("Succeeded" | "Failed")) {
                continue;
            }

            let is_running = !text(&pod.value_at("spec.nodeName"), &[]).is_empty();
            found = Some(ActiveJob { name: name.to_owned(), submission, is_running });
            if is_running {
                break;
            }
        }
        Ok(found)
    }
}
