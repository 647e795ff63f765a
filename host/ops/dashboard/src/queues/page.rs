//! The data of the Queues page. The API lists jobs only by name, so the browser would need all of them to find the front
//! of the queue. The size of this response does not depend on the number of jobs.

use super::{ACTIVE_JOBS, Job, QueueTree, advise, list};
use crate::{UserRequest, internal};
use jiff::Timestamp;
use orlop_apimachinery::{Object, Reason, Status};
use orlop_batch::{AdvanceReservation, JobPhase, Window};
use orlop_client::Api;
use orlop_responses::queues::{QueuePlan, SelectedJob, UpcomingReservation};
use orlop_types::decode_or_warn;
use orlop_types::resources::{ADVANCE_RESERVATIONS, BATCH_QUEUES, QUEUED_JOBS};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of jobs in one page of the table.
const PAGE: usize = 50;
const MAX_QUEUES: usize = 500;
/// The limits of the timeline.
const MAX_RUNNING: usize = 10;
const MAX_WAITING: usize = 20;
const MAX_RESERVATIONS: usize = 10;
const MAX_WINDOWS: usize = 50;

/// Empty fields select everything.
#[derive(Default)]
pub(super) struct Selection {
    pub(super) queue: String,
    /// Applies only to the table.
    pub(super) phase: String,
    pub(super) offset: usize,
    /// `NAMESPACE/NAME` of the job to explain.
    pub(super) job: String,
}

/// `?namespace&queue&phase&offset&job`. Everything is read as the user. If the user cannot list the jobs, the response
/// has `forbidden`, and still has the queues. With `&active=true`, no finished job is read but the selected one.
pub(crate) async fn answer(user_request: &UserRequest<'_>) -> Result<QueuePlan, Status> {
    let text = |name| user_request.text(name).to_owned();
    let offset = user_request.number("offset")?;
    let selection = Selection { queue: text("queue"), phase: text("phase"), offset, job: text("job") };
    let client = user_request.client();
    let queues = list(&*client, &BATCH_QUEUES, "", "").await?;
    let reservations = list(&*client, &ADVANCE_RESERVATIONS, "", "").await.unwrap_or_default();

    let fields = if user_request.text("active") == "true" { ACTIVE_JOBS } else { "" };
    let (jobs, forbidden) = match list(&*client, &QUEUED_JOBS, user_request.text("namespace"), fields).await {
        Err(error) if error.is(Reason::Forbidden) => (Vec::new(), Some(error.message)),
        jobs => (jobs?, None),
    };
    let selected = match selection.job.split_once('/') {
        Some((namespace, name)) => {
            Api::<Job>::namespaced(&*client, namespace).undecoded().get(name).await.ok()
        }
        None => None,
    };

    let build = move || {
        let tree = QueueTree::new(queues.iter().filter_map(|queue| decode_or_warn(queue)));
        let jobs: Vec<Job> = jobs.iter().filter_map(|job| decode_or_warn(job)).collect();
        let now = Timestamp::now();
        let selected = selected.and_then(|job| decode_or_warn::<Job>(&job));
        QueuePlan {
            selected: selected.map(|job| SelectedJob { advice: advise(&job, &tree, now), job }),
            reservations: upcoming(&reservations, now),
            forbidden,
            ..page(&tree, &jobs, &selection, now)
        }
    };
    tokio::task::spawn_blocking(build).await.map_err(internal)
}

pub(super) fn page(tree: &QueueTree, all: &[Job], selection: &Selection, now: Timestamp) -> QueuePlan {
    let queues = tree.selected_by(&selection.queue);
    let mut jobs: Vec<&Job> =
        all.iter().filter(|job| selection.queue.is_empty() || queues.contains(&*job.status.queue)).collect();
    jobs.sort_unstable_by(|a, b| a.plan_order().cmp(&b.plan_order()));
    let phases = jobs.chunk_by(|a, b| a.status.phase == b.status.phase);
    let phases: BTreeMap<String, &[&Job]> =
        phases.map(|it| (format!("{:?}", it[0].status.phase), it)).collect();
    let listed = match selection.phase.as_str() {
        "" => &jobs[..],
        phase => phases.get(phase).copied().unwrap_or_default(),
    };
    let offset = selection.offset.min(listed.len().saturating_sub(1) / PAGE * PAGE);
    let named = selection.job.split_once('/');
    let selected = all.iter().find(|job| named == Some((&job.namespace, &job.name)));
    let shown_queues = match tree.subtree(&selection.queue) {
        [] => tree.queues(),
        subtree => subtree,
    };

    QueuePlan {
        now,
        queues: shown_queues.iter().take(MAX_QUEUES).cloned().collect(),
        queue_count: shown_queues.len(),
        phases: phases.iter().map(|(phase, jobs)| (phase.clone(), jobs.len())).collect(),
        jobs: listed.iter().skip(offset).take(PAGE).copied().cloned().collect(),
        offset,
        total: listed.len(),
        timeline: timeline(&jobs, selected),
        selected: None,
        reservations: Vec::new(),
        forbidden: None,
    }
}

/// Chooses the running jobs that end first, the waiting jobs that have a reservation or start first, and `selected`.
fn timeline(jobs: &[&Job], selected: Option<&Job>) -> Vec<Job> {
    let runs = |job: &Job| job.status.running_pods > 0 && job.status.start_time.is_some();
    let is_planned = |job: &Job| {
        job.status.phase == JobPhase::Waiting
            && (job.status.reserved || job.status.expected_start_time.is_some())
    };
    let start = |job: &Job| job.status.expected_start_time.or(job.status.reservation_time);
    let mut running: Vec<&Job> = jobs.iter().copied().filter(|job| runs(job)).collect();
    let mut waiting: Vec<&Job> = jobs.iter().copied().filter(|job| !runs(job) && is_planned(job)).collect();
    running.sort_by_cached_key(|job| job.deadline().unwrap_or(Timestamp::MAX));
    waiting.sort_by_key(|job| (!job.status.reserved, start(job)));
    let mut shown: Vec<&Job> =
        running.iter().take(MAX_RUNNING).chain(waiting.iter().take(MAX_WAITING)).copied().collect();
    let is_missing = |job: &&Job| !shown.iter().any(|other| std::ptr::eq(*other, *job));
    shown.extend(selected.filter(|job| runs(job) || is_planned(job)).filter(is_missing));
    shown.sort_by_key(|job| {
        (!runs(job), if runs(job) { job.deadline() } else { start(job) }.unwrap_or(Timestamp::MAX))
    });
    shown.into_iter().cloned().collect()
}

/// Returns the advance reservations that begin first, with their windows that have not ended.
pub(super) fn upcoming(reservations: &[Arc<Object>], now: Timestamp) -> Vec<UpcomingReservation> {
    let with_windows = |object: &Arc<Object>| {
        let spec = decode_or_warn::<AdvanceReservation>(object)?.spec;
        let mut windows: Vec<Window> = spec.windows.into_iter().filter(|window| window.end > now).collect();
        windows.sort_by_key(|window| window.start);
        windows.truncate(MAX_WINDOWS);
        let is_maintenance = spec.queues.is_empty() && spec.namespaces.is_empty();
        let shown = UpcomingReservation { name: object.name().to_owned(), is_maintenance, windows };
        Some((shown.windows.first()?.start, shown))
    };
    let mut upcoming: Vec<_> = reservations.iter().filter_map(with_windows).collect();
    upcoming.sort_by_key(|(start, _)| *start);
    upcoming.into_iter().take(MAX_RESERVATIONS).map(|(_, shown)| shown).collect()
}
