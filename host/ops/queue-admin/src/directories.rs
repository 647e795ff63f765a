//! The directories that a job sees, and the mounts of this host that it lacks.
//!
//! The comparison reads only the mount table and the root file system, so a dead file server cannot block it.

use crate::batch_job;
use crate::submitter::HOME_ANNOTATION;
use anyhow::Result;
use orlop_batch::file_systems;
use orlop_client::{Api, HttpsClient};
use orlop_container::mount_table;
use orlop_dashboard::queues::Job;
use orlop_submit::{Context, ID_LABEL};
use orlop_types::batch;
use orlop_types::core::v1::{Namespace, VolumeMount};
use orlop_types::prelude::*;
use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

/// Mounts that hold no data of users, besides those that a queue cannot name.
const SYSTEM_MOUNTS: [&str; 4] = ["/efi", "/snap", "/tmp", "/var/tmp"];
const MAX_NAMED_MOUNTS: usize = 5;
/// As in Linux.
const MAX_LINKS: usize = 40;

/// The mount points of this host, other than `/`.
pub(crate) struct HostMounts(BTreeSet<PathBuf>);

impl HostMounts {
    /// A host without `/proc` has none.
    pub(crate) fn read() -> Self {
        let points = mount_table::below(Path::new("/")).unwrap_or_default();
        Self(points.into_iter().filter(|point| point.parent().is_some()).collect())
    }

    /// Follows the symbolic links in a path as far as they are on the root file system.
    pub(crate) fn resolve(&self, path: &Path) -> PathBuf {
        let next = |path: &PathBuf| self.follow_link(path);
        std::iter::successors(Some(path.to_owned()), next).take(MAX_LINKS).last().unwrap_or_default()
    }

    fn follow_link(&self, path: &Path) -> Option<PathBuf> {
        let mut prefix = PathBuf::new();
        let mut components = path.components();
        while let Some(component) = components.next() {
            if component == Component::ParentDir {
                prefix.pop();
                return Some(prefix.join(components));
            }

            let next = prefix.join(component);
            if self.0.contains(&next) {
                return None;
            }
            if let Ok(target) = next.read_link() {
                return Some(prefix.join(target).join(components));
            }
            prefix = next;
        }
        None
    }

    /// Returns the outermost data mounts that are not within one of the shared directories.
    fn lacking(&self, shared: &[&Path]) -> Vec<&Path> {
        let mut covered: Vec<PathBuf> = shared.iter().map(|directory| self.resolve(directory)).collect();
        covered.extend(SYSTEM_MOUNTS.map(PathBuf::from));

        let mut lacking = Vec::new();
        for point in self.0.iter().filter(|point| file_systems::reserved(point).is_none()) {
            if !covered.iter().any(|directory| point.starts_with(directory)) {
                covered.push(point.clone());
                lacking.push(point.as_path());
            }
        }
        lacking
    }
}

/// Returns a warning if this host has a data mount that the job lacks.
///
/// A job without a home shares no files with its client, which need not be a host of the site.
pub(crate) fn warning(context: &Context) -> Option<String> {
    context.home.as_ref()?;
    let shared: Vec<_> = context.shared_directories().collect();
    let mounts = HostMounts::read();
    let lacking = mounts.lacking(&shared);

    let more = if lacking.len() > MAX_NAMED_MOUNTS { " and other mounts" } else { "" };
    (!lacking.is_empty()).then(|| {
        format!(
            "the job sees only {} and its image, not this host's {}{more}; an administrator can add directories to \
             the queue's fileSystems",
            list(&shared),
            list(&lacking[..lacking.len().min(MAX_NAMED_MOUNTS)])
        )
    })
}

fn list(paths: &[&Path]) -> String {
    paths.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>().join(", ")
}

/// Returns what a submitted job sees besides its image, or `None` for another kind of job or a deleted Job.
pub(crate) async fn of_job(client: &HttpsClient, job: &Job) -> Result<Option<Vec<String>>> {
    let owner = batch_job::owner_of::<batch::v1::Job>(client, job).await?;
    let Some(owner) = owner.filter(|owner| owner.label(ID_LABEL).is_some()) else { return Ok(None) };

    // Admission adds the home to the pods, which may not exist yet.
    let namespace = Api::<Namespace>::all(client).get(&job.namespace).await?;
    let home = namespace.annotation(HOME_ANNOTATION);

    let pod = owner.spec().template.spec();
    let is_claim = |mount: &&VolumeMount| {
        pod.volumes
            .iter()
            .flatten()
            .any(|volume| volume.name == mount.name && volume.persistent_volume_claim.is_some())
    };
    let mounts = pod.containers.first().and_then(|container| container.volume_mounts.as_ref());
    let mounted = mounts.into_iter().flatten().filter(is_claim).map(|mount| mount.mount_path.as_str());
    Ok(Some(home.into_iter().chain(mounted).map(str::to_owned).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_outermost_data_mounts_are_lacking() {
        let points = "/proc /dev/shm /run/user/1 /boot/efi /var /var/lib/docker /tmp /snap/core/1 /etc/hosts /data \
                      /data/a /data2 /data2/b /scratch /people /people/ann /people/ann/remote";
        let mounts = HostMounts(points.split(' ').map(PathBuf::from).collect());

        let lacking = mounts.lacking(&["/people/ann", "/data", "/scratch/ann"].map(Path::new));
        assert_eq!(list(&lacking), "/data2, /people, /scratch");
    }

    #[test]
    fn links_are_followed_up_to_a_mount_and_not_into_it() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().canonicalize().unwrap().join(name);
        std::fs::create_dir_all(at("mnt/nfs")).unwrap();
        for (link, target) in [("data", "mnt/../mnt/nfs"), ("mnt/nfs/link", "/"), ("loop", "loop")] {
            std::os::unix::fs::symlink(target, at(link)).unwrap();
        }

        let mounts = HostMounts([at("mnt/nfs")].into());
        assert_eq!(mounts.resolve(&at("data/link")), at("mnt/nfs/link"));
        assert_eq!(mounts.resolve(&at("loop")), at("loop"));
    }
}
