//! The files that jobs have in the user's home: each job's environment, and a marker for each running attempt.
//!
//! A pod cannot know whether its job will be requeued, and a killed or cancelled one removes nothing. So the user's
//! commands remove these files, once the API shows that their Job has ended.

use crate::batch_job::{BatchJob, JobPod, pods_of};
use crate::submitter::{HOME_ANNOTATION, Submitter};
use anyhow::{Context, Result, ensure};
use nix::unistd::geteuid;
use orlop_batch::RESTART_COUNT_ANNOTATION;
use orlop_client::{Api, HttpsClient};
use orlop_durable::{PRIVATE, StagedFile};
use orlop_submit::Plan;
use orlop_types::core::v1::Namespace;
use orlop_types::prelude::*;
use rand::seq::IteratorRandom;
use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const UID_ANNOTATION: &str = "orlop.dev/uid";
/// `launcher/fence.sh` has this path too.
const DIRECTORY: &str = ".local/state/orlop";
/// How many jobs a command checks, so that a user's thousandth submission is as fast as the first.
const MAX_CHECKS: usize = 32;
/// On a file system without locks, how long a file is kept for a Job that does not exist yet.
const MAX_SUBMISSION_TIME: Duration = Duration::from_secs(3600);

pub(crate) struct JobFiles<'a> {
    client: &'a HttpsClient,
    namespace: &'a str,
    directory: PathBuf,
    /// Follows the Job's name. It has the Namespace's UID, because several clusters can share a home.
    suffix: String,
}

/// Removes the files of jobs that have ended. A later command repeats what fails.
pub async fn remove_ended(client: &HttpsClient, namespace: &str, job: Option<&str>) {
    let Ok(files) = JobFiles::open(client, namespace).await else { return };
    let jobs = match job {
        Some(job) => vec![job.to_owned()],
        None => {
            let names = files.names();
            let jobs: BTreeSet<_> = names.iter().filter_map(|name| name.split(['@', '.']).next()).collect();
            jobs.into_iter().map(str::to_owned).choose_multiple(&mut rand::rng(), MAX_CHECKS)
        }
    };
    futures::future::join_all(
        jobs.iter().filter(|job| !job.is_empty()).map(|job| files.remove_if_ended(job)),
    )
    .await;
}

/// Writes the submitter's environment for a job, unless the job is to have only some variables.
///
/// Keep the result until the Job exists: it is a lock that keeps other commands from removing the file.
pub(crate) async fn inherit(submitter: &Submitter, plan: &mut Plan) -> Result<Option<File>> {
    if !plan.exports_all() {
        return Ok(None);
    }

    let files = JobFiles::open(&submitter.client, &submitter.namespace).await?;
    let contents = plan.environment(&submitter.variables);
    let failed = || format!("it cannot be stored in {}", files.directory.display());
    files.create_directory(plan).with_context(failed)?;
    let lock = files.write(&plan.name, &contents).with_context(failed)?;

    plan.environment_file = Some(files.environment(&plan.name));
    Ok(Some(lock))
}

impl<'a> JobFiles<'a> {
    async fn open(client: &'a HttpsClient, namespace: &'a str) -> Result<Self> {
        let object = Api::<Namespace>::all(client).get(namespace).await?;

        let home =
            PathBuf::from(object.annotation(HOME_ANNOTATION).context("the namespace has no home directory")?);
        ensure!(home.is_dir(), "this host does not have {}", home.display());
        // An administrator's tokens must not end up in a user's home.
        let uid = object.annotation(UID_ANNOTATION).unwrap_or_default();
        ensure!(
            uid.parse() == Ok(geteuid().as_raw()),
            "the job runs as UID {uid}, and this command does not"
        );

        let suffix = format!("@{}.env", object.uid());
        Ok(Self { client, namespace, directory: home.join(DIRECTORY), suffix })
    }

    fn environment(&self, job: &str) -> PathBuf {
        self.directory.join(format!("{job}{}", self.suffix))
    }

    fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }

    fn create_directory(&self, plan: &Plan) -> Result<()> {
        // The umask could deny even the owner.
        let umask = nix::sys::stat::umask(nix::sys::stat::Mode::empty());
        let created = orlop_durable::create_dir_all(&self.directory, 0o700);
        nix::sys::stat::umask(umask);
        created?;

        let target = self.directory.canonicalize()?;
        let mut shared = plan.shared_directories().filter_map(|directory| directory.canonicalize().ok());
        ensure!(
            shared.any(|directory| target.starts_with(directory)),
            "that is a link to {}, which the job lacks",
            target.display()
        );
        Ok(())
    }

    fn write(&self, job: &str, contents: &str) -> io::Result<File> {
        let mut staged = StagedFile::create(self.environment(job), PRIVATE)?;
        staged.file().set_permissions(Permissions::from_mode(PRIVATE))?;
        let lock = staged.file().try_clone()?;
        // Some Lustre and NFS mounts have no locks.
        let _ = lock.try_lock();

        staged.write_all(contents.as_bytes())?;
        staged.commit()?;
        Ok(lock)
    }

    async fn remove_if_ended(&self, job: &str) -> Result<()> {
        // This comes before the request, or the Job could be created in between.
        let environment = self.environment(job);
        let is_submitted = is_submitted(&environment);

        let object = Api::<BatchJob>::namespaced(self.client, self.namespace).get_opt(job).await?;
        let has_ended = object.as_ref().is_none_or(|job| job.is_being_deleted() || job.has_ended());

        if has_ended && (is_submitted || object.is_some() && environment.exists()) {
            fs::remove_file(environment)?;
        }
        if has_ended && object.is_some() {
            self.remove_markers(job).await?;
        }
        Ok(())
    }

    /// Spares the marker of a pod on a lost node, through which a dependent job can still stop that pod.
    async fn remove_markers(&self, job: &str) -> Result<()> {
        let markers: Vec<_> =
            self.names().into_iter().filter(|it| it.starts_with(&format!("{job}."))).collect();
        if markers.is_empty() {
            return Ok(());
        }

        let pods = pods_of(self.client, self.namespace, job, "").await?;
        let ended: BTreeSet<_> = pods.iter().filter_map(ended_attempt).collect();
        for marker in markers.iter().filter(|name| marked_attempt(name).is_some_and(|it| ended.contains(&it)))
        {
            fs::remove_file(self.directory.join(marker))?;
        }
        Ok(())
    }
}

/// Whether the command that wrote an environment file has finished its request.
fn is_submitted(environment: &Path) -> bool {
    let Ok(file) = File::open(environment) else { return false };
    match file.try_lock_shared() {
        Ok(()) => true,
        Err(fs::TryLockError::WouldBlock) => false,
        Err(fs::TryLockError::Error(_)) => {
            let modified = file.metadata().and_then(|metadata| metadata.modified());
            modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > MAX_SUBMISSION_TIME))
        }
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Attempt {
    index: u32,
    restarts: u32,
}

/// Returns the attempt of a pod whose node has seen it exit.
fn ended_attempt(pod: &JobPod) -> Option<Attempt> {
    let reason = pod.exit()?.reason.as_ref()?;
    let restarts = pod.annotation(RESTART_COUNT_ANNOTATION).and_then(|count| count.parse().ok());
    let attempt = Attempt { index: pod.index()?, restarts: restarts.unwrap_or(0) };
    (reason != "ContainerStatusUnknown").then_some(attempt)
}

/// Reads `JOB.ID.RESTARTS.NODE.RANDOM`. A task of an array has the Job's ID plus its index, and the node 0.
fn marked_attempt(name: &str) -> Option<Attempt> {
    let [job, id, restarts, node, _] = name.split('.').collect::<Vec<_>>()[..] else { return None };
    let task = id.parse::<u32>().ok()?.checked_sub(job.rsplit('-').next()?.parse().ok()?)?;
    Some(Attempt { index: task.checked_add(node.parse().ok()?)?, restarts: restarts.parse().ok()? })
}
