//! Checks the owners of queued pods when they are written, and records who submitted them.

use super::gangs::{self, is_job, is_job_set, starts_jobs};
use super::owners::{Gap, Owners, Reference, submitter};
use super::pod_groups::{self, GroupReference};
use super::scope::Scope;
use super::settings::{ANNOTATIONS, LABELS, Settings, Source, get, set};
use super::{QueueAdmission, dependencies, ignored, priorities};
use orlop_admission::change::{Change, Part};
use orlop_admission::context::RequestCx;
use orlop_admission::target::Target;
use orlop_apimachinery::Status;
use orlop_apimachinery::field::{Path, forbidden, invalid};
use orlop_apimachinery::json::path::{flag, items};
use orlop_apimachinery::status::Cause;
use orlop_batch::{GANG_SIZE_ANNOTATION, JOB_LABEL, QUEUE_LABEL};
use serde_json::Value;
use std::collections::{BTreeSet, HashSet};

/// Set by admission on a workload that uses a queue: the user who is charged for its pods.
pub(super) const SUBMITTER_ANNOTATION: &str = "orlop.dev/submitter";

pub(super) fn restore_submitter(new: &mut Value, old: &Value) -> Result<(), Status> {
    let recorded = submitter([&*new, old]).map(str::to_owned);
    set(new, ANNOTATIONS, SUBMITTER_ANNOTATION, recorded.as_deref())
}

/// Whether a value has the shape of a template. Operators keep theirs in many different fields.
fn is_template(value: &Value) -> bool {
    value["spec"].is_object() && (value["metadata"].is_object() || value["spec"]["containers"].is_array())
}

/// Whether any template in `value` matches. Unlike [`templates`], it allocates nothing.
pub(super) fn any_template(value: &Value, matches: &impl Fn(&Value) -> bool) -> bool {
    match value {
        Value::Object(fields) => {
            is_template(value) && matches(value) || fields.values().any(|field| any_template(field, matches))
        }
        Value::Array(items) => items.iter().any(|item| any_template(item, matches)),
        _ => false,
    }
}

fn templates<'v>(value: &'v Value, path: &Path, found: &mut Vec<Source<'v>>) {
    match value {
        Value::Object(fields) => {
            found.extend(is_template(value).then(|| Source { object: value, path: path.clone() }));
            let nested = fields.iter().filter(|(_, field)| field.is_object() || field.is_array());
            nested.for_each(|(name, field)| templates(field, &path.child(name), found));
        }
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(i, item)| templates(item, &path.index(i), found))
        }
        _ => {}
    }
}

fn may_name_queue(scope: &Scope<'_>, workload: &Value) -> bool {
    let names_one = |object: &Value| scope.may_name_queue(|key| get(object, LABELS, key));
    names_one(workload) || any_template(&workload["spec"], &names_one)
}

/// An object and its templates.
pub(super) struct Workload<'v> {
    pub(super) root: Source<'v>,
    pub(super) templates: Vec<Source<'v>>,
}

impl<'v> Workload<'v> {
    pub(super) fn new(object: &'v Value) -> Self {
        let mut found = Vec::new();
        templates(&object["spec"], &Path::new("spec"), &mut found);
        Self { root: Source::root(object), templates: found }
    }

    pub(super) fn sources(&self) -> impl Iterator<Item = &Source<'v>> {
        self.templates.iter().chain([&self.root])
    }

    /// The queues that its labels name.
    fn queues(&self, scope: &Scope<'_>) -> BTreeSet<&'v str> {
        self.sources().filter_map(|source| scope.named([source])).collect()
    }

    /// The queue of the pods of one of its sources. `outer` is the queue of its owners or its namespace.
    fn queue_of(&self, scope: &Scope<'_>, source: &Source<'v>, outer: Option<&'v str>) -> Option<&'v str> {
        scope
            .named([&source.template("template"), source, &self.root.template("jobTemplate"), &self.root])
            .or(outer)
    }

    /// The pairs of a queue and a PriorityClass that its templates name.
    fn priorities(&self, scope: &Scope<'_>, outer: Option<&'v str>) -> BTreeSet<(&'v str, &'v str)> {
        let pair = |template| self.queue_of(scope, template, outer).zip(priorities::class_of(template));
        self.templates.iter().filter_map(pair).collect()
    }

    fn dependency_errors(&self, scope: &Scope<'_>, outer: Option<&'v str>) -> Vec<Cause> {
        let check = |source| dependencies::check(source, self.queue_of(scope, source, outer).is_some());
        self.sources().filter_map(check).collect()
    }

    fn errors(&self, scope: &Scope<'_>) -> Vec<Cause> {
        let (root, mut errors) = (&self.root, Vec::new());
        let own = scope.named([root]);
        if scope.mandatory.is_none() && self.queues(scope).is_empty() {
            return errors;
        }
        Settings::read(scope, &Vec::from_iter(self.sources().cloned()), &mut errors);
        for template in &self.templates {
            let named = scope.queue_label(template);
            if let Some(((label, name), own)) = named.zip(own).filter(|((_, name), own)| name != own) {
                let reason =
                    format!("differs from the {}'s queue {own:?}; remove one of the labels", root.kind());
                errors.push(invalid(&template.at(LABELS, label), name, &reason));
            }
            if named.is_some() || own.is_some() || scope.mandatory.is_some() {
                template.check_node_name(&mut errors);
            }
            let is_labelled = GroupReference::of(template).is_some_and(|group| group.api_group.is_none());
            if is_labelled && self.sources().all(|it| it.annotation(GANG_SIZE_ANNOTATION).is_none()) {
                pod_groups::labelled_size(template, &mut errors);
            }
        }
        if root.kind() == "PodGroup" {
            pod_groups::size(root, &mut errors);
        }
        // The size of a Job's gang can also count other pods of its operator.
        if Reference::of(root.object).is_none_or(|owner| starts_jobs(owner.kind) || !is_job(root)) {
            gangs::check_workload(scope, root, &mut errors);
        }
        errors
    }

    /// Rejects what would make its pods invalid or forbidden. An update is checked only for what it changes.
    fn check(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        scope: &Scope<'_>,
        old: Option<&Self>,
    ) -> Result<(), Status> {
        let (root, queues, mut errors) = (&self.root, self.queues(scope), self.errors(scope));
        let before = old.map(|old| old.queues(scope)).unwrap_or_default();
        if let Some(old) = old {
            let known: HashSet<_> = old.errors(scope).into_iter().collect();
            errors.retain(|error| !known.contains(error));
            let has_pods = (is_job(root) || is_job_set(root)) && !flag(old.root.object, &["spec", "suspend"]);
            if has_pods && queues != before && scope.mandatory.is_none() {
                let reason = format!(
                    "existing pods cannot change their queue; suspend the {} first, or create it again",
                    root.kind()
                );
                errors.push(forbidden(&root.at(LABELS, QUEUE_LABEL), &reason));
            }
        }
        if !errors.is_empty() {
            return Err(Status::invalid(&target.row.gvr.group, &target.row.kind, target.name, errors));
        }
        let assigned = scope.mandatory.as_deref().filter(|_| old.is_none() && !self.templates.is_empty());
        if let Some(why) =
            queues.difference(&before).copied().chain(assigned).find_map(|it| scope.refusal(cx, it))
        {
            return Err(Status::forbidden(&target.row.gvr, target.name, &why));
        }
        let is_queued = !queues.is_empty() || scope.mandatory.is_some();
        if old.is_none() && is_queued && is_job(root) && root.object["spec"]["activeDeadlineSeconds"].is_i64()
        {
            cx.warn("spec.activeDeadlineSeconds also counts the time in the queue; use the annotation orlop.dev/time-limit to limit only the run time");
        }
        Ok(())
    }
}

/// Admission replaces the label on each new pod, so a controller that selects by it would create pods without end.
fn check_selector(target: &Target<'_>, workload: &Value) -> Result<(), Status> {
    let selector = &workload["spec"]["selector"];
    let is_selected =
        [selector, &selector["matchLabels"]].iter().any(|labels| labels.get(JOB_LABEL).is_some())
            || items(selector, &["matchExpressions"]).any(|it| it["key"] == JOB_LABEL);
    if !is_selected {
        return Ok(());
    }
    let reason = format!("cannot use the label {JOB_LABEL}, which the API server sets on pods; remove it");
    let error = forbidden(&Path::new("spec").child("selector"), &reason);
    Err(Status::invalid(&target.row.gvr.group, &target.row.kind, target.name, vec![error]))
}

/// Kueue's users create suspended jobs, which Kueue resumes. Here it is the pods that wait, so they must be created.
fn resume_for_kueue(cx: &RequestCx, scope: &Scope<'_>, workload: &mut Value) {
    let root = Source::root(workload);
    // A JobSet or an operator suspends its own Jobs, and a suspended CronJob is not waiting for a queue.
    let is_submitted = Reference::of(workload).is_none_or(|owner| starts_jobs(owner.kind));
    if scope.kueue_name(&root).is_none() || starts_jobs(root.kind()) || !is_submitted {
        return;
    }
    for field in ["/spec/suspend", "/spec/runPolicy/suspend"] {
        if let Some(suspend) = workload.pointer_mut(field).filter(|suspend| **suspend == true) {
            *suspend = false.into();
            cx.warn("suspend was set to false, because the pods of a job with Kueue's label wait in the queue instead; use `orlop queue hold` to hold it");
        }
    }
}

impl QueueAdmission {
    /// Checks the settings that depend on a queue, which may be `outer`: that of the workload's owners or namespace.
    async fn check_settings(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        scope: &Scope<'_>,
        outer: Option<&str>,
        new: &Workload<'_>,
        old: Option<&Workload<'_>>,
    ) -> Result<(), Status> {
        let known: HashSet<_> = old.iter().flat_map(|old| old.dependency_errors(scope, outer)).collect();
        let mut errors = new.dependency_errors(scope, outer);
        errors.retain(|error| !known.contains(error));
        if !errors.is_empty() {
            return Err(Status::invalid(&target.row.gvr.group, &target.row.kind, target.name, errors));
        }

        let known = old.map(|old| old.priorities(scope, outer)).unwrap_or_default();
        for (queue, class) in new.priorities(scope, outer).difference(&known) {
            self.check_priority(target, queue, class)?;
        }

        let is_queued = |workload: &Workload<'_>| outer.is_some() || !workload.queues(scope).is_empty();
        if !is_queued(new) {
            ignored::check_unqueued(cx, new);
        }

        let Some(old) = old else { return Ok(()) };
        let follows_time_limit =
            is_job(&new.root) && self.check_job_time_limit(cx, target, &new.root, &old.root).await?;
        let has_group =
            || new.root.kind() == "PodGroup" || new.sources().any(|it| GroupReference::of(it).is_some());
        if is_queued(new) || is_queued(old) || scope.has_queues && has_group() {
            ignored::check_workload_update(cx, &new.root, &old.root, follows_time_limit);
        }
        Ok(())
    }

    pub(super) async fn admit_workload(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        change: Change<'_>,
        new: &mut Value,
    ) -> Result<(), Status> {
        let old = change.old();
        if !matches!(change, Change::Update(Part::Status, _)) {
            self.check_bypass(cx, target, new, old).await?;
        }
        if let Change::Update(Part::Status | Part::Field, old) = change {
            return set(new, ANNOTATIONS, SUBMITTER_ANNOTATION, submitter([old]));
        }
        if old.is_none() && target.row.custom.is_none() {
            check_selector(target, new)?;
        }
        let mut scope = Scope::new(self, target.namespace);
        let is_labelled = may_name_queue(&scope, new);
        let has_setting = |object: &Value| ignored::first_setting(object).is_some();
        let is_relevant = is_labelled
            || old.into_iter().chain([&*new]).any(has_setting)
            || any_template(&new["spec"], &has_setting)
            || scope.mandatory.is_some()
            || submitter(old.into_iter().chain([&*new])).is_some()
            || old.is_some_and(|old| may_name_queue(&scope, old));
        let controller = Reference::of(new);
        let has_new_owner = controller.is_some() && controller != old.and_then(Reference::of);
        // A user's reference to a queued owner queues the object too.
        let may_inherit = has_new_owner && scope.has_queues && !cx.is_internal;
        if !is_relevant && !may_inherit && scope.is_known {
            return Ok(());
        }
        let mut owners = Owners::of(&self.cache, target.namespace, controller);
        if !scope.is_known || matches!(owners.gap, Some(Gap::Missing(_))) || is_labelled && !cx.is_internal {
            self.catch_up().await?;
            (scope, owners) =
                (Scope::new(self, target.namespace), Owners::of(&self.cache, target.namespace, controller));
        }
        let (workload, before) = (Workload::new(new), old.map(Workload::new));
        workload.check(cx, target, &scope, before.as_ref())?;

        let parsed = owners.parse()?;
        let outer = parsed
            .iter()
            .find_map(|owner| scope.named([&Source::root(owner)]))
            .or(scope.mandatory.as_deref());
        self.check_settings(cx, target, &scope, outer, &workload, before.as_ref()).await?;

        let (sent, recorded, inherited) = (submitter([&*new]), submitter(old), submitter(&parsed));
        let is_submission = old.is_none() && scope.mandatory.is_some()
            || !workload.queues(&scope).is_empty() && before.is_none_or(|old| old.queues(&scope).is_empty())
            || has_new_owner
                && (inherited.is_some() || parsed.iter().any(|owner| may_name_queue(&scope, owner)));
        let user = if self.is_controller(cx, &owners).await {
            // An operator that sets the owner only after creating an object passes on its own charge, and no other.
            let is_unclaimed = recorded.is_none_or(|user| has_new_owner && user == cx.user.name);
            // A controller that copies its owner's annotations must find them unchanged, or it would write forever.
            inherited.filter(|_| sent == inherited || is_submission && is_unclaimed).or(recorded)
        } else {
            recorded.or(is_submission.then_some(cx.user.name.as_str()))
        };
        if sent.is_some() && sent != user {
            cx.warn(format!(
                "the annotation {SUBMITTER_ANNOTATION} is set by the API server; its value was ignored"
            ));
        }
        let user = user.map(str::to_owned);
        set(new, ANNOTATIONS, SUBMITTER_ANNOTATION, user.as_deref())?;
        resume_for_kueue(cx, &scope, new);
        Ok(())
    }
}
