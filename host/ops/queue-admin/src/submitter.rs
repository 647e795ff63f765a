//! The API requests that `orlop queue submit` and `orlop queue shell` share.

use crate::api::Api;
use crate::directories::{self, HostMounts};
use crate::job_files;
use anyhow::{Context as _, Result, bail};
use http::header::{CONTENT_TYPE, WARNING};
use nix::sys::stat::{Mode, umask};
use orlop_apimachinery::Gvr;
use orlop_apimachinery::json::pointer::{items, text};
use orlop_batch::QUEUE_LABEL;
use orlop_client::{ApiClient, ApiError, ResourceRef};
use orlop_submit::{Context, Credentials, Enclosing, Error, JOB_IDS, PROJECTS_ANNOTATION, Plan};
use serde_json::Value;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(crate) static JOBS: Gvr = Gvr::new("batch", "v1", "jobs");
pub(crate) static PODS: Gvr = Gvr::new("", "v1", "pods");
pub(crate) static NAMESPACES: Gvr = Gvr::new("", "v1", "namespaces");

const USER_ANNOTATION: &str = "orlop.dev/user";
pub(crate) const HOME_ANNOTATION: &str = "orlop.dev/home";
const CREATE_TIMEOUT: Duration = Duration::from_secs(30);

/// A user who submits jobs from this host.
pub struct Submitter {
    pub api: Api,
    /// For streams and the headers of responses.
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
                let nodes = self.api.nodes(&self.namespace, &selectors).await?;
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
        let namespace =
            self.api.0.query(ResourceRef::new(&NAMESPACES, "", name), &[]).await.with_context(|| {
                let hint = if name.parse::<u32>().is_ok() {
                    " (for a number of tasks, use --ntasks, not -n)"
                } else {
                    ""
                };
                format!("cannot read the namespace {name}{hint}")
            })?;
        let namespace: Value = serde_json::from_slice(&namespace)?;
        let metadata = &namespace["metadata"];
        let annotation = |key: &str| metadata["annotations"][key].as_str();
        let projects = annotation(PROJECTS_ANNOTATION).unwrap_or_default().split_terminator(',');

        let tree = self.api.tree().await?;
        let variables = self.variables.iter();
        let variables = variables
            .filter_map(|(name, value)| Some((name.to_str()?.to_owned(), value.to_str()?.to_owned())));
        let context = Context {
            id: rand::random_range(JOB_IDS),
            namespace: name.clone(),
            mandatory_queue: metadata["labels"][QUEUE_LABEL].as_str().map(str::to_owned),
            queues: tree.queues().iter().map(|queue| (queue.name.clone(), queue.spec.clone())).collect(),
            user: annotation(USER_ANNOTATION).map(str::to_owned),
            home: annotation(HOME_ANNOTATION).map(PathBuf::from),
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

    pub(crate) fn at<'a>(&'a self, gvr: &'a Gvr, name: &'a str) -> ResourceRef<'a> {
        ResourceRef::new(gvr, &self.namespace, name)
    }

    /// Returns `None` if the object does not exist.
    pub(crate) async fn get(&self, gvr: &Gvr, name: &str) -> Result<Option<Value>> {
        match self.api.0.query(self.at(gvr, name), &[]).await {
            Err(error) if error.is_not_found() => Ok(None),
            body => Ok(Some(serde_json::from_slice(&body?)?)),
        }
    }

    pub(crate) async fn list(&self, gvr: &Gvr, labels: &str, fields: &str) -> Result<Vec<Value>> {
        let parameters = [("labelSelector", labels), ("fieldSelector", fields)];
        let mut list: Value =
            serde_json::from_slice(&self.api.0.query(self.at(gvr, ""), &parameters).await?)?;
        Ok(serde_json::from_value(list["items"].take())?)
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
        job_files::remove_ended(&self.api, &self.namespace, Some(job)).await;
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
            let status: Value = serde_json::from_slice(&body.collect_bytes().await?).context(head.status)?;
            bail!("cannot create the Job: {}", text(&status, "/message"));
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

/// Returns the label selector for the pods of a Job.
pub(crate) fn pods_of(job: &str) -> String {
    format!("batch.kubernetes.io/job-name={job}")
}

/// Returns a condition of a Job or a pod, if it is true.
pub(crate) fn condition<'v>(object: &'v Value, kind: &str) -> Option<&'v Value> {
    items(object, "/status/conditions")
        .find(|condition| condition["type"] == kind && condition["status"] == "True")
}

/// Whether a command that waits should repeat the request, as during a restart of the API server.
pub(crate) fn is_transient(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(|error| match error {
        ApiError::Transport { .. } => true,
        ApiError::Status(status) => status.code == 429 || status.code >= 500,
        ApiError::Decode(_) => false,
    })
}
