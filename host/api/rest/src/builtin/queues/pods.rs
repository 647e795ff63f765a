//! Stamps new pods with their job and submission, and keeps the stamp unchanged.

use super::gangs::Gang;
use super::owners::{Gap, Owners, Reference, submitter};
use super::pod_groups::{self, GroupReference, Lookup, PLUGINS_LABEL};
use super::scope::Scope;
use super::settings::{ANNOTATIONS, LABELS, Settings, Source, get, set};
use super::{QueueAdmission, dependencies, ignored, priorities};
use orlop_admission::change::WriteRequest;
use orlop_admission::context::RequestCx;
use orlop_admission::metadata;
use orlop_admission::target::Target;
use orlop_apimachinery::field::forbidden;
use orlop_apimachinery::json::path::{list, text};
use orlop_apimachinery::resources::pod_requests;
use orlop_apimachinery::status::Cause;
use orlop_apimachinery::{ObjectMeta, Status, names};
use orlop_batch::{JOB_LABEL, Owner, QUEUE_LABEL, SUBMISSION_ANNOTATION, Submission};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";
/// The first two entries only admission may write. The third belongs to the stamp only on a queued pod.
const STAMP: [(&str, &str); 3] =
    [(LABELS, JOB_LABEL), (ANNOTATIONS, SUBMISSION_ANNOTATION), (LABELS, QUEUE_LABEL)];

pub(super) fn is_mirror_pod(cx: &RequestCx, pod: &Value) -> bool {
    cx.user.in_group("system:nodes") && get(pod, ANNOTATIONS, MIRROR_ANNOTATION).is_some()
}

pub(super) fn is_stamped(pod: &Value) -> bool {
    get(pod, LABELS, JOB_LABEL).is_some()
}

/// The labels and annotations of an existing pod that cannot change.
fn immutable(old: &Value) -> impl Iterator<Item = (&'static str, &'static str)> {
    STAMP.into_iter().take(if is_stamped(old) { 3 } else { 2 })
}

fn restore_stamp(new: &mut Value, old: &Value) -> Result<(), Status> {
    immutable(old).try_for_each(|(map, key)| set(new, map, key, get(old, map, key)))
}

fn reject_if_invalid(target: &Target<'_>, errors: Vec<Cause>) -> Result<(), Status> {
    if errors.is_empty() { Ok(()) } else { Err(Status::invalid("", "Pod", target.name, errors)) }
}

/// Rejects an update that changes the stamp, and restores the parts of it that the update omits.
pub(super) fn check_stamp(
    cx: &RequestCx,
    target: &Target<'_>,
    new: &mut Value,
    old: &Value,
) -> Result<(), Status> {
    let is_changed =
        |(map, key): &(&str, &str)| get(new, map, key).is_some_and(|sent| Some(sent) != get(old, map, key));
    let reason =
        "is set when the pod is created and cannot be changed; create a new pod to use another queue";
    let errors = immutable(old)
        .filter(is_changed)
        .map(|(map, key)| forbidden(&Source::root(new).at(map, key), reason));
    reject_if_invalid(target, errors.collect())?;
    if is_changed(&(LABELS, QUEUE_LABEL)) {
        cx.warn(format!("the label {QUEUE_LABEL} does not queue an existing pod; create the pod with it"));
    }
    restore_stamp(new, old)
}

/// Updates the stamp of a pod that is its own job, after its generated name has been replaced.
pub(crate) fn follow_rename(pod: &mut Value) -> Result<(), Status> {
    let stamp = get(pod, ANNOTATIONS, SUBMISSION_ANNOTATION).map(serde_json::from_str::<Submission>);
    let Some(mut submission) = stamp.and_then(Result::ok).filter(|it| is_pod(&it.owner)) else {
        return Ok(());
    };
    metadata::text(pod, "name").clone_into(&mut submission.owner.name);
    let job = job_name(&submission.owner, metadata::text(pod, "uid"), &submission.queue);
    write_stamp(pod, &job, &submission)
}

fn write_stamp(pod: &mut Value, job: &str, submission: &Submission) -> Result<(), Status> {
    let json = serde_json::to_string(submission).map_err(|error| Status::internal(error.to_string()))?;
    let values = [job, &json, &submission.queue];
    STAMP.into_iter().zip(values).try_for_each(|((map, key), value)| set(pod, map, key, Some(value)))
}

fn is_pod(owner: &Owner) -> bool {
    owner.api_version == "v1" && owner.kind == "Pod"
}

fn owner_of(source: &Source<'_>) -> Owner {
    let [name, uid] = ["name", "uid"].map(|field| metadata::text(source.object, field).to_owned());
    Owner {
        api_version: text(source.object, &["apiVersion"]).to_owned(),
        kind: source.kind().to_owned(),
        name,
        uid,
    }
}

/// Returns a DNS label such as `job-train-3f9a2`. A name that is cut gets a longer hash, because it may no longer be
/// distinct.
pub(super) fn job_name(owner: &Owner, uid: &str, queue: &str) -> String {
    const HASH_LENGTHS: [usize; 2] = [5, 12];
    let digest = Sha256::digest([&owner.kind, &owner.name, uid, queue].join("\n"));
    let hash: String = digest
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect();
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let base: String = format!("{}-{}", owner.kind, owner.name).chars().map(plain).collect();
    let [short, long] = HASH_LENGTHS;
    let length = if base.len() + 1 + short <= names::LABEL_MAX { short } else { long };
    let kept = names::LABEL_MAX - 1 - length;
    format!("{base:.kept$}-{hash:.length$}")
}

/// The cached objects that decide whether a new pod is queued.
struct Inputs<'a> {
    scope: Scope<'a>,
    owners: Owners,
    group: Lookup,
}

impl<'a> Inputs<'a> {
    fn read(admission: &'a QueueAdmission, namespace: &'a str, pod: &Value) -> Self {
        let group = GroupReference::of(&Source::root(pod));
        Self {
            scope: Scope::new(admission, namespace),
            owners: Owners::of(&admission.cache, namespace, Reference::of(pod)),
            group: group.map_or(Lookup::None, |group| group.find(&admission.cache, namespace)),
        }
    }

    fn group(&self) -> Option<&Value> {
        match &self.group {
            Lookup::Found(group) => Some(group),
            Lookup::None | Lookup::NotServed | Lookup::Missing => None,
        }
    }

    /// Reads only labels that are already parsed, because it runs for every pod.
    fn may_be_queued<'l>(&self, label: impl Fn(&str) -> Option<&'l str>) -> bool {
        self.scope.mandatory.is_some()
            || self.scope.may_name_queue(label)
            || self.owners.objects().any(|owner| self.scope.may_name_queue(|key| owner.label(key)))
            || self.group().is_some_and(|group| self.scope.may_name_queue(|key| get(group, LABELS, key)))
    }

    /// Whether the cache may lack something that the requester has seen on another master, or has just written, such as
    /// the status of a Job. The controllers in this process learn of queue labels through the same cache.
    fn may_be_stale(&self, cx: &RequestCx, may_be_queued: bool) -> bool {
        !self.scope.is_known
            || matches!(self.owners.gap, Some(Gap::Missing(_)))
            || matches!(self.group, Lookup::Missing)
            || may_be_queued
            || !cx.is_internal && self.scope.has_queues
    }

    /// Returns what is missing to decide the pod's queue or gang.
    fn gap(&self, group: Option<GroupReference<'_>>, is_queued: bool) -> Option<String> {
        let (api_group, name) = group.map_or(("", ""), |it| (it.api_group.unwrap_or_default(), it.name));
        match (&self.owners.gap, &self.group) {
            (Some(Gap::Missing(owner)), _) => Some(format!(
                "its owner {owner} does not exist with the referenced UID, so its queue is unknown; correct or remove the owner reference"
            )),
            (Some(Gap::TooDeep), _) => Some(
                "its chain of owners is a cycle or too long, so its queue is unknown; correct the owner references".to_owned(),
            ),
            (_, Lookup::Missing) => {
                Some(format!("PodGroup.{api_group} {name:?} does not exist; create it before its pods"))
            }
            (_, Lookup::NotServed) if is_queued => Some(format!(
                "it names PodGroup.{api_group} {name:?}, but that CRD is not installed; install it, or remove the label {PLUGINS_LABEL}"
            )),
            _ => None,
        }
    }
}

impl QueueAdmission {
    /// Whether a pod that was admitted without a queue would be admitted in the same way now.
    pub(crate) fn stays_unqueued(&self, cx: &RequestCx, pod: &ObjectMeta) -> bool {
        let label = |key: &str| pod.labels.iter().find(|(name, _)| &**name == key).map(|(_, value)| &**value);
        let controller = pod.owner_references.iter().find(|owner| owner.controller);
        let inputs = Inputs {
            scope: Scope::new(self, &pod.namespace),
            owners: Owners::of(&self.cache, &pod.namespace, controller.map(Reference::from)),
            group: Lookup::None,
        };
        label(PLUGINS_LABEL).is_none()
            && !self.restricts_bypass(cx)
            && !inputs.may_be_stale(cx, inputs.may_be_queued(label))
            && inputs.gap(None, false).is_none()
    }

    pub(super) async fn admit_new_pod(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        pod: &mut Value,
    ) -> Result<(), Status> {
        restore_stamp(pod, &Value::Null)?;
        if is_mirror_pod(cx, pod) {
            return Ok(());
        }

        // A controller may copy the annotations of an owner, which has been checked.
        let is_bare = Reference::of(pod).is_none();
        if is_bare {
            reject_if_invalid(target, Vec::from_iter(dependencies::check(&Source::root(pod), false)))?;
        }

        let mut inputs = Inputs::read(self, target.namespace, pod);
        if inputs.may_be_stale(cx, inputs.may_be_queued(|key| get(pod, LABELS, key))) {
            self.catch_up().await?;
            inputs = Inputs::read(self, target.namespace, pod);
        }
        if let Some((job, submission)) = self.submit(cx, target, pod, &inputs).await? {
            self.check_gang_quota(cx, target, pod, &job, &submission)?;
            return write_stamp(pod, &job, &submission);
        }

        if is_bare && let Some(key) = ignored::first_setting(pod) {
            ignored::warn_of_unqueued(cx, key);
        }
        self.check_bypass(cx, target, pod, None).await
    }

    /// Returns the name of a new pod's job and its submission, or `None` if it is not queued.
    async fn submit(
        &self,
        cx: &RequestCx,
        target: &Target<'_>,
        pod: &Value,
        inputs: &Inputs<'_>,
    ) -> Result<Option<(String, Submission)>, Status> {
        let (scope, pod) = (&inputs.scope, Source::root(pod));
        let refuse = |why: String| Status::forbidden(&target.row.gvr, target.name, &why);
        let parsed =
            if inputs.may_be_queued(|key| pod.label(key)) { inputs.owners.parse()? } else { Vec::new() };
        let owners: Vec<_> = parsed.iter().map(Source::other).collect();
        let (reference, group) = (GroupReference::of(&pod), inputs.group().map(Source::other));
        let sources = || std::iter::once(&pod).chain(&owners).chain(&group);
        let queue = scope.named(sources()).or(scope.mandatory.as_deref());
        if let Some(why) =
            inputs.gap(reference, queue.is_some()).filter(|_| queue.is_some() || scope.has_queues)
        {
            return Err(refuse(why));
        }
        let Some(queue) = queue else {
            if pod.object["spec"].get("schedulingGroup").is_some() {
                cx.warn(format!(
                    "spec.schedulingGroup has no effect without a queue; add the label {QUEUE_LABEL} to the PodGroup"
                ));
            }
            return Ok(None);
        };

        let mut errors = Vec::new();
        pod.check_node_name(&mut errors);
        let mut submission = Submission {
            queue: queue.to_owned(),
            mandatory: scope.mandatory.is_some(),
            ..Submission::default()
        };
        self.describe_gang(scope, &pod, &owners, group.as_ref(), &mut submission, &mut errors);
        reject_if_invalid(target, errors)?;
        if let Some(why) = scope.refusal(cx, queue) {
            return Err(refuse(why));
        }
        if let Some(class) = priorities::class_of(&pod) {
            self.check_priority(target, queue, class)?;
        }

        submission.user = if self.is_controller(cx, &inputs.owners).await {
            let recorded = submitter(parsed.iter().chain(inputs.group()));
            recorded.map_or_else(|| format!("namespace:{}", target.namespace), str::to_owned)
        } else {
            cx.user.name.clone()
        };
        let job = job_name(&submission.owner, &submission.owner.uid, queue);
        if is_pod(&submission.owner) {
            submission.owner.uid.clear();
        }
        Ok(Some((job, submission)))
    }

    /// Fills in the owner, the size and the limits of the gang of a pod or a pod template.
    pub(super) fn describe_gang<'v>(
        &self,
        scope: &Scope<'_>,
        pod: &Source<'v>,
        owners: &[Source<'v>],
        group: Option<&Source<'v>>,
        submission: &mut Submission,
        errors: &mut Vec<Cause>,
    ) {
        let sources = || std::iter::once(pod).chain(owners).chain(group);
        let wanted = sources().find_map(Source::gang_size);

        let mut templates = Vec::new();
        (submission.owner, submission.gang_size) = match (group, GroupReference::of(pod)) {
            (Some(group), _) => (owner_of(group), wanted.unwrap_or_else(|| pod_groups::size(group, errors))),
            (None, Some(GroupReference { name, .. })) => (
                Owner { kind: "PodGroup".to_owned(), name: name.to_owned(), ..Owner::default() },
                wanted.unwrap_or_else(|| pod_groups::labelled_size(pod, errors)),
            ),
            (None, None) => {
                let gang = Gang::of(&self.cache, scope, pod, owners, errors);
                (submission.task, templates) = (gang.is_task, gang.templates);
                (owner_of(&gang.owner), gang.size)
            }
        };

        templates.extend(sources().cloned());
        let Settings { time_limit, topology } = Settings::read(scope, &templates, errors);
        submission.time_limit = time_limit;
        submission.topology = group.and_then(pod_groups::topology).or(topology);
    }

    /// Keeps the stamp, and keeps a pod from getting more than its queue has granted.
    pub(super) fn admit_pod_update(
        &self,
        target: &Target<'_>,
        write: &WriteRequest<'_>,
        new: &mut Value,
    ) -> Result<(), Status> {
        let Some(old) = write.change.old() else {
            // A Binding can set labels and annotations.
            let has_stamp = STAMP.iter().any(|(map, key)| get(new, map, key).is_some());
            let before = write.before.filter(|_| has_stamp);
            return before.map_or(Ok(()), |before| restore_stamp(new, &before.to_unmanaged_value()));
        };
        restore_stamp(new, old)?;
        let refuse = |why: &str| Err(Status::forbidden(&target.row.gvr, target.name, why));
        let must_be_queued = || Scope::new(self, target.namespace).mandatory.is_some();
        if target.subresource_name() == "resize" && (is_stamped(old) || must_be_queued()) {
            let before = pod_requests(&old["spec"]);
            let mut requests = pod_requests(&new["spec"]).into_iter();
            if let Some((name, _)) =
                requests.find(|(name, now)| *now > before.get(name).copied().unwrap_or_default())
            {
                return refuse(&format!(
                    "a resize cannot raise the {name} request, because that would bypass the queue; create a new pod"
                ));
            }
        }
        let is_gated = |pod: &Value| !list(pod, &["spec", "schedulingGates"]).is_empty();
        if is_gated(old) && !is_gated(new) && !is_stamped(old) && must_be_queued() {
            return refuse(
                "it was created before its namespace got a mandatory queue, and would start outside that queue; create it again",
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(owner: &str, uid: &str, queue: &str) -> String {
        job_name(&Owner { kind: "Job".into(), name: owner.into(), ..Owner::default() }, uid, queue)
    }

    #[test]
    fn job_names_are_distinct_dns_labels() {
        let long = "a".repeat(253);
        let all = [
            name("train", "1", "q"),
            name("train", "2", "q"),
            name("train", "1", "r"),
            name("A_b.c:é", "", "q"),
            name("a-b-c--", "", "q"),
            name(&long, "1", "q"),
            name(&long, "2", "q"),
            name(&"a".repeat(53), "1", "q"),
            name(&"a".repeat(54), "1", "q"),
        ];
        for (i, one) in all.iter().enumerate() {
            assert_eq!(names::dns1123_label(one), [""; 0], "{one}");
            assert!(!all[..i].contains(one), "{one}");
        }
        assert!(all[0].starts_with("job-train-") && all[0].len() == 15, "{}", all[0]);
    }

    #[test]
    fn the_stamp_of_a_bare_pod_follows_its_name() {
        let owner =
            Owner { api_version: "v1".into(), kind: "Pod".into(), name: "p-a".into(), uid: String::new() };
        let mut pod = serde_json::json!({"metadata": {"name": "p-b", "uid": "u"}});
        write_stamp(&mut pod, "pod-p-a-00000", &Submission { owner, ..Submission::default() }).unwrap();
        follow_rename(&mut pod).unwrap();
        assert!(!pod.to_string().contains("p-a"), "{pod}");
        assert!(get(&pod, LABELS, JOB_LABEL).unwrap().starts_with("pod-p-b-"));
    }
}
