//! The continuous audit of one revision.
//!
//! A *pass* checks all objects. Between passes, only changed objects are checked. Namespaces take turns, so a large or
//! slow one delays the others by one time slice. A report is written when all objects of its namespace have a result.

use super::publisher::Publisher;
use super::report::{self, Owner, Report, Violation};
use super::status;
use super::targets::{Subject, Targets};
use super::{Auditor, crds};
use crate::chain::Link;
use crate::context::ContextSource;
use orlop_client::Confinement;
use orlop_client::{ApiClient, ApiError};
use orlop_plugin_api::{AuditState, AuditStatus, AuditSummary};
use orlop_plugin_set::PluginSets;
use orlop_plugin_set::access::Access;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

const DEFAULT_INTERVAL: Duration = Duration::from_secs(600);
/// How often changes are collected.
const TICK: Duration = Duration::from_secs(1);
const TIME_SLICE: Duration = Duration::from_secs(1);
/// How often the served resources and the plugin's permissions are checked.
const TARGETS_INTERVAL: Duration = Duration::from_secs(30);
/// After errors or changed inputs, the next pass waits this long, or this many times as long as the last one took.
const EARLY_PASS_DELAY: Duration = Duration::from_secs(10);
const EARLY_PASS_FACTOR: u32 = 10;
/// The pause after each object, after each query that leaves the cluster, and as a multiple of the plugin's time.
const OBJECT_PAUSE: Duration = Duration::from_millis(2);
const QUERY_PAUSE: Duration = Duration::from_millis(100);
const CALL_PAUSE_FACTOR: u32 = 4;
/// An instance that is idle for this long is dropped.
const IDLE: Duration = Duration::from_secs(60);

pub(super) struct Runner {
    client: Arc<dyn ApiClient>,
    owner: Owner,
    interval: Duration,
    auditor: Auditor,
    /// The source of the exceptions.
    sets: PluginSets,
    targets: Targets,
    targets_updated: Option<Instant>,
    publisher: Publisher,
    /// The empty name stands for the cluster-scoped objects.
    namespaces: BTreeMap<String, Namespace>,
    /// The namespaces that have work to do.
    queue: VecDeque<String>,
    pass: Pass,
    last_pass: Option<FinishedPass>,
    last_check: Instant,
    written: Option<(AuditStatus, Instant)>,
}

#[derive(Default)]
struct Namespace {
    /// By UID.
    checked: BTreeMap<Box<str>, Checked>,
    /// The objects to check before the report is written.
    remaining: Vec<Subject>,
    is_queued: bool,
    /// Whether something has changed since `remaining` was filled.
    is_outdated: bool,
    /// The pass in which `remaining` was filled, and the latest one that has reached the report.
    started_pass: u64,
    finished_pass: u64,
    summary: AuditSummary,
    write_error: Option<String>,
}

struct Checked {
    resource_version: u64,
    /// `None` if the plugin does not select the object.
    violations: Option<Vec<Violation>>,
}

#[derive(Default)]
struct Pass {
    number: u64,
    /// Set while it is in progress.
    began: Option<Instant>,
    /// [`Auditor::input_changes`] when it began.
    input_changes: u64,
}

struct FinishedPass {
    ended: Instant,
    duration: Duration,
    time: jiff::Timestamp,
}

impl Runner {
    pub(super) fn new(
        link: &Link,
        owner: Owner,
        context: &ContextSource,
        client: Arc<dyn ApiClient>,
        access: Arc<dyn Access>,
        sets: PluginSets,
    ) -> Self {
        let tables = context.tables(link.selection.confinement.clone());
        let seconds = link.active.audit().and_then(|audit| audit.interval_seconds);

        Self {
            interval: seconds.map_or(DEFAULT_INTERVAL, Duration::from_secs),
            auditor: Auditor::from_link(link, tables.clone()),
            targets: Targets::new(link.active.clone(), access, tables),
            targets_updated: None,
            publisher: Publisher::new(client.clone(), &context.tables(Confinement::default()), owner.clone()),
            namespaces: BTreeMap::new(),
            queue: VecDeque::new(),
            pass: Pass::default(),
            last_pass: None,
            last_check: Instant::now(),
            written: None,
            client,
            owner,
            sets,
        }
    }

    /// Never returns.
    pub(super) async fn run(mut self) {
        // The status tells a later leader that there are reports to clean up, so it comes first.
        while self.write_status(None).await.is_err() {
            tokio::time::sleep(TICK).await;
        }

        loop {
            let tick = tokio::time::sleep(TICK);
            let failure = self.work().await.err();

            if let Err(error) = self.write_status(failure.as_ref()).await {
                tracing::warn!(plugin = self.owner.name, %error, "the status of an audit could not be written");
            }
            if failure.is_some() {
                tokio::time::sleep(EARLY_PASS_DELAY).await;
            }
            tick.await;
        }
    }

    /// Works for about one tick.
    async fn work(&mut self) -> Result<(), ApiError> {
        if self.targets_updated.is_none_or(|updated| updated.elapsed() >= TARGETS_INTERVAL) {
            crds::install(&*self.client).await?;
            if self.targets.update(&self.auditor).await? {
                self.last_pass = None;
                self.begin_pass();
            }
            self.targets_updated = Some(Instant::now());
        }

        let exceptions = self.sets.borrow().exceptions.for_plugin(&self.owner.name);
        if self.auditor.set_exceptions(exceptions) || self.is_pass_due() {
            self.begin_pass();
        }
        self.enqueue(self.targets.take_changed_namespaces());
        self.enqueue(self.publisher.take_changed_namespaces());

        let began = Instant::now();
        while began.elapsed() < TICK
            && let Some(name) = self.queue.pop_front()
        {
            self.take_turn(name).await;
        }

        self.finish_pass();
        if self.last_check.elapsed() >= IDLE {
            self.auditor.drop_instance();
        }
        Ok(())
    }

    fn is_pass_due(&self) -> bool {
        let Some(last) = self.last_pass.as_ref().filter(|_| self.pass.began.is_none()) else { return false };
        let has_errors =
            || self.namespaces.values().any(|it| it.summary.error > 0 || it.write_error.is_some());

        let age = last.ended.elapsed();
        let may_be_early = age >= EARLY_PASS_DELAY.max(last.duration * EARLY_PASS_FACTOR);
        age >= self.interval
            || may_be_early && (self.auditor.input_changes() != self.pass.input_changes || has_errors())
    }

    fn begin_pass(&mut self) {
        let input_changes = self.auditor.input_changes();
        self.pass = Pass { number: self.pass.number + 1, began: Some(Instant::now()), input_changes };

        // The plugin may have lost the permission for these objects.
        for namespace in self.namespaces.values_mut() {
            namespace.remaining.clear();
        }
        self.enqueue(self.namespaces.keys().cloned().chain([String::new()]).collect());
    }

    fn finish_pass(&mut self) {
        let number = self.pass.number;
        let finished =
            self.pass.began.take_if(|_| self.namespaces.values().all(|it| it.finished_pass == number));

        if let Some(began) = finished {
            let time = jiff::Timestamp::now();
            self.last_pass = Some(FinishedPass { ended: Instant::now(), duration: began.elapsed(), time });
        }
    }

    fn enqueue(&mut self, names: BTreeSet<String>) {
        for name in names {
            let namespace = self.namespaces.entry(name.clone()).or_default();
            namespace.is_outdated = true;
            if !std::mem::replace(&mut namespace.is_queued, true) {
                self.queue.push_back(name);
            }
        }
    }

    /// Checks objects of a namespace for one time slice, and writes its report if none remain.
    async fn take_turn(&mut self, name: String) {
        let Some(mut namespace) = self.namespaces.remove(&name) else { return };
        if namespace.remaining.is_empty() {
            namespace.fill(self.targets.subjects(&name), self.pass.number);
            self.auditor.advance();
        }

        let began = Instant::now();
        while began.elapsed() < TIME_SLICE
            && let Some(subject) = namespace.remaining.pop()
        {
            let checked = self.check(&subject).await;
            namespace.checked.insert(subject.object.uid().into(), checked);
        }

        if namespace.remaining.is_empty() {
            self.publish(&name, &mut namespace).await;
        }

        namespace.is_queued = namespace.is_outdated || !namespace.remaining.is_empty();
        if namespace.is_queued {
            self.queue.push_back(name.clone());
        }
        if namespace.is_queued || !namespace.checked.is_empty() || namespace.write_error.is_some() {
            self.namespaces.insert(name, namespace);
        }
    }

    async fn check(&mut self, Subject { resource, object }: &Subject) -> Checked {
        let finding = self.auditor.check(resource, object).await;
        self.last_check = Instant::now();

        let cost = self.auditor.take_cost();
        tokio::time::sleep(
            OBJECT_PAUSE + cost.calls * CALL_PAUSE_FACTOR + QUERY_PAUSE * cost.outbound_queries,
        )
        .await;

        Checked {
            resource_version: object.meta().resource_version,
            violations: finding.map(|finding| report::violations(finding, &resource.api.gvk, object)),
        }
    }

    async fn publish(&self, name: &str, namespace: &mut Namespace) {
        let gap = self.targets.gap();
        let report = Report::new(namespace.checked.values().filter_map(|it| it.violations.as_deref()), gap);

        // A gap must be visible even if no object was checked.
        let is_wanted = report.summary != AuditSummary::default() || name.is_empty() && gap.is_some();
        let written = self.publisher.publish(name, is_wanted.then_some(&report)).await;

        namespace.summary = report.summary;
        namespace.finished_pass = namespace.started_pass;
        namespace.write_error = written.err().map(|error| match name {
            "" => format!("cannot write the ClusterPolicyReport: {error}"),
            _ => format!("cannot write the PolicyReport of namespace \"{name}\": {error}"),
        });
    }

    fn status(&self, failure: Option<&ApiError>) -> AuditStatus {
        let summary =
            self.namespaces.values().map(|it| it.summary).fold(AuditSummary::default(), report::sum);

        let mut problems = Vec::from_iter(failure.map(|error| format!("the audit cannot run: {error}")));
        problems.extend(self.targets.gap().map(str::to_owned));
        problems.extend(self.namespaces.values().find_map(|it| it.write_error.clone()));
        if summary.error > 0 {
            problems.push(
                "some objects could not be checked; see the results with `error` in the reports".to_owned(),
            );
        }

        let last_pass = self.last_pass.as_ref();
        AuditStatus {
            state: match last_pass {
                _ if !problems.is_empty() => AuditState::Incomplete,
                Some(_) => AuditState::Complete,
                None => AuditState::Running,
            },
            message: (!problems.is_empty()).then(|| report::abbreviated(&problems.join("; "))),
            revision: Some(self.owner.revision),
            summary: last_pass.and(Some(summary)),
            last_pass_time: last_pass.map(|pass| format!("{:.0}", pass.time)),
        }
    }

    async fn write_status(&mut self, failure: Option<&ApiError>) -> Result<(), ApiError> {
        let status = self.status(failure);
        if self
            .written
            .as_ref()
            .is_none_or(|(written, at)| status::supersedes(&status, written, at.elapsed()))
        {
            status::write(&*self.client, &self.owner.name, &self.owner.uid, Some(&status)).await?;
            self.written = Some((status, Instant::now()));
        }
        Ok(())
    }
}

impl Namespace {
    /// Keeps the results that still hold, and queues the other objects.
    fn fill(&mut self, subjects: Vec<Subject>, pass: u64) {
        let mut earlier = std::mem::take(&mut self.checked);
        if self.started_pass != pass {
            earlier.clear();
        }

        for subject in subjects {
            match earlier.remove_entry(subject.object.uid()) {
                Some((uid, checked))
                    if checked.resource_version == subject.object.meta().resource_version =>
                {
                    self.checked.insert(uid, checked);
                }
                _ => self.remaining.push(subject),
            }
        }

        self.started_pass = pass;
        self.is_outdated = false;
    }
}
