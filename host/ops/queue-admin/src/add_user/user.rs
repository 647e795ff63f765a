//! Decides a user's settings, without I/O. A flag comes first, then the existing namespace, and then the default.

use super::Options;
use super::account::Account;
use anyhow::{Context, Result, bail, ensure};
use orlop_apimachinery::{Object, names};
use orlop_batch::{Homes, QUEUE_LABEL};
use orlop_dashboard::queues::QueueTree;
use orlop_submit::PROJECTS_ANNOTATION;
use serde_json::{Value, json};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

// The annotations of the Namespace. The plugin UserIdentity reads all but the last.
const USER: &str = "orlop.dev/user";
const UID: &str = "orlop.dev/uid";
const GID: &str = "orlop.dev/gid";
const GROUPS: &str = "orlop.dev/groups";
const HOME: &str = "orlop.dev/home";
const SUBJECT: &str = "orlop.dev/subject";

/// Distributions give lower UIDs to system accounts.
const MIN_REGULAR_UID: u32 = 1000;
const SYSTEM_NAMES: [&str; 4] = ["default", "nobody", "orlop", "root"];
const SYSTEM_PREFIXES: [&str; 4] = ["kube-", "kubernetes-", "orlop-", "system:"];

#[derive(Debug)]
pub struct User {
    pub name: String,
    pub(super) namespace: String,
    pub(super) queue: String,
    pub(super) account: Account,
    pub(super) home: String,
    pub(super) projects: Vec<String>,
    /// The Kubernetes username, if the user gets no certificate.
    pub subject: Option<String>,
    /// The Namespace from an earlier run.
    pub(super) existing: Option<Arc<Object>>,
}

impl User {
    pub(super) fn resolve(
        options: &Options,
        namespaces: &[Arc<Object>],
        queues: &QueueTree,
        look_up: impl FnOnce(&str) -> Result<Option<Account>>,
    ) -> Result<Self> {
        let name = options.name.clone();
        let namespace = options.namespace.clone().unwrap_or_else(|| default_namespace(&name, namespaces));
        check_names(options, &namespace)?;

        let existing = namespaces.iter().find(|it| it.name() == namespace);
        let stored = |key| existing.and_then(|it| it.annotation(key));
        let known = match existing {
            Some(existing) => Some(stored_account(options, existing)?),
            None => look_up(&name)?,
        };
        let account = select_account(options, known, existing.is_none())?;

        let queue = options.queue.as_deref().or_else(|| existing?.label(QUEUE_LABEL));
        let queue = select_queue(queue, queues)?;
        let default_home = || Some(format!("{}/{name}", homes(queues, &queue)?.path.trim_end_matches('/')));
        let home = options.home.clone().or_else(|| stored(HOME)).or_else(default_home);
        let home =
            home.with_context(|| format!("set spec.homes.path in the BatchQueue {queue}, or use --home"))?;
        let home = normalize(&home).filter(|it| it.matches('/').count() > 1).with_context(|| {
            format!("invalid home {home:?}: use an absolute path such as /home/alice, without `..` or `:`")
        })?;

        let known = stored(PROJECTS_ANNOTATION).unwrap_or_default();
        let known = || known.split_terminator(',').map(str::to_owned).collect();
        let projects = check_projects(&options.projects.clone().unwrap_or_else(known), &home)?;

        let subject = options.subject.clone().or_else(|| stored(SUBJECT));
        ensure!(
            subject.is_none() || options.output.is_none() && options.server.is_none(),
            "{name} was added with --subject and gets no kubeconfig; omit --output and --server"
        );

        let user =
            Self { name, namespace, queue, account, home, projects, subject, existing: existing.cloned() };
        user.check_conflicts(namespaces)?;
        Ok(user)
    }

    pub(super) fn annotations(&self) -> Value {
        let mut annotations = json!({
            USER: self.name,
            UID: self.account.uid.to_string(),
            GID: self.account.gid.to_string(),
            GROUPS: self.account.group_list(),
            HOME: self.home,
            PROJECTS_ANNOTATION: self.projects.join(","),
        });
        if let Some(subject) = &self.subject {
            annotations[SUBJECT] = json!(subject);
        }
        annotations
    }

    /// A UID and a home belong to one user, and stay the same for the life of a namespace.
    fn check_conflicts(&self, namespaces: &[Arc<Object>]) -> Result<()> {
        let wanted = self.annotations();
        for namespace in namespaces {
            let name = namespace.name();
            for (key, what) in [(UID, "UID"), (HOME, "home")] {
                let Some(value) = namespace.annotation(key) else { continue };
                if name == self.namespace {
                    ensure!(
                        wanted[key] == value,
                        "{} already has the {what} {value}; to change it, delete the namespace {name} first",
                        self.name
                    );
                } else if !belongs_to(namespace, &self.name) {
                    ensure!(
                        wanted[key] != value,
                        "the {what} {value} belongs to the user of the namespace {name}"
                    );
                    ensure!(
                        key != HOME || !Path::new(&value).starts_with(&self.home),
                        "{} contains the home of the user of the namespace {name}; set --home to the user's own directory",
                        self.home
                    );
                }
            }
        }
        Ok(())
    }
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, namespace, queue, account, home, .. } = self;
        write!(f, "user {name}: namespace {namespace}, queue {queue}, home {home}, ")?;
        if !self.projects.is_empty() {
            write!(f, "projects [{}], ", self.projects.join(","))?;
        }
        write!(f, "UID {}, GID {}, groups [{}]", account.uid, account.gid, account.group_list())
    }
}

fn belongs_to(namespace: &Object, user: &str) -> bool {
    namespace.annotation(USER).as_deref() == Some(user)
}

fn default_namespace(user: &str, namespaces: &[Arc<Object>]) -> String {
    let own: Vec<_> = namespaces.iter().filter(|it| belongs_to(it, user)).collect();
    match own[..] {
        [only] => only.name().to_owned(),
        _ => user.to_lowercase().replace(['.', '_'], "-"),
    }
}

fn check_names(options: &Options, namespace: &str) -> Result<()> {
    let name = options.name.as_str();
    ensure!(
        !name.is_empty() && names::label_value(name).is_empty(),
        "invalid login name {name:?}: use at most 63 letters and digits, with `-`, `_` or `.` between them"
    );
    ensure!(
        names::dns1123_label(namespace).is_empty(),
        "invalid namespace name {namespace:?}: use at most 63 lowercase letters and digits, with `-` between them"
    );
    ensure!(options.subject.as_deref() != Some(""), "--subject must not be empty");

    for name in [name, namespace].into_iter().chain(options.subject.as_deref()) {
        let is_reserved =
            SYSTEM_NAMES.contains(&name) || SYSTEM_PREFIXES.iter().any(|it| name.starts_with(it));
        ensure!(!is_reserved, "the name {name} is reserved for the system; choose another");
    }
    Ok(())
}

/// Fails unless an earlier run created the namespace for this user.
fn stored_account(options: &Options, namespace: &Object) -> Result<Account> {
    let name = namespace.name();
    ensure!(
        !namespace.is_being_deleted(),
        "the namespace {name} is being deleted; try again when it is gone"
    );
    ensure!(
        belongs_to(namespace, &options.name),
        "the namespace {name} exists and was not created for {}; choose another with --namespace",
        options.name
    );

    let invalid = |key| {
        format!("the namespace {name} has no valid annotation {key}; correct it with `kubectl annotate`")
    };
    let id = |key| namespace.annotation(key).and_then(|id| id.parse().ok()).with_context(|| invalid(key));
    let groups = namespace.annotation(GROUPS);
    let groups = groups.and_then(|list| list.split_terminator(',').map(|id| id.parse().ok()).collect());
    Ok(Account { uid: id(UID)?, gid: id(GID)?, groups: groups.with_context(|| invalid(GROUPS))? })
}

fn select_account(options: &Options, known: Option<Account>, is_new: bool) -> Result<Account> {
    let name = &options.name;
    let uid = options.uid.or(known.as_ref().map(|known| known.uid));
    let uid = uid.with_context(|| format!("this host has no user {name}; set --uid and --gid"))?;

    // An account with another UID is somebody else's, and so are its groups.
    let known =
        known.filter(|known| known.uid == uid).unwrap_or(Account { uid, gid: uid, groups: Vec::new() });
    let gid = options.gid.unwrap_or(known.gid);
    let groups = options.groups.clone().unwrap_or(known.groups);

    for (flag, ids) in [("--uid", &[uid][..]), ("--gid", &[gid]), ("--groups", &groups)] {
        if let Some(id) = ids.iter().find(|id| **id == 0 || i32::try_from(**id).is_err()) {
            bail!("{name} cannot have the ID {id}; use {flag} with a value from 1 to {}", i32::MAX);
        }
    }
    ensure!(
        uid >= MIN_REGULAR_UID || options.uid.is_some() || !is_new,
        "{name} is a system account on this host; to add it anyway, set --uid {uid}"
    );
    Ok(Account { uid, gid, groups })
}

fn homes<'a>(queues: &'a QueueTree, queue: &'a str) -> Option<&'a Homes> {
    queues.ancestry(queue).find_map(|queue| queue.spec.homes.as_ref())
}

fn select_queue(wanted: Option<&str>, queues: &QueueTree) -> Result<String> {
    let mut candidates: Vec<&str> = queues.queues().iter().map(|queue| queue.name.as_str()).collect();
    if let Some(wanted) = wanted {
        ensure!(
            candidates.contains(&wanted),
            "there is no BatchQueue {wanted}; `orlop queue tree` lists them"
        );
        return Ok(wanted.to_owned());
    }

    if candidates.iter().any(|queue| homes(queues, queue).is_some()) {
        candidates.retain(|queue| homes(queues, queue).is_some());
    }
    match candidates[..] {
        [] => bail!("the cluster has no BatchQueue; create one with spec.homes.path"),
        [only] => Ok(only.to_owned()),
        _ => bail!("choose a queue with --queue: {}", candidates.join(", ")),
    }
}

/// Returns `None` unless the path is absolute, and can be mounted.
fn normalize(path: &str) -> Option<String> {
    let components: Vec<_> = path.split('/').filter(|it| !matches!(*it, "" | ".")).collect();
    let is_plain = !components.contains(&"..") && !path.contains(|c: char| c == ':' || c.is_control());
    (path.starts_with('/') && is_plain).then(|| format!("/{}", components.join("/")))
}

/// One mount within another would make the runtime create its mount point as root.
fn check_projects(paths: &[String], home: &str) -> Result<Vec<String>> {
    let mut projects: Vec<String> = Vec::new();
    for path in paths.iter().filter(|path| !path.is_empty()) {
        let project = normalize(path).with_context(|| {
            format!("invalid project directory {path:?}: use an absolute path, without `..` or `:`")
        })?;

        let others = [home, "/dev", "/etc", "/orlop", "/proc", "/sys", "/usr/bin"];
        for other in others.into_iter().chain(projects.iter().map(String::as_str)) {
            let overlaps = Path::new(&project).starts_with(other) || Path::new(other).starts_with(&project);
            ensure!(
                !overlaps,
                "the project directory {project} overlaps {other}; share a separate directory"
            );
        }
        projects.push(project);
    }
    Ok(projects)
}

#[cfg(test)]
mod tests;
