//! Decides which owner is a pod's job, and how many of its pods start together.

use super::pod_groups::GroupReference;
use super::scope::Scope;
use super::settings::{ANNOTATIONS, Source};
use orlop_admission::metadata;
use orlop_apimachinery::field::{Path, invalid};
use orlop_apimachinery::json::path::{items, list, number, text};
use orlop_apimachinery::status::Cause;
use orlop_batch::{DEPENDENCIES_ANNOTATION, GANG_SIZE_ANNOTATION, JobProgress, MAX_GANG_SIZE, PodCounts};
use orlop_cacher::cache::WatchCache;
use serde_json::Value;

/// Each pod of a JobSet reads the status of at most this many Jobs. In a larger JobSet, only whole Jobs count as
/// succeeded.
const MAX_READ_JOBS: i64 = 512;

pub(super) fn is_job(source: &Source<'_>) -> bool {
    source.is("batch", "Job")
}

pub(super) fn is_job_set(source: &Source<'_>) -> bool {
    source.is("jobset.x-k8s.io", "JobSet")
}

/// Whether each object that an owner of this kind controls is a job of its own.
pub(super) fn starts_jobs(kind: &str) -> bool {
    matches!(kind, "Pod" | "ScaledJob") || kind.starts_with("Cron") || kind.starts_with("Scheduled")
}

fn pod_counts(job: &Source<'_>) -> PodCounts {
    PodCounts::of(&job.object["spec"])
}

/// An entry of a JobSet's `spec.replicatedJobs`.
struct ReplicatedJob<'v> {
    entry: &'v Value,
    job: Source<'v>,
    pod: Source<'v>,
}

impl<'v> ReplicatedJob<'v> {
    fn all(set: &Source<'v>) -> impl Iterator<Item = Self> + use<'v> {
        let path = set.path.child("spec").child("replicatedJobs");
        items(set.object, &["spec", "replicatedJobs"]).enumerate().map(move |(i, entry)| {
            let job = Source { object: &entry["template"], path: path.index(i).child("template") };
            Self { entry, pod: job.template("template"), job }
        })
    }

    fn replicas(&self) -> i64 {
        self.entry["replicas"].as_i64().unwrap_or(1).clamp(0, i32::MAX.into())
    }
}

/// Whether all pods of a JobSet can wait for each other: they are created at once, and no template asks for another
/// queue or gang. `outer` is the queue that the JobSet itself has.
fn is_one_gang(scope: &Scope<'_>, set: &Source<'_>, outer: Option<&str>) -> bool {
    let parts: Vec<_> = ReplicatedJob::all(set).collect();
    let queues: Vec<_> = parts.iter().map(|part| scope.named([&part.pod, &part.job]).or(outer)).collect();
    let stands_alone = |part: &ReplicatedJob<'_>| {
        !list(part.entry, &["dependsOn"]).is_empty()
            || part.job.annotation(DEPENDENCIES_ANNOTATION).is_some()
            || part.pod.gang_size().or(part.job.gang_size()).is_some()
            || GroupReference::of(&part.pod).is_some()
    };
    text(set.object, &["spec", "startupPolicy", "startupPolicyOrder"]) != "InOrder"
        && !parts.iter().any(stands_alone)
        && queues.iter().all(|queue| Some(queue) == queues.first())
}

/// The number of pods of a JobSet that have yet to succeed and can exist at a time.
fn active_in_set(cache: &WatchCache, set: &Source<'_>) -> i64 {
    let [namespace, name, uid] = ["namespace", "name", "uid"].map(|field| metadata::text(set.object, field));
    let is_small = ReplicatedJob::all(set).map(|part| part.replicas()).sum::<i64>() <= MAX_READ_JOBS;
    let jobs =
        orlop_registry::find("batch", "v1", "jobs").and_then(|row| cache.cacher(row)).filter(|_| is_small);
    let active = |part: ReplicatedJob<'_>| {
        let (counts, part_name) = (pod_counts(&part.job), text(part.entry, &["name"]));
        let Some(jobs) = &jobs else {
            let status =
                items(set.object, &["status", "replicatedJobsStatus"]).find(|it| it["name"] == part_name);
            let done = status.map_or(0, |status| number(status, &["succeeded"]).clamp(0, part.replicas()));
            return (part.replicas() - done) * counts.initial();
        };
        let status = |index: i64| {
            let entry = jobs.get(&format!("{namespace}/{name}-{part_name}-{index}"))?;
            let job = entry.object();
            job.controller_ref().filter(|owner| &*owner.uid == uid && !job.is_being_deleted())?;
            Some(job.value_at("status"))
        };
        (0..part.replicas())
            .map(|index| counts.remaining(JobProgress::of(&status(index).unwrap_or(Value::Null))))
            .sum()
    };
    ReplicatedJob::all(set).map(active).fold(0, i64::saturating_add)
}

/// Rejects a gang that needs more than the `active` pods that ever exist together, or that is too large. `sources` can
/// set its size, innermost first.
fn check_size(sources: &[&Source<'_>], active: i64, is_gang: bool, path: &Path, errors: &mut Vec<Cause>) {
    match sources.iter().find_map(|source| Some((source, source.gang_size()?))) {
        Some((source, size)) if active > 0 && i64::from(size) > active => {
            let reason = format!(
                "the gang would wait forever, because only {active} of its pods can exist at a time; lower the size, or raise parallelism and completions"
            );
            errors.push(invalid(&source.at(ANNOTATIONS, GANG_SIZE_ANNOTATION), size.to_string(), &reason));
        }
        None if is_gang && active > i64::from(MAX_GANG_SIZE) => {
            let reason = format!(
                "a gang can have at most {MAX_GANG_SIZE} pods; set the annotation {GANG_SIZE_ANNOTATION} to \"1\" if they need not start together"
            );
            errors.push(invalid(path, active, &reason));
        }
        _ => {}
    }
}

fn check_job(pod: &Source<'_>, job: &Source<'_>, outer: &Source<'_>, errors: &mut Vec<Cause>) {
    // A pod group can span several Jobs.
    if GroupReference::of(pod).is_none() {
        let (counts, path) = (pod_counts(job), job.path.child("spec").child("parallelism"));
        check_size(&[pod, job, outer], counts.initial(), !counts.is_array(), &path, errors);
    }
}

/// Rejects a Job, CronJob or JobSet whose gangs could never start.
pub(super) fn check_workload(scope: &Scope<'_>, root: &Source<'_>, errors: &mut Vec<Cause>) {
    if is_job(root) {
        check_job(&root.template("template"), root, root, errors);
    } else if root.is("batch", "CronJob") {
        let job = root.template("jobTemplate");
        check_job(&job.template("template"), &job, root, errors);
    } else if is_job_set(root) && is_one_gang(scope, root, scope.named([root]).or(scope.mandatory.as_deref()))
    {
        let sizes = ReplicatedJob::all(root).map(|part| part.replicas() * pod_counts(&part.job).initial());
        let path = root.path.child("spec").child("replicatedJobs");
        check_size(&[root], sizes.fold(0, i64::saturating_add), true, &path, errors);
    } else if is_job_set(root) {
        ReplicatedJob::all(root).for_each(|part| check_job(&part.pod, &part.job, root, errors));
    }
}

/// The job that a pod belongs to.
pub(super) struct Gang<'v> {
    /// The outermost owner that is one run, or the pod.
    pub(super) owner: Source<'v>,
    pub(super) size: u32,
    pub(super) is_task: bool,
    /// The templates of a JobSet. Their settings come before the pod's own, so that all pods of the gang agree.
    pub(super) templates: Vec<Source<'v>>,
}

impl<'v> Gang<'v> {
    fn new(owner: &Source<'v>, size: i64) -> Self {
        let size = u32::try_from(size.max(1)).map_or(MAX_GANG_SIZE, |size| size.min(MAX_GANG_SIZE));
        Self { owner: owner.clone(), size, is_task: false, templates: Vec::new() }
    }

    /// `owners` are the pod's controllers, innermost first.
    pub(super) fn of(
        cache: &WatchCache,
        scope: &Scope<'_>,
        pod: &Source<'v>,
        owners: &[Source<'v>],
        errors: &mut Vec<Cause>,
    ) -> Self {
        let sources: Vec<_> = std::iter::once(pod).chain(owners).collect();
        let wanted = sources.iter().find_map(|source| source.gang_size());
        let limit = |active: i64| wanted.map_or(active, |wanted| active.min(wanted.into()));
        let run = owners.split(|owner| starts_jobs(owner.kind())).next().unwrap_or_default();
        let Some(outermost) = run.last() else {
            if let Some(size) = wanted.filter(|size| *size > 1) {
                let reason = "a pod without an owner is a job of its own; put it in a PodGroup, or use a Job";
                errors.push(invalid(&pod.at(ANNOTATIONS, GANG_SIZE_ANNOTATION), size.to_string(), reason));
            }
            return Self::new(pod, 1);
        };
        let set = run.get(1).filter(|owner| is_job_set(owner));
        // An operator's own gang size covers all its pods, whether or not Jobs create them.
        let mut beyond = run.iter().skip(1 + usize::from(set.is_some()));
        let spans_jobs = wanted.is_some() && beyond.any(|owner| owner.gang_size() == wanted);
        let Some(job) = run.first().filter(|owner| is_job(owner) && !spans_jobs) else {
            return Self::new(outermost, wanted.map_or(1, i64::from));
        };
        let outer_queue = scope.named(owners.iter().skip(1)).or(scope.mandatory.as_deref());
        if let Some(set) = set.filter(|set| is_one_gang(scope, set, outer_queue)) {
            let active = active_in_set(cache, set);
            if wanted.is_none() {
                check_size(&[], active, true, &set.path, errors);
            }
            let templates = ReplicatedJob::all(set).flat_map(|part| [part.pod, part.job]).collect();
            return Self { templates, ..Self::new(set, limit(active)) };
        }
        let counts = pod_counts(job);
        check_size(&sources, counts.initial(), !counts.is_array(), &job.path, errors);
        let is_task = match wanted {
            None => counts.is_array(),
            Some(size) => size == 1 && (counts.is_array() || counts.initial() > 1),
        };
        let size = if is_task { 1 } else { limit(counts.remaining(JobProgress::of(&job.object["status"]))) };
        Self { is_task, ..Self::new(job, size) }
    }
}
