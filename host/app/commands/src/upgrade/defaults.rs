//! Names what the defaults of this release change in a cluster that still runs the previous one.

mod apparmor;
mod cel;
mod ingress;
mod plugins;
mod queues;
mod roles;
mod tenants;

use anyhow::Result;
use orlop_apimachinery::ErrorChain;
use orlop_apimachinery::local_path::{KEEP_DELETED, PROVISIONER};
use orlop_backup::STATUS;
use orlop_client::{Api, HttpsClient, ListOptions};
use orlop_machines::query::nodes;
use orlop_machines::version::Version;
use orlop_types::DecodeError;
use orlop_types::core::v1::ConfigMap;
use orlop_types::prelude::*;
use orlop_types::storage::v1::StorageClass;

/// Whether a node still runs the previous release.
pub(crate) async fn is_before_upgrade(client: &HttpsClient) -> Result<bool> {
    let nodes = nodes(client, None).await?;
    Ok(nodes.iter().any(|node| node.version.is_some_and(|version| version < Version::V0_5)))
}

/// Returns one warning for each change, with the setting that keeps today's behaviour.
pub(crate) async fn warnings(client: &HttpsClient) -> Result<Vec<String>> {
    if !is_before_upgrade(client).await? {
        return Ok(Vec::new());
    }

    let mut warnings = match Api::<ConfigMap>::namespaced(client, STATUS.0).get_opt(STATUS.1).await? {
        Some(status) => {
            of_schedule(client, status.data.unwrap_or_default().remove("name").as_deref()).await?
        }
        None => Vec::new(),
    };

    for class in Api::<StorageClass>::all(client).list_each(&ListOptions::default()).await? {
        let Some(class) = readable(class, &mut warnings) else { continue };
        let deletes = class.provisioner == PROVISIONER && class.reclaim_policy.as_deref() == Some("Delete");
        if deletes && class.annotation(KEEP_DELETED).is_none() {
            warnings.push(format!(
                "storageclass {0}: nodes will keep its deleted volumes for seven days, while they have space.\n  To erase \
                 them at once, run `kubectl annotate storageclass {0} {KEEP_DELETED}=false`",
                class.name()
            ));
        }
    }

    warnings.extend(tenants::warnings(client).await?);
    warnings.extend(ingress::warnings(client).await?);
    warnings.extend(apparmor::warnings(client).await?);
    warnings.extend(cel::warnings(client).await?);
    warnings.extend(plugins::warnings(client).await?);
    warnings.extend(queues::warnings(client).await?);
    warnings.extend(roles::warnings(client).await?);

    let settings = orlop_roles::migrations::preview(client).await?;
    warnings.extend(settings.into_iter().map(|setting| setting.description));
    Ok(warnings)
}

/// Returns an object, or warns that it was not checked. The previous release may have stored what this one cannot read.
fn readable<K>(decoded: Result<K, DecodeError>, warnings: &mut Vec<String>) -> Option<K> {
    decoded.inspect_err(|error| warnings.push(format!("{}. It was not checked", ErrorChain(error)))).ok()
}

/// `last` is the file name of the schedule's latest backup.
async fn of_schedule(client: &HttpsClient, last: Option<&str>) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    if last.is_some_and(|name| !name.ends_with(".enc")) {
        warnings.push(
            "the scheduled backups are not encrypted. They will continue, and `orlop doctor` will report an error.\n  Set \
             --backup-key; or, to keep them in plain text, set --backup-unencrypted after the upgrade"
                .to_owned(),
        );
    }

    for item in orlop_backup::inventory(client).await? {
        let effect = match &item.volume {
            Some(volume) if volume.directory().is_some() => {
                "each scheduled backup will contain a full copy of it"
            }
            _ => "scheduled backups will be reported as incomplete, because Orlop cannot copy it",
        };
        let object = match item.name.split_once('/') {
            Some((namespace, name)) => format!("-n {namespace} pvc {name}"),
            None => format!("pv {}", item.name),
        };
        warnings.push(format!(
            "volume {}: {effect}.\n  To leave it out, run `kubectl label {object} orlop.dev/backup=false`",
            item.name
        ));
    }
    Ok(warnings)
}
