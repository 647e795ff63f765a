//! Rejects a pod that could run with other IDs, reach another home, or change the ownership of files.
//!
//! The checks do not rely on PodSecurity, which can exempt a RuntimeClass that any pod may name.

use crate::user_identity::identity::Identity;
use crate::user_identity::pod::{CONTAINER_LISTS, HOME_VOLUME, items};
use orlop_sdk::admission::{Request, Response};
use serde_json::Value;
use std::collections::BTreeMap;

/// The volume sources with which a pod cannot name a path on a node or a server.
const VOLUME_SOURCES: [&str; 8] = [
    "configMap",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];
/// Starts the name of the PVC of a queue's file system. Its path follows in hexadecimal.
const FILE_SYSTEM_PREFIX: &str = "orlop-fs-";
/// The most violations in one message.
const MAX_VIOLATIONS: usize = 8;

pub(crate) fn validate(request: &Request, identity: &Identity<'_>) -> Response {
    let spec = &request.object["spec"];
    let claims = items(&spec["volumes"]).iter().filter(|volume| volume["persistentVolumeClaim"].is_object());
    let claims = claims.filter_map(|volume| {
        let claim = volume["persistentVolumeClaim"]["claimName"].as_str().unwrap_or_default();
        Some((volume["name"].as_str()?, claim))
    });
    let claims = claims.collect();

    let mut checks = Checks { identity, claims, violations: Vec::new() };
    checks.check_pod(spec);
    checks.check_volumes(items(&spec["volumes"]));
    for list in CONTAINER_LISTS {
        for (index, container) in items(&spec[list]).iter().enumerate() {
            let path = format!("spec.{list}[{index}]");
            checks.check_container(&format!("{path}.securityContext"), &container["securityContext"]);
            checks.check_mounts(&path, container);
        }
    }

    if checks.violations.is_empty() {
        return Response::allow();
    }
    // `orlop queue add-user` recognizes the plugin by the start of this message.
    let Identity { user, uid, .. } = identity;
    let violations = checks.violations.join("; ");
    Response::deny(
        request.forbidden(&format!("pods in this namespace run as {user} (UID {uid}): {violations}")),
    )
}

struct Checks<'a> {
    identity: &'a Identity<'a>,
    /// The names of the pod's PVCs, by the name of their volume.
    claims: BTreeMap<&'a str, &'a str>,
    violations: Vec<String>,
}

impl<'a> Checks<'a> {
    fn require(&mut self, is_met: bool, path: &str, rule: &str) {
        if !is_met && self.violations.len() < MAX_VIOLATIONS {
            self.violations.push(format!("{path}.{rule}"));
        }
    }

    fn check_pod(&mut self, spec: &Value) {
        let path = "spec.securityContext";
        let context = &spec["securityContext"];
        self.require(!context["runAsUser"].is_null(), path, "runAsUser must be set");
        self.require(!context["runAsGroup"].is_null(), path, "runAsGroup must be set");
        self.check_ids(path, context);

        let are_own =
            items(&context["supplementalGroups"]).iter().all(|group| self.identity.has_group(group));
        self.require(are_own, path, "supplementalGroups must be groups of the user");
        self.require(
            context["supplementalGroupsPolicy"] == "Strict",
            path,
            "supplementalGroupsPolicy must be Strict",
        );
        self.require(context["fsGroup"].is_null(), path, "fsGroup must not be set");

        for field in ["hostNetwork", "hostPID", "hostIPC"] {
            self.require(spec[field] != true, "spec", &format!("{field} must not be true"));
        }
        self.require(spec["hostUsers"] != false, "spec", "hostUsers must not be false");
    }

    fn check_ids(&mut self, path: &str, context: &Value) {
        let uid = &context["runAsUser"];
        self.require(uid.is_null() || *uid == self.identity.uid, path, "runAsUser must be the user's UID");

        let gid = &context["runAsGroup"];
        self.require(
            gid.is_null() || self.identity.has_group(gid),
            path,
            "runAsGroup must be a group of the user",
        );
    }

    fn check_volumes(&mut self, volumes: &[Value]) {
        for (index, volume) in volumes.iter().enumerate() {
            let path = format!("spec.volumes[{index}]");
            for (field, source) in volume.as_object().into_iter().flatten() {
                let is_allowed = !source.is_object() || VOLUME_SOURCES.contains(&field.as_str());
                self.require(is_allowed, &path, &format!("{field} is not allowed, use a PVC"));
            }

            if volume["name"] == HOME_VOLUME {
                let is_home = volume["persistentVolumeClaim"]["claimName"] == HOME_VOLUME;
                self.require(is_home, &path, "name is reserved for the home directory");
            }
        }
    }

    fn check_container(&mut self, path: &str, context: &Value) {
        self.check_ids(path, context);
        self.require(context["privileged"] != true, path, "privileged must not be true");
        self.require(
            context["allowPrivilegeEscalation"] == false,
            path,
            "allowPrivilegeEscalation must be false",
        );

        let capabilities = &context["capabilities"];
        let drops_all = items(&capabilities["drop"]).iter().any(|name| name == "ALL");
        self.require(drops_all, path, "capabilities.drop must include ALL");
        self.require(items(&capabilities["add"]).is_empty(), path, "capabilities.add must be empty");
    }

    fn check_mounts(&mut self, path: &str, container: &Value) {
        let home = self.identity.home;
        let is_home = |mount: &Value| mount["name"] == HOME_VOLUME && mount["mountPath"] == home;
        let mounts = items(&container["volumeMounts"]);
        self.require(
            mounts.iter().any(is_home),
            path,
            &format!("volumeMounts must have {HOME_VOLUME} at {home}"),
        );

        let file_systems: Vec<_> = mounts.iter().filter(|mount| self.file_system(mount).is_some()).collect();
        for (index, mount) in mounts.iter().enumerate() {
            let path = format!("{path}.volumeMounts[{index}]");
            if !is_home(mount) {
                self.check_mount_point(&path, mount, "mountPath");
                self.check_outside(&path, mount, "mountPath", &file_systems);
            }
            if let Some(digits) = self.file_system(mount) {
                let is_own_path = hex(mount["mountPath"].as_str().unwrap_or_default()) == digits;
                self.require(is_own_path, &path, "mountPath must be the path of the queue's file system");
            }

            // The node resolves a subPath as root: it ignores permissions, and creates missing directories.
            if mount["name"].as_str().is_some_and(|name| self.claims.contains_key(name)) {
                for field in ["subPath", "subPathExpr"] {
                    let is_unset = mount[field].as_str().is_none_or(str::is_empty);
                    self.require(is_unset, &path, &format!("{field} must not be set for a PVC"));
                }
            }
        }
        self.check_mount_point(path, container, "terminationMessagePath");
        self.check_outside(path, container, "terminationMessagePath", &file_systems);
    }

    /// Returns the path in hexadecimal if this is the mount of a queue's file system.
    fn file_system(&self, mount: &Value) -> Option<&'a str> {
        self.claims.get(mount["name"].as_str()?)?.strip_prefix(FILE_SYSTEM_PREFIX)
    }

    /// The runtime would create a mount point in a file system as root.
    fn check_outside(&mut self, path: &str, parent: &Value, field: &str, file_systems: &[&Value]) {
        let target = components(parent[field].as_str().unwrap_or_default());

        for mount in file_systems.iter().filter(|mount| !std::ptr::eq(**mount, parent)) {
            let directory = mount["mountPath"].as_str().unwrap_or_default();
            let is_outside = !target.starts_with(&components(directory));
            self.require(is_outside, path, &format!("{field} must not be at or below {directory}"));
        }
    }

    /// The runtime would create a mount point in the home as root, and runc before 1.3 takes GIDs from `/etc/group`.
    fn check_mount_point(&mut self, path: &str, parent: &Value, field: &str) {
        let Some(target) = parent[field].as_str().filter(|target| !target.is_empty()) else { return };
        let target = components(target);

        // A file system that contains the home already has the home's mount point.
        let home = components(self.identity.home);
        let contains_home = field == "mountPath"
            && self.file_system(parent).is_some()
            && home.starts_with(&target)
            && home != target;

        let home = (!contains_home).then_some(self.identity.home);
        for protected in home.into_iter().chain(["/etc/group"]) {
            let is_apart = target.iter().zip(components(protected)).any(|(ours, theirs)| *ours != theirs);
            self.require(is_apart, path, &format!("{field} must not be at, above or below {protected}"));
        }
    }
}

fn hex(text: &str) -> String {
    text.bytes().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

/// Splits a path in a container, and resolves `.` and `..`.
fn components(path: &str) -> Vec<&str> {
    let mut components = Vec::new();
    for component in path.split('/') {
        match component {
            "" | "." => {}
            ".." => drop(components.pop()),
            name => components.push(name),
        }
    }
    components
}
