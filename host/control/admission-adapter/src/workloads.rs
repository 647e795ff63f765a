//! Checks the pod template of a workload with the policies for pods.
//!
//! The template becomes the pod that its controller would create, and passes through the mutating plugins as a dry run.
//! Webhooks are not called, and a later mutation may still repair the pods, so a violation is a warning by default.

use super::PluginAdmission;
use super::chain::{Chain, Link};
use super::failure::{self, Cause};
use super::violations::{self, Finding, Ruling};
use super::worker::Purpose;
use orlop_apimachinery::{Gvk, Gvr, Reason, UserInfo};
use orlop_client::admission::{AdmissionRequest, Operation};
use orlop_plugin::manifest::admission::{Phase, Rule};
use orlop_plugin::manifest::policy::{ExistingViolations, Workloads};
use orlop_registry::Context;
use orlop_types::resources::PODS;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// A kind that has a pod template.
struct Workload {
    group: &'static str,
    resource: &'static str,
    /// The kind that owns the pods.
    owner: &'static str,
    /// The ServiceAccount that creates them.
    controller: &'static str,
}

const fn workload(
    (group, resource): (&'static str, &'static str),
    owner: &'static str,
    controller: &'static str,
) -> Workload {
    Workload { group, resource, owner, controller }
}

const WORKLOADS: [Workload; 7] = [
    workload(("apps", "deployments"), "ReplicaSet", "replicaset-controller"),
    workload(("apps", "replicasets"), "ReplicaSet", "replicaset-controller"),
    workload(("apps", "statefulsets"), "StatefulSet", "statefulset-controller"),
    workload(("apps", "daemonsets"), "DaemonSet", "daemon-set-controller"),
    workload(("batch", "jobs"), "Job", "job-controller"),
    workload(("batch", "cronjobs"), "Job", "job-controller"),
    workload(("", "replicationcontrollers"), "ReplicationController", "replication-controller"),
];

/// Stands for the hash of a ReplicaSet, and for the scheduled time of a Job.
const SUFFIX: &str = "00000000";
const SPEC: &str = "spec";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    name: String,
    uid: String,
    labels: Map<String, Value>,
    annotations: Map<String, Value>,
    owner_references: Vec<Owner>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Owner {
    api_version: String,
    kind: String,
    controller: bool,
}

/// A workload, its template, or a template of claims.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Header {
    metadata: Metadata,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Claims {
    volume_claim_templates: Vec<Header>,
}

fn find(operation: Operation, gvr: &Gvr, subresource: &str) -> Option<&'static Workload> {
    let is_write = matches!(operation, Operation::Create | Operation::Update) && subresource.is_empty();
    WORKLOADS.iter().find(|it| is_write && gvr.resource == it.resource && gvr.group == it.group)
}

/// Whether such requests can change a pod template.
pub(super) fn has_template(operation: Operation, gvr: &Gvr, subresource: &str) -> bool {
    find(operation, gvr, subresource).is_some()
}

/// Returns the rules that match those requests.
pub(super) fn rules() -> Vec<Rule> {
    let rules = WORKLOADS.iter().map(|workload| Rule {
        operations: vec!["CREATE".to_owned(), "UPDATE".to_owned()],
        api_groups: vec![workload.group.to_owned()],
        resources: vec![workload.resource.to_owned()],
        scope: "Namespaced".to_owned(),
        ..Rule::everything()
    });
    rules.collect()
}

impl Workload {
    fn template<'s>(&self, spec: &'s Value) -> Option<&'s Value> {
        spec.pointer(orlop_pod_security::template_pointer(self.group, self.resource)?.strip_prefix("/spec")?)
    }

    /// Returns the request with which the controller would create a pod from the workload's spec.
    fn pod_creation(&self, request: &AdmissionRequest, uid: &str, spec: &Value) -> Option<AdmissionRequest> {
        let template = self.template(spec)?;
        let Metadata { mut labels, annotations, .. } = Header::deserialize(template).ok()?.metadata;

        let is_indirect = request.gvk.kind != self.owner;
        let owner = if is_indirect { format!("{}-{SUFFIX}", request.name) } else { request.name.clone() };
        let name = format!("{owner}-0");
        for (key, value) in controller_labels(&request.gvk.kind, &owner, &name, uid) {
            labels.entry(key).or_insert_with(|| value.into());
        }

        let reference = json!({
            "apiVersion": request.gvr.api_version(), "kind": self.owner, "name": owner, "uid": uid,
            "controller": true, "blockOwnerDeletion": true,
        });
        let mut metadata = json!({
            "name": name, "generateName": format!("{owner}-"), "namespace": request.namespace, "uid": uid,
            "creationTimestamp": format!("{:.0}", jiff::Timestamp::now()), "ownerReferences": [reference],
        });
        for (field, values) in [("labels", labels), ("annotations", annotations)] {
            if !values.is_empty() {
                metadata[field] = values.into();
            }
        }

        let spec = with_claims(template.get(SPEC)?.clone(), spec, &name);
        let user = format!("system:serviceaccount:kube-system:{}", self.controller);
        let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system", "system:authenticated"];
        let mut creation = AdmissionRequest {
            uid: request.uid.clone(),
            operation: Operation::Create,
            gvr: PODS.clone(),
            gvk: Gvk::new("", "v1", "Pod"),
            subresource: String::new(),
            namespace: request.namespace.clone(),
            name,
            object: Some(json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec })),
            old_object: None,
            user: UserInfo::new(user, groups),
            options: json!({}),
            dry_run: true,
        };
        apply_defaults(&mut creation);
        Some(creation)
    }
}

/// Returns the labels that a pod gets on its way from a workload of this kind.
fn controller_labels<'a>(
    kind: &str,
    owner: &'a str,
    pod: &'a str,
    uid: &'a str,
) -> Vec<(&'static str, &'a str)> {
    match kind {
        "Deployment" => vec![("pod-template-hash", SUFFIX)],
        "DaemonSet" => vec![("controller-revision-hash", SUFFIX), ("pod-template-generation", "1")],
        "StatefulSet" => vec![
            ("controller-revision-hash", SUFFIX),
            ("statefulset.kubernetes.io/pod-name", pod),
            ("apps.kubernetes.io/pod-index", "0"),
        ],
        // The template of a Job has these already.
        "CronJob" => vec![
            ("batch.kubernetes.io/job-name", owner),
            ("batch.kubernetes.io/controller-uid", uid),
            ("job-name", owner),
            ("controller-uid", uid),
        ],
        _ => Vec::new(),
    }
}

/// Adds the volumes of a StatefulSet's claims to the spec of its pod.
fn with_claims(mut pod_spec: Value, workload_spec: &Value, pod: &str) -> Value {
    for claim in Claims::deserialize(workload_spec).unwrap_or_default().volume_claim_templates {
        let name = claim.metadata.name;
        let volume =
            json!({ "name": name, "persistentVolumeClaim": { "claimName": format!("{name}-{pod}") } });
        let volumes = pod_spec.as_object_mut().map(|spec| spec.entry("volumes").or_insert_with(|| json!([])));
        if let Some(Value::Array(volumes)) = volumes {
            volumes.push(volume);
        }
    }
    pod_spec
}

fn apply_defaults(creation: &mut AdmissionRequest) {
    let row = orlop_registry::find(&PODS.group, &PODS.version, &PODS.resource);
    if let Some((row, pod)) = row.zip(creation.object.as_mut()) {
        row.strategy.default(pod);
        row.strategy.prepare_for_create(
            &Context { now: jiff::Timestamp::now(), user: &creation.user, random: 0 },
            pod,
        );
    }
}

impl PluginAdmission {
    /// Adds what `policies` hold against the template of a workload. `chain` has the plugins that would mutate its pods.
    pub(super) async fn check_template(
        &self,
        chain: &Arc<Chain>,
        policies: &[Arc<Link>],
        request: &AdmissionRequest,
        ruling: &mut Ruling,
    ) {
        let workload = find(request.operation, &request.gvr, &request.subresource);
        let Some((workload, object)) = workload.zip(request.object.as_ref()) else { return };
        let metadata = Header::deserialize(object).unwrap_or_default().metadata;

        // Their templates were checked in the owner, and a denial here would reach no user.
        let is_derived = |owner: &Owner| {
            let kinds = (&*owner.api_version, &*owner.kind, workload.resource);
            owner.controller
                && matches!(kinds, ("apps/v1", "Deployment", "replicasets") | ("batch/v1", "CronJob", "jobs"))
        };
        let old_spec = request.old_object.as_ref().map(|old| old.value_at(SPEC));
        let old_template = old_spec.as_ref().and_then(|spec| workload.template(spec));
        if metadata.owner_references.iter().any(is_derived)
            || old_template == workload.template(&object[SPEC])
        {
            return;
        }

        // A policy that has judged the workload itself would say the same twice.
        let has_spoken =
            |link: &Link| ruling.findings.iter().any(|it| it.plugin.object == link.active.object);
        let mut policies = policies.to_vec();
        policies.retain(|link| {
            link.checks_templates() && !has_spoken(link) && link.exceptions.find(request).is_none()
        });

        let pod = |spec| workload.pod_creation(request, &metadata.uid, spec);
        let Some((creation, findings)) = self.judge_pod(chain, &policies, pod(&object[SPEC])).await else {
            return;
        };

        policies.retain(|link| {
            let is_denying =
                findings.iter().any(|it| it.is_enforced && it.plugin.object == link.active.object);
            let settings = &link.settings;
            is_denying
                && settings.workloads == Workloads::Deny
                && settings.existing_violations == ExistingViolations::Allow
        });
        let before = self.judge_pod(chain, &policies, old_spec.as_ref().and_then(pod)).await;
        let before = before.map(|(_, findings)| findings).unwrap_or_default();

        ruling
            .findings
            .extend(findings.iter().map(|finding| for_workload(request, &creation, finding, &before)));
    }

    /// Returns the pod as it would be admitted, and the findings of `policies`.
    async fn judge_pod(
        &self,
        chain: &Arc<Chain>,
        policies: &[Arc<Link>],
        creation: Option<AdmissionRequest>,
    ) -> Option<(AdmissionRequest, Vec<Finding>)> {
        let mut requests = [creation.filter(|_| !policies.is_empty())?];

        let mut ruling =
            self.rule(Phase::Mutate, Purpose::Template, chain.clone(), &mut requests).await.pop()?;
        apply_defaults(&mut requests[0]);
        if ruling.verdict.needs_reinvocation {
            self.rule(Phase::Mutate, Purpose::Template, chain.built_ins(), &mut requests).await;
        }

        let validating = Arc::new(chain.only(policies.to_vec()));
        ruling.merge(self.rule(Phase::Validate, Purpose::Template, validating, &mut requests).await.pop()?);
        ruling.findings.retain(|it| policies.iter().any(|link| link.active.object == it.plugin.object));

        let [creation] = requests;
        Some((creation, ruling.findings))
    }
}

/// Turns a finding about a pod into one about its workload. `before` has those about the stored template.
fn for_workload(
    request: &AdmissionRequest,
    creation: &AdmissionRequest,
    finding: &Finding,
    before: &[Finding],
) -> Finding {
    let old = before.iter().find(|old| old.plugin.object == finding.plugin.object).map(|old| &old.status);
    let is_existing = old.is_some_and(|old| violations::includes(old, &finding.status));

    // The client learns only of the violations that block the update.
    let added = old.and_then(|old| violations::without_existing(creation, &finding.status, [old, old]));
    let listed = violations::list(creation, added.as_ref().unwrap_or(&finding.status));

    let denies_workloads = finding.plugin.policy_settings().workloads == Workloads::Deny;
    let is_failure = finding.status.code == Reason::InternalError.code();
    let keeps_cluster_running = is_failure && failure::is_exempt(false, request, Cause::Plugin);

    let introduction =
        if finding.is_enforced { "its pods would be denied: " } else { "in its pod template: " };
    Finding {
        plugin: finding.plugin.clone(),
        status: violations::denial(request, introduction, &listed),
        is_enforced: finding.is_enforced && denies_workloads && !is_existing && !keeps_cluster_running,
    }
}
