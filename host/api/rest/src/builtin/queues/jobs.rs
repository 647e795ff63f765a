//! Stamps a queued Job like its pods, so that the scheduler knows it while it has none.
//!
//! The stamp grants nothing: each pod is admitted, and charged, on its own.

use super::QueueAdmission;
use super::owners::{Owners, Reference, submitter};
use super::pod_groups::{GroupReference, Lookup};
use super::pods::job_name;
use super::scope::Scope;
use super::settings::{ANNOTATIONS, LABELS, Source, get, set};
use crate::hooks::TypeHooks;
use orlop_admission::change::{Change, Part};
use orlop_admission::context::RequestCx;
use orlop_admission::metadata;
use orlop_admission::target::{Target, set_type};
use orlop_apimachinery::Status;
use orlop_apimachinery::json::path::flag;
use orlop_batch::{
    DEPENDENCIES_ANNOTATION, JOB_LABEL, SUBMISSION_ANNOTATION, Span, Submission, TIME_LIMIT_ANNOTATION,
};
use serde_json::Value;

/// Returns `None` also for a stamp that admission has not written, which is then replaced.
fn read_stamp(job: &Value) -> Option<Submission> {
    serde_json::from_str(get(job, ANNOTATIONS, SUBMISSION_ANNOTATION)?).ok()
}

fn name_of(submission: &Submission) -> String {
    job_name(&submission.owner, &submission.owner.uid, &submission.queue)
}

fn write_stamp(job: &mut Value, submission: Option<&Submission>) -> Result<(), Status> {
    let json = submission.map(serde_json::to_string).transpose();
    let json = json.map_err(|error| Status::internal(error.to_string()))?;
    set(job, LABELS, JOB_LABEL, submission.map(name_of).as_deref())?;
    set(job, ANNOTATIONS, SUBMISSION_ANNOTATION, json.as_deref())
}

/// Returns a Job's own time limit if this or an earlier update has changed it. It then overrides that of the template.
fn changed_time_limit(new: &Value, old: &Value) -> Option<Span> {
    let own = |job| get(job, ANNOTATIONS, TIME_LIMIT_ANNOTATION)?.parse::<Span>().ok();
    own(new).filter(|_| own(new) != own(old) || read_stamp(old).is_some_and(|it| it.time_limit == own(new)))
}

/// Whether an unchanged time limit annotation takes effect, because the Job's template or queue has changed.
fn activates_time_limit(new: &Value, old: &Value, stamp: &Submission) -> bool {
    let own = get(new, ANNOTATIONS, TIME_LIMIT_ANNOTATION);
    let unchanged = own.filter(|_| own == get(old, ANNOTATIONS, TIME_LIMIT_ANNOTATION));
    let Some(limit) = unchanged.and_then(|limit| limit.parse::<Span>().ok()) else { return false };

    let before = read_stamp(old).filter(|before| name_of(before) == name_of(stamp));
    stamp.time_limit == Some(limit) && before.is_none_or(|before| before.time_limit != Some(limit))
}

/// Whether a Job from an earlier release can get its stamp without an edit. While it has pods, the stamp could stop them,
/// by applying a time limit that was ignored until then.
fn is_queued_and_idle(job: &Value) -> bool {
    submitter([job]).is_some() && job["status"]["active"].as_u64().unwrap_or(0) == 0
}

pub(crate) struct JobHooks;

impl TypeHooks for JobHooks {
    fn after_rename(&self, job: &mut Value) -> Result<(), Status> {
        let own = read_stamp(job).filter(|it| it.owner.uid == metadata::text(job, "uid"));
        let Some(mut submission) = own else { return Ok(()) };

        metadata::text(job, "name").clone_into(&mut submission.owner.name);
        write_stamp(job, Some(&submission))
    }
}

impl QueueAdmission {
    pub(super) async fn admit_job(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        change: Change<'_>,
        job: &mut Value,
    ) -> Result<(), Status> {
        self.admit_workload(cx, target, change, job).await?;

        let old = change.old();
        super::attempts::check(target, job, old)?;

        let before = old.and_then(read_stamp);
        if matches!(change, Change::Update(Part::Status | Part::Field, _)) {
            let is_missing = before.is_none() && is_queued_and_idle(job);
            let stamp = if is_missing { self.submission_of_job(target, job)? } else { before };
            return write_stamp(job, stamp.as_ref());
        }

        // Existing pods keep their job, even if the labels of an owner or of the namespace have changed.
        let mut stamp = self.submission_of_job(target, job)?;
        let has_pods = before.is_some() && old.is_some_and(|old| !flag(old, &["spec", "suspend"]));
        if has_pods && stamp.as_ref().map(name_of) != before.as_ref().map(name_of) {
            stamp = before;
        }

        // Without a stamp, the Job would not wait.
        if old.is_none() && stamp.is_none() && get(job, ANNOTATIONS, DEPENDENCIES_ANNOTATION).is_some() {
            let reason =
                format!("{DEPENDENCIES_ANNOTATION} needs a queue; create the Job's queue and PodGroup first");
            return Err(Status::forbidden(&target.row.gvr, target.name, &reason));
        }

        if let Some((stamp, old)) = stamp.as_mut().zip(old) {
            stamp.time_limit = changed_time_limit(job, old).or(stamp.time_limit);
            if !cx.is_internal && activates_time_limit(job, old, stamp) {
                self.check_new_time_limit(cx, target, &Source::root(job), &Source::root(old)).await?;
            }
        }
        write_stamp(job, stamp.as_ref())
    }

    /// Returns the submission that a pod of the Job would get now, if it would be queued and that can be known.
    fn submission_of_job(&self, target: &Target<'_>, job: &Value) -> Result<Option<Submission>, Status> {
        let scope = Scope::new(self, target.namespace);
        if !scope.has_queues && submitter([job]).is_none() {
            return Ok(None);
        }

        let mut job = job.clone();
        set_type(&mut job, target.row);
        let outer = Owners::of(&self.cache, target.namespace, Reference::of(&job)).parse()?;
        let owners: Vec<_> = std::iter::once(&job).chain(&outer).map(Source::other).collect();
        let pod = Source::root(&job).template("template");

        let reference = GroupReference::of(&pod);
        let found = reference.map_or(Lookup::None, |group| group.find(&self.cache, target.namespace));
        let group = match &found {
            Lookup::None => None,
            Lookup::Found(group) => Some(Source::other(group)),
            Lookup::NotServed | Lookup::Missing => return Ok(None),
        };
        let sources = || std::iter::once(&pod).chain(&owners).chain(&group);
        let Some(queue) = scope.named(sources()).or(scope.mandatory.as_deref()) else { return Ok(None) };

        let user = submitter(owners.iter().chain(&group).map(|source| source.object));
        let mut submission = Submission {
            queue: queue.to_owned(),
            mandatory: scope.mandatory.is_some(),
            user: user.map_or_else(|| format!("namespace:{}", target.namespace), str::to_owned),
            ..Submission::default()
        };

        // The Job reports these errors when its pods are rejected.
        let mut errors = Vec::new();
        self.describe_gang(&scope, &pod, &owners, group.as_ref(), &mut submission, &mut errors);
        Ok(Some(submission))
    }
}
