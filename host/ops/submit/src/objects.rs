//! Renders a plan as Kubernetes objects.

use crate::placement::HOSTNAME_LABEL;
use crate::{Plan, environment, launcher, project_claim};
use orlop_batch::{
    After, DEPENDENCIES_ANNOTATION, Dependency, END_TIME_ANNOTATION, GANG_SIZE_ANNOTATION, QUEUE_LABEL,
    REQUEUES_LEFT_ANNOTATION, RESTART_COUNT_ANNOTATION, TIME_LIMIT_ANNOTATION,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// The name of the pod's container.
pub const CONTAINER: &str = "main";
/// The label with the job's numeric ID.
pub const ID_LABEL: &str = "submit.orlop.dev/id";
/// On the Job of an array: its task IDs, as an [`Array`](crate::Array).
pub const ARRAY_ANNOTATION: &str = "submit.orlop.dev/array";
/// Starts a shell, or the command that is appended, in the pod of [`Plan::shell`].
pub const SHELL_COMMAND: [&str; 2] = LAUNCHER;
/// Signals the processes of one pod. Append `steps`, `batch` or `full`, and the signal.
pub const SIGNAL_COMMAND: [&str; 2] = ["/orlop/job/commands", "signal_node"];
/// The client of a shell keeps the Job's `activeDeadlineSeconds` this far in the future. If the client dies, the Job
/// therefore fails and is deleted, whether it waits or runs.
pub const SHELL_LEASE: Duration = Duration::from_secs(60);

const LAUNCHER: [&str; 2] = ["/bin/sh", "/orlop/job/launcher"];
/// How often a job runs again after the loss or the drain of a node.
const MAX_REQUEUES: u32 = 5;
const SERVICE: &str = "orlop-jobs";
const SERVICE_LABEL: &str = "submit.orlop.dev/service";
/// With these annotations, a node provides `sbatch`, hides the other CPUs, and runs what the image's tag names now.
const NODE_FEATURES: [&str; 3] =
    ["orlop.dev/mount-client", "orlop.dev/confine-cpus", "orlop.dev/refresh-images"];

impl Plan {
    /// Returns the headless Service that gives DNS names to the pods of a job with several nodes.
    ///
    /// All jobs of a namespace share it. One that a Job owned could be created only after the Job, and would be missing
    /// if the client died in between.
    #[must_use]
    pub fn service(&self) -> Option<Value> {
        let service = json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": SERVICE, "namespace": self.context.namespace},
            "spec": {"clusterIP": "None", "selector": {SERVICE_LABEL: SERVICE}},
        });
        (self.allocation.nodes > 1).then_some(service)
    }

    /// Returns the Job.
    #[must_use]
    pub fn job(&self) -> Value {
        let mut annotations = BTreeMap::new();
        if let Some(limit) = self.time_limit {
            annotations.insert(TIME_LIMIT_ANNOTATION, json!(limit));
        }
        if self.script.is_some() {
            let requeues = if self.options.no_requeue { 0 } else { MAX_REQUEUES };
            annotations.insert(REQUEUES_LEFT_ANNOTATION, json!(requeues.to_string()));
        }
        if let Some(array) = &self.options.array {
            annotations.insert(GANG_SIZE_ANNOTATION, json!("1"));
            annotations.insert(ARRAY_ANNOTATION, json!(array.to_string()));
        }
        if !self.dependencies.is_empty() {
            let entries: Vec<_> = self.dependencies.iter().map(dependency_entry).collect();
            annotations.insert(DEPENDENCIES_ANNOTATION, json!(entries.join(",")));
        }

        let metadata = without_nulls(json!({
            "name": self.name,
            "namespace": self.context.namespace,
            "labels": {QUEUE_LABEL: self.queue.name, ID_LABEL: self.context.id.to_string()},
            "annotations": (!annotations.is_empty()).then_some(annotations),
        }));
        json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": self.job_spec()})
    }

    fn job_spec(&self) -> Value {
        let array = self.options.array.as_ref();
        let is_shell = self.script.is_none();
        let disrupted = json!({"type": "DisruptionTarget", "status": "True"});
        let ignore_disruptions = json!({"rules": [{"action": "Ignore", "onPodConditions": [disrupted]}]});

        without_nulls(json!({
            "completionMode": "Indexed",
            "completions": self.pods(),
            "parallelism": array.map_or_else(|| json!(self.pods()), |array| json!(array.parallelism())),
            "backoffLimit": array.is_none().then_some(0),
            "backoffLimitPerIndex": array.is_some().then_some(0),
            "successPolicy": self.has_workers().then(|| json!({"rules": [{"succeededIndexes": "0"}]})),
            "podFailurePolicy": (!is_shell).then_some(ignore_disruptions),
            "activeDeadlineSeconds": is_shell.then_some(SHELL_LEASE.as_secs()),
            "ttlSecondsAfterFinished": if is_shell { 0 } else { self.queue.retention.0.div_ceil(1000) },
            "template": self.pod_template(),
        }))
    }

    fn pod_template(&self) -> Value {
        let mut annotations = BTreeMap::from([(END_TIME_ANNOTATION.to_owned(), json!(""))]);
        annotations.extend(NODE_FEATURES.map(|feature| (feature.to_owned(), json!("true"))));

        let mut files = Vec::new();
        for (name, text) in launcher::files(self) {
            let annotation = format!("submit.orlop.dev/{}", name.trim_start_matches("slurm_"));
            files.push(annotation_file(name, &annotation));
            annotations.insert(annotation, json!(text));
        }

        let mut volumes = vec![
            json!({"name": "job", "downwardAPI": {"defaultMode": 0o555, "items": files}}),
            // An update replaces all files of a volume, so this one is apart from the running script.
            json!({"name": "time", "downwardAPI": {"items": [annotation_file("end", END_TIME_ANNOTATION)]}}),
            json!({"name": "run", "emptyDir": {}}),
            json!({"name": "shm", "emptyDir": {"medium": "Memory"}}),
        ];
        for claim in self.context.own_projects().map(project_claim) {
            volumes.push(json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}}));
        }
        for (index, claim) in self.context.file_systems().map(orlop_batch::file_systems::claim).enumerate() {
            volumes
                .push(json!({"name": format!("fs-{index}"), "persistentVolumeClaim": {"claimName": claim}}));
        }

        let has_several_nodes = self.allocation.nodes > 1;
        let domain = format!("{SERVICE}.{}.svc.cluster.local", self.context.namespace);
        let labels = without_nulls(json!({
            ID_LABEL: self.context.id.to_string(),
            SERVICE_LABEL: has_several_nodes.then_some(SERVICE),
        }));
        let spec = without_nulls(json!({
            "restartPolicy": "Never",
            "enableServiceLinks": false,
            "containers": [self.container()],
            "volumes": volumes,
            "nodeSelector": self.placement.node_selector(),
            "affinity": self.affinity(),
            "subdomain": has_several_nodes.then_some(SERVICE),
            "dnsConfig": has_several_nodes.then(|| json!({"searches": [domain]})),
        }));
        json!({"metadata": {"labels": labels, "annotations": annotations}, "spec": spec})
    }

    fn affinity(&self) -> Option<Value> {
        let own_pods = json!({"matchLabels": {ID_LABEL: self.context.id.to_string()}});
        let own_nodes = (self.allocation.nodes > 1)
            .then(|| json!({"topologyKey": HOSTNAME_LABEL, "labelSelector": own_pods}));
        let apart: Vec<_> = own_nodes.into_iter().chain(self.placement.exclusivity()).collect();

        let required = |rule: Value| json!({"requiredDuringSchedulingIgnoredDuringExecution": rule});
        let to_nodes = self.placement.node_affinity().map(required);
        let from_pods = (!apart.is_empty()).then(|| required(apart.into()));
        (to_nodes.is_some() || from_pods.is_some())
            .then(|| without_nulls(json!({"nodeAffinity": to_nodes, "podAntiAffinity": from_pods})))
    }

    fn container(&self) -> Value {
        let mut resources = BTreeMap::from([("cpu", self.allocation.cpus_per_node.to_string())]);
        if let Some(size) = self.allocation.mebibytes_per_node {
            resources.insert("memory", format!("{size}Mi"));
        }
        if self.allocation.gpus_per_node > 0 {
            resources.insert(&self.placement.gpu_resource, self.allocation.gpus_per_node.to_string());
        }

        let restart_count = format!("metadata.annotations['{RESTART_COUNT_ANNOTATION}']");
        let fields = [("ORLOP_NODE_NAME", "spec.nodeName"), ("SLURM_RESTART_COUNT", &restart_count)];
        let mut env = fields
            .map(|(name, path)| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}}))
            .to_vec();
        for (name, value) in environment::variables(self) {
            env.push(json!({"name": name, "value": escape(&value)}));
        }

        let command: &[&str] =
            if self.script.is_some() { &LAUNCHER } else { &["/bin/sh", "-c", launcher::IDLE] };
        json!({
            "name": CONTAINER,
            "image": self.image,
            "imagePullPolicy": "IfNotPresent",
            "command": command,
            "env": env,
            "resources": {"requests": resources, "limits": resources},
            "volumeMounts": self.volume_mounts(),
        })
    }

    fn volume_mounts(&self) -> Vec<Value> {
        let own =
            [("job", "/orlop/job"), ("time", "/orlop/time"), ("run", "/orlop/run"), ("shm", "/dev/shm")];
        let mut mounts = own.map(|(name, path)| json!({"name": name, "mountPath": path})).to_vec();
        for project in self.context.own_projects() {
            mounts.push(json!({"name": project_claim(project), "mountPath": project}));
        }

        // An automounter mounts on the node while the job runs.
        for (index, path) in self.context.file_systems().enumerate() {
            mounts.push(json!({"name": format!("fs-{index}"), "mountPath": path, "mountPropagation": "HostToContainer"}));
        }

        // The script may replace its PATH, as a login shell does.
        for command in launcher::COMMANDS {
            mounts.push(
                json!({"name": "job", "subPath": "commands", "mountPath": format!("/usr/bin/{command}")}),
            );
        }
        mounts
    }
}

/// Leaves out the fields of an object that are `None`.
fn without_nulls(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

fn dependency_entry(dependency: &Dependency) -> String {
    let after = match dependency.after {
        After::Success => "afterok",
        After::Failure => "afternotok",
        After::Any => "afterany",
    };
    format!("{after}:{}", dependency.job)
}

fn annotation_file(path: &str, annotation: &str) -> Value {
    json!({"path": path, "fieldRef": {"fieldPath": format!("metadata.annotations['{annotation}']")}})
}

/// Protects text from Kubernetes' expansion of `$(NAME)` and `$$`.
fn escape(text: &str) -> String {
    text.replace('$', "$$")
}
