//! Renders a plan as Kubernetes objects.

use crate::placement::HOSTNAME_LABEL;
use crate::{Plan, environment, launcher, project_claim};
use orlop_batch::{
    After, DEPENDENCIES_ANNOTATION, Dependency, END_TIME_ANNOTATION, GANG_SIZE_ANNOTATION, QUEUE_LABEL,
    REQUEUES_LEFT_ANNOTATION, RESTART_COUNT_ANNOTATION, TIME_LIMIT_ANNOTATION,
};
use serde_json::{Value, json};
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
        let mut metadata = json!({
            "name": self.name,
            "namespace": self.context.namespace,
            "labels": {QUEUE_LABEL: self.queue.name, ID_LABEL: self.context.id.to_string()},
        });

        if let Some(limit) = self.time_limit {
            metadata["annotations"][TIME_LIMIT_ANNOTATION] = json!(limit);
        }
        if self.script.is_some() {
            let requeues = if self.options.no_requeue { 0 } else { MAX_REQUEUES };
            metadata["annotations"][REQUEUES_LEFT_ANNOTATION] = json!(requeues.to_string());
        }
        if let Some(array) = &self.options.array {
            metadata["annotations"][GANG_SIZE_ANNOTATION] = json!("1");
            metadata["annotations"][ARRAY_ANNOTATION] = json!(array.to_string());
        }
        if !self.dependencies.is_empty() {
            let entries: Vec<_> = self.dependencies.iter().map(dependency_entry).collect();
            metadata["annotations"][DEPENDENCIES_ANNOTATION] = json!(entries.join(","));
        }
        json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": self.job_spec()})
    }

    fn job_spec(&self) -> Value {
        let mut spec = json!({
            "completionMode": "Indexed",
            "completions": self.pods(),
            "template": self.pod_template(),
        });

        if let Some(array) = &self.options.array {
            spec["parallelism"] = json!(array.parallelism());
            spec["backoffLimitPerIndex"] = json!(0);
        } else {
            spec["parallelism"] = json!(self.pods());
            spec["backoffLimit"] = json!(0);
        }
        if self.has_workers() {
            spec["successPolicy"] = json!({"rules": [{"succeededIndexes": "0"}]});
        }

        if self.script.is_some() {
            let disrupted = json!({"type": "DisruptionTarget", "status": "True"});
            spec["podFailurePolicy"] =
                json!({"rules": [{"action": "Ignore", "onPodConditions": [disrupted]}]});
            spec["ttlSecondsAfterFinished"] = json!(self.queue.retention.0.div_ceil(1000));
        } else {
            spec["activeDeadlineSeconds"] = json!(SHELL_LEASE.as_secs());
            spec["ttlSecondsAfterFinished"] = json!(0);
        }
        spec
    }

    fn pod_template(&self) -> Value {
        let labels = json!({ID_LABEL: self.context.id.to_string()});
        let mut metadata = json!({"labels": labels, "annotations": {END_TIME_ANNOTATION: ""}});
        for feature in NODE_FEATURES {
            metadata["annotations"][feature] = json!("true");
        }

        let mut files = Vec::new();
        for (name, text) in launcher::files(self) {
            let annotation = format!("submit.orlop.dev/{}", name.trim_start_matches("slurm_"));
            files.push(annotation_file(name, &annotation));
            metadata["annotations"][annotation] = json!(text);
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

        let mut spec = json!({
            "restartPolicy": "Never",
            "enableServiceLinks": false,
            "containers": [self.container()],
            "volumes": volumes,
        });
        self.placement.constrain(&mut spec);

        let own_nodes = (self.allocation.nodes > 1)
            .then(|| json!({"topologyKey": HOSTNAME_LABEL, "labelSelector": {"matchLabels": labels}}));
        let apart: Vec<_> = own_nodes.into_iter().chain(self.placement.exclusivity()).collect();
        if !apart.is_empty() {
            spec["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
                json!(apart);
        }

        if self.allocation.nodes > 1 {
            spec["subdomain"] = json!(SERVICE);
            spec["dnsConfig"] =
                json!({"searches": [format!("{SERVICE}.{}.svc.cluster.local", self.context.namespace)]});
            metadata["labels"][SERVICE_LABEL] = json!(SERVICE);
        }
        json!({"metadata": metadata, "spec": spec})
    }

    fn container(&self) -> Value {
        let mut resources = json!({"cpu": self.allocation.cpus_per_node.to_string()});
        if let Some(size) = self.allocation.mebibytes_per_node {
            resources["memory"] = json!(format!("{size}Mi"));
        }
        if self.allocation.gpus_per_node > 0 {
            resources[&self.placement.gpu_resource] = json!(self.allocation.gpus_per_node.to_string());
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
