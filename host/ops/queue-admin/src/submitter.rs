//! The API requests that `orlop queue submit` and `orlop queue shell` share.

use crate::batch_job::{self, BatchJob, JobPod};
use crate::directories::{self, HostMounts};
use crate::{dashboard, job_files, records};
use anyhow::{Context as _, Result, bail};
use http::header::{CONTENT_TYPE, WARNING};
use nix::sys::stat::{Mode, umask};
use orlop_batch::QUEUE_LABEL;
use orlop_client::{Api, ApiError, HttpsClient};
use orlop_submit::{Context, Credentials, Enclosing, Error, JOB_IDS, PROJECTS_ANNOTATION, Plan};
use orlop_types::Kind;
use orlop_types::core::v1::Namespace;
use orlop_types::meta::v1::Status;
use orlop_types::prelude::*;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

const USER_ANNOTATION: &str = "orlop.dev/user";
pub(crate) const HOME_ANNOTATION: &str = "orlop.dev/home";
const CREATE_TIMEOUT: Duration = Duration::from_secs(30);

/// A user who submits jobs from this host.
pub struct Submitter {
    pub client: HttpsClient,
    /// For commands in pods, and for the warnings in the headers of a response.
    pub kube: kube::Client,
    pub namespace: String,
    /// The files with the user's credentials, on this host.
    pub kubeconfigs: Vec<PathBuf>,
    /// The name of the context that is used in them.
    pub current_context: String,
    /// The environment that the job inherits.
    pub variables: BTreeMap<OsString, OsString>,
    pub enclosing: Option<Enclosing>,
    /// Receives notes, warnings and the progress of a wait, one line at a time.
    pub report: fn(&str),
}

/// A Job that the API server has accepted.
pub(crate) struct Created {
    pub(crate) warnings: Vec<String>,
}

impl Submitter {
    pub(crate) fn report(&self, line: &str) {
        (self.report)(line);
    }

    pub(crate) fn warn(&self, warnings: &[String]) {
        for warning in warnings {
            self.report(&format!("warning: {warning}"));
        }
    }

    /// Calls `make` with what it needs to know about the cluster and this host.
    pub(crate) async fn plan(&self, make: impl Fn(Context) -> Result<Plan, Error>) -> Result<Plan> {
        let context = self.context().await?;
        let plan = match make(context.clone()) {
            Err(Error::NeedsNodes { selectors }) => {
                let nodes = dashboard::nodes(&self.client, &self.namespace, &selectors).await?;
                make(Context { nodes: Some(nodes), ..context })?
            }
            result => result?,
        };

        for note in &plan.notes {
            self.report(&format!("note: {note}"));
        }
        Ok(plan)
    }

    async fn context(&self) -> Result<Context> {
        let name = &self.namespace;
        let namespace = Api::<Namespace>::all(&self.client).get(name).await.with_context(|| {
            let hint = if name.parse::<u32>().is_ok() {
                " (for a number of tasks, use --ntasks, not -n)"
            } else {
                ""
            };
            format!("cannot read the namespace {name}{hint}")
        })?;
        let projects = namespace.annotation(PROJECTS_ANNOTATION).unwrap_or_default().split_terminator(',');

        let tree = records::tree(&self.client).await?;
        let variables = self.variables.iter();
        let variables = variables
            .filter_map(|(name, value)| Some((name.to_str()?.to_owned(), value.to_str()?.to_owned())));
        let context = Context {
            id: rand::random_range(JOB_IDS),
            namespace: name.clone(),
            mandatory_queue: namespace.label(QUEUE_LABEL).map(str::to_owned),
            queues: tree.queues().iter().map(|queue| (queue.name.clone(), queue.spec.clone())).collect(),
            user: namespace.annotation(USER_ANNOTATION).map(str::to_owned),
            home: namespace.annotation(HOME_ANNOTATION).map(PathBuf::from),
            projects: projects.map(PathBuf::from).collect(),
            directory: PathBuf::new(),
            variables: variables.collect(),
            umask: current_umask(),
            host: nix::unistd::gethostname()?.to_string_lossy().into_owned(),
            credentials: Credentials::default(),
            enclosing: self.enclosing.clone(),
            nodes: None,
        };

        // The mounts of an enclosing job are those of the new one.
        if self.enclosing.is_none() {
            self.warn(directories::warning(&context).as_slice());
        }
        let directory = std::env::current_dir().context("cannot read the current directory")?;
        Ok(Context {
            directory: path_in_job(&context, directory),
            credentials: self.credentials(&context),
            ..context
        })
    }

    /// The context is named, so that the job keeps its cluster if the user selects another.
    fn credentials(&self, context: &Context) -> Credentials {
        let files = self.kubeconfigs.iter().filter_map(|file| file.canonicalize().ok());
        Credentials {
            files: files.map(|file| path_in_job(context, file)).collect(),
            context: self.current_context.clone(),
        }
    }

    pub(crate) fn api<K: Kind>(&self) -> Api<'_, K> {
        Api::namespaced(&self.client, &self.namespace)
    }

    pub(crate) fn jobs(&self) -> Api<'_, BatchJob> {
        self.api()
    }

    pub(crate) async fn pods_of(&self, job: &str, fields: &str) -> Result<Vec<JobPod>, ApiError> {
        batch_job::pods_of(&self.client, &self.namespace, job, fields).await
    }

    /// Stores the environment, and creates the Job. If the former fails, `without_environment` decides.
    pub(crate) async fn create_job(
        &self,
        plan: &mut Plan,
        without_environment: impl FnOnce(anyhow::Error) -> Result<()>,
    ) -> Result<Created> {
        let lock = job_files::inherit(self, plan)
            .await
            .or_else(|error| without_environment(error).map(|()| None))?;
        let created = self.post_job(plan).await;
        drop(lock);

        if created.is_err() {
            self.remove_files(&plan.name).await;
        }
        created
    }

    /// Removes a job's files in the home, unless its Job can still run.
    pub(crate) async fn remove_files(&self, job: &str) {
        job_files::remove_ended(&self.client, &self.namespace, Some(job)).await;
    }

    async fn post_job(&self, plan: &Plan) -> Result<Created> {
        let request = http::Request::post(format!("/apis/batch/v1/namespaces/{}/jobs", self.namespace))
            .header(CONTENT_TYPE, "application/json")
            .body(serde_json::to_vec(&plan.job())?.into())?;
        let unknown =
            || format!("the API server did not respond; see whether `orlop queue list` shows {}", plan.name);
        let response = tokio::time::timeout(CREATE_TIMEOUT, self.kube.send(request)).await;
        let (head, body) = response.with_context(unknown)?.with_context(unknown)?.into_parts();

        if !head.status.is_success() {
            let status: Status = serde_json::from_slice(&body.collect_bytes().await?).context(head.status)?;
            bail!("cannot create the Job: {}", status.message.unwrap_or_default());
        }

        let warnings = head.headers.get_all(WARNING).into_iter().map(|header| {
            let header = String::from_utf8_lossy(header.as_bytes());
            serde_json::from_str(header.trim_start_matches("299 - ")).unwrap_or_else(|_| header.into_owned())
        });
        Ok(Created { warnings: warnings.collect() })
    }
}

/// On this host, a shared directory can be a link to another place, which the job does not have.
fn path_in_job(context: &Context, path: PathBuf) -> PathBuf {
    let within = |shared: &Path, resolved: PathBuf| {
        Some(shared.iter().chain(path.strip_prefix(resolved).ok()?).collect())
    };

    // Resolving a path completely would block on a dead file server, so the user's own come last.
    let mounts = HostMounts::read();
    let found = context.shared_directories().find_map(|shared| within(shared, mounts.resolve(shared)));
    let mut own = context.home.iter().chain(&context.projects);
    let found = found.or_else(|| own.find_map(|shared| within(shared, shared.canonicalize().ok()?)));
    found.unwrap_or(path)
}

/// Says why a job is refused that would run without its submitter's variables.
pub(crate) fn missing_environment(cause: &anyhow::Error) -> String {
    format!(
        "the job cannot inherit your environment, because {cause:#}; pass --export=NONE, or name the variables that it \
         needs in --export, whose values everyone who can read the Job then sees"
    )
}

/// The mask can be read only by replacing it.
fn current_umask() -> u32 {
    let mask = umask(Mode::all());
    umask(mask);
    mask.bits()
}
