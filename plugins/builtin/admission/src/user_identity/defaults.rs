//! Adds the identity, the home and the settings of the restricted Pod Security Standard to a pod.
//!
//! The patch only adds fields and list items, because the plugin sees a projection. A second run changes nothing.

use crate::user_identity::identity::Identity;
use crate::user_identity::pod::{CONTAINER_LISTS, EPHEMERAL_CONTAINERS, HOME_VOLUME, has_item, items};
use orlop_sdk::admission::{Operation, Patch, Request};
use serde_json::{Value, json};

const PASSWD_VOLUME: &str = "orlop-passwd";
/// Users can edit it, which changes only names: all IDs of the pod are numbers.
const PASSWD_ANNOTATION: &str = "identity.orlop.dev/passwd";
const PASSWD_PATH: &str = "/etc/passwd";

pub(crate) fn patch(request: &Request, identity: &Identity<'_>) -> Patch {
    let mut defaults = Defaults { pod: &request.object, identity, patch: Patch::new() };
    if request.operation == Operation::Create {
        defaults.set_pod_security();
        defaults.add_volumes();
    }

    for list in CONTAINER_LISTS {
        let existing = &request.old_object["spec"][list];
        for (index, container) in items(&request.object["spec"][list]).iter().enumerate() {
            if has_item(existing, "name", container["name"].as_str().unwrap_or_default()) {
                continue;
            }

            let index = index.to_string();
            defaults.set_container_security(list, &index, container);
            defaults.add_mounts(list, &index, container);
            defaults.add_variables(list, &index, container);
        }
    }
    defaults.patch
}

struct Defaults<'a> {
    pod: &'a Value,
    identity: &'a Identity<'a>,
    patch: Patch,
}

impl Defaults<'_> {
    fn set_pod_security(&mut self) {
        let mut context = json!({
            "runAsUser": self.identity.uid,
            "runAsGroup": self.identity.gid,
            "runAsNonRoot": true,
            "supplementalGroupsPolicy": "Strict",
            "seccompProfile": {"type": "RuntimeDefault"},
        });
        if !self.identity.groups.is_empty() {
            context["supplementalGroups"] = json!(self.identity.groups);
        }

        override_with(&mut context, &self.pod["spec"]["securityContext"]);
        self.patch.add(&["spec", "securityContext"], context);
    }

    fn add_volumes(&mut self) {
        let passwd = json!(self.identity.passwd());
        if self.pod["metadata"]["annotations"].is_object() {
            self.patch.add(&["metadata", "annotations", PASSWD_ANNOTATION], passwd);
        } else {
            self.patch.add(&["metadata", "annotations"], json!({PASSWD_ANNOTATION: passwd}));
        }

        let field =
            json!({"apiVersion": "v1", "fieldPath": format!("metadata.annotations['{PASSWD_ANNOTATION}']")});
        let files = json!({"defaultMode": 0o644, "items": [{"path": "passwd", "fieldRef": field}]});
        let mut volumes = vec![
            json!({"name": HOME_VOLUME, "persistentVolumeClaim": {"claimName": HOME_VOLUME}}),
            json!({"name": PASSWD_VOLUME, "downwardAPI": files}),
        ];
        remove_existing(&mut volumes, &self.pod["spec"]["volumes"], "name");
        self.patch.append(self.pod, &["spec", "volumes"], volumes);
    }

    fn set_container_security(&mut self, list: &str, index: &str, container: &Value) {
        let own = &container["securityContext"];
        // Type validation would reject the combination with a less helpful message than the checks give.
        if own["privileged"] == true {
            return;
        }

        let mut capabilities = json!({});
        override_with(&mut capabilities, &own["capabilities"]);
        capabilities["drop"] = json!(["ALL"]);

        let mut context = json!({"allowPrivilegeEscalation": false});
        override_with(&mut context, own);
        context["capabilities"] = capabilities;
        self.patch.add(&["spec", list, index, "securityContext"], context);
    }

    fn add_mounts(&mut self, list: &str, index: &str, container: &Value) {
        let mut mounts = vec![json!({"name": HOME_VOLUME, "mountPath": self.identity.home})];
        // Ephemeral containers cannot have a subPath.
        if list != EPHEMERAL_CONTAINERS {
            mounts.push(json!({"name": PASSWD_VOLUME, "mountPath": PASSWD_PATH, "subPath": "passwd", "readOnly": true}));
        }

        remove_existing(&mut mounts, &container["volumeMounts"], "mountPath");
        self.patch.append(self.pod, &["spec", list, index, "volumeMounts"], mounts);
    }

    fn add_variables(&mut self, list: &str, index: &str, container: &Value) {
        let mut variables = vec![
            json!({"name": "HOME", "value": self.identity.home}),
            json!({"name": "USER", "value": self.identity.user}),
            json!({"name": "LOGNAME", "value": self.identity.user}),
        ];
        if !container["env"].is_array() {
            self.patch.add(&["spec", list, index, "env"], variables.into());
            return;
        }

        // They go first, so that the container's own variables can refer to `$(HOME)`.
        remove_existing(&mut variables, &container["env"], "name");
        for variable in variables.into_iter().rev() {
            self.patch.add(&["spec", list, index, "env", "0"], variable);
        }
    }
}

fn override_with(defaults: &mut Value, own: &Value) {
    for (field, value) in own.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
        defaults[field] = value.clone();
    }
}

fn remove_existing(additions: &mut Vec<Value>, existing: &Value, key: &str) {
    additions.retain(|addition| !items(existing).iter().any(|item| item[key] == addition[key]));
}
