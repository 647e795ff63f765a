//! Suggests what to do about a job.
//!
//! A reason can have several causes, which only its message tells apart. A hint must be true for all of them.

use super::advice::names;
use super::{Job, QueueTree};
use orlop_batch::{
    DEPENDENCIES_ANNOTATION, GANG_SIZE_ANNOTATION, JOB_LABEL, JobPhase, Outcome, Span, TIME_LIMIT_ANNOTATION,
    reason,
};

/// Reasons of the built-in planner.
const CANNOT_FIT: &str = "CannotFit";
const UNQUEUED_PODS: &str = "UnqueuedPods";
/// The exit code of a process that received SIGKILL.
const KILLED: i32 = 137;

pub(super) fn hints(job: &Job, tree: &QueueTree) -> Vec<String> {
    let status = &job.status;
    if status.phase == JobPhase::Finished {
        return [after_end(job, tree), output(job)].into_iter().flatten().collect();
    }

    let mut hints = Vec::new();
    if job.hold {
        hints.push(format!("Its waiting pods do not start until you run {}.", command("release", job)));
    }
    if status.waiting_pods > 0
        && let Some(paused) = tree.ancestry(&status.queue).find(|queue| queue.spec.paused)
    {
        hints
            .push(format!("The queue {} is paused. An administrator must unset `spec.paused`.", paused.name));
    }

    hints.extend(while_active(job, tree));
    hints.extend(independent_tasks(job));
    hints
}

fn while_active(job: &Job, tree: &QueueTree) -> Option<String> {
    let status = &job.status;
    let namespace = &job.namespace;
    Some(match status.reason.as_str() {
        reason::UNKNOWN_QUEUE => other_queues(job, tree, "creates"),
        reason::NAMESPACE_NOT_ALLOWED => other_queues(job, tree, "adds its namespace to"),
        reason::INVALID_QUEUE => "An administrator must fix the queue. `orlop queue tree` shows its problem.".to_owned(),
        reason::TIME_LIMIT_TOO_LONG => {
            let maximum = max_time_limit(job, tree).map_or("the queue's maximum".to_owned(), |limit| limit.to_string());
            format!(
                "Submit the job again with `{TIME_LIMIT_ANNOTATION}` set to at most {maximum}. An administrator can \
                 allow more with `orlop queue extend`."
            )
        }
        reason::TIME_LIMIT_EXCEEDED if status.phase == JobPhase::Running => {
            "Its other pods continue. An administrator can give them more time with `orlop queue extend`.".to_owned()
        }
        reason::WAITING_FOR_PODS => format!(
            "It can start when its pods exist and have no scheduling gates. `kubectl events -n {namespace}` shows \
             whether pods are rejected, for example by a ResourceQuota."
        ),
        reason::SUSPENDED => format!(
            "`orlop queue release` does not resume a suspended Job. `kubectl get jobs {}` lists its Jobs. If a JobSet \
             or another object owns them, resume that owner.",
            pods(job)
        ),
        reason::DEPENDENCY => format!(
            "It can start when the Jobs in its `{DEPENDENCIES_ANNOTATION}` have finished as required. `orlop queue \
             list -n {namespace}` shows the queued ones."
        ),
        reason::DEPENDENCY_FAILED => format!(
            "It can still start if a new Job of that name finishes as required. Otherwise change its dependencies, or \
             run {}.",
            command("cancel", job)
        ),
        reason::FAILED_CREATE => format!(
            "Its pods are tried again, so it can start once the cause is fixed. If the pods themselves must change, run \
             {} and submit it again.",
            command("cancel", job)
        ),
        reason::RESOURCE_QUOTA => format!(
            "It can start when the quota covers all its pods. `kubectl describe resourcequota -n {namespace}` shows what \
             other pods use. If the job alone exceeds the quota, it needs smaller requests or a larger quota."
        ),
        reason::CONTAINERS_NOT_STARTED => format!(
            "Pulling a large image can take minutes. `kubectl describe pods {}` shows what the containers wait for, such \
             as a missing volume or home directory. Pods that have not started lose their nodes after the queue's `startTimeout`.",
            pods(job)
        ),
        reason::START_TIMEOUT => start_timeout(job),
        reason::EVICTED | reason::NODE_LOST if status.owner.kind == "Pod" => {
            "A pod without an owner is not replaced. Create it again, or use a Job.".to_owned()
        }
        reason::EVICTED | reason::NODE_LOST => {
            "The pods that replace the stopped ones start from the beginning, unless the program saves checkpoints.".to_owned()
        }
        reason::PLANNER_FAILED => "An administrator can see the planner's state with `orlop plugin list`.".to_owned(),
        CANNOT_FIT => format!(
            "It stays in the queue, and can start if the cause goes away, for example when a node returns or a limit is \
             raised. To change the job instead, cancel it with {} and submit it again.",
            command("cancel", job)
        ),
        UNQUEUED_PODS => format!(
            "It can start when enough pods without a queue have ended. The queue does not evict them. An administrator \
             can list them with `kubectl get pods -A -o wide -l '!{JOB_LABEL}'`."
        ),
        "Budget" => "It can start when the budget is renewed or raised, or when running jobs end early enough. A shorter time \
             limit or smaller requests need less of it. `orlop queue tree` shows the budgets.".to_owned(),
        "QueueLimit" => "It can start when other jobs of the queue end, or the queue's limit is raised.".to_owned(),
        "UserLimit" => "It can start when other jobs of its user end, or the queue's `userLimit` is raised.".to_owned(),
        "AdvanceReservation" => format!(
            "It can start after the reservation, or before it if its `{TIME_LIMIT_ANNOTATION}` ends in time. `kubectl \
             get advancereservations` lists them."
        ),
        "Priority" | "Resources" if !status.reserved && status.time_limit.is_none() => {
            format!("A job with a short `{TIME_LIMIT_ANNOTATION}` may start earlier, in a gap before a reservation.")
        }
        _ => return None,
    })
}

/// A Job whose `parallelism` covers its `completions` is a gang, which its author may not have intended.
fn independent_tasks(job: &Job) -> Option<String> {
    let status = &job.status;
    let may_be_gang = match status.reason.as_str() {
        CANNOT_FIT | UNQUEUED_PODS => status.waiting_pods > 1,
        // The quota may have kept its pods from being created.
        reason::RESOURCE_QUOTA => {
            status.phase == JobPhase::Blocked && status.requests.get("pods").is_some_and(|pods| pods != "1")
        }
        _ => false,
    };

    (may_be_gang && status.owner.kind == "Job" && status.running_pods == 0).then(|| {
        format!(
            "By default, a Job's pods all start together unless `completions` exceeds `parallelism`. If they are \
             independent tasks, submit it with the annotation `{GANG_SIZE_ANNOTATION}: \"1\"`."
        )
    })
}

fn after_end(job: &Job, tree: &QueueTree) -> Option<String> {
    let status = &job.status;
    Some(match (status.outcome, status.reason.as_str()) {
        (Some(Outcome::Succeeded | Outcome::Cancelled), _) => return None,
        (Some(Outcome::TimedOut), _) | (_, reason::TIME_LIMIT_EXCEEDED) => more_time(job, tree),
        (_, reason::START_TIMEOUT) => start_timeout(job),
        (Some(Outcome::Failed), reason::EVICTED | reason::NODE_LOST) => {
            "It does not start again by itself. Submit it again.".to_owned()
        }
        _ if status.exit_code == Some(KILLED) => format!(
            "Exit code {KILLED} usually means that the process was killed. `kubectl get pods {}` shows OOMKilled if it \
             ran out of memory.",
            pods(job)
        ),
        _ => return None,
    })
}

/// Selects the pods by label, because the owner's name may have been reused. A cancelled job's pods are deleted.
fn output(job: &Job) -> Option<String> {
    let status = &job.status;
    let has_run = status.start_time.is_some() && status.reason != reason::START_TIMEOUT;
    (has_run && status.outcome? != Outcome::Cancelled)
        .then(|| format!("While its pods exist, `kubectl logs {} --tail=-1` prints their output.", pods(job)))
}

fn more_time(job: &Job, tree: &QueueTree) -> String {
    match max_time_limit(job, tree) {
        Some(maximum) if job.status.time_limit >= Some(maximum) => format!(
            "The queue allows at most {maximum}. Split the work, or submit it again and ask an administrator to run \
             `orlop queue extend`."
        ),
        Some(maximum) => {
            format!("Submit the unfinished work again with a longer time limit, of at most {maximum}.")
        }
        None => "Submit the unfinished work again with a longer time limit.".to_owned(),
    }
}

fn start_timeout(job: &Job) -> String {
    format!(
        "Check its image, volumes, ConfigMaps and Secrets; `kubectl events -n {}` shows recent errors. If it \
         only needs longer to start, an administrator can raise the queue's `startTimeout`.",
        job.namespace
    )
}

fn other_queues(job: &Job, tree: &QueueTree, fix: &str) -> String {
    let usable = tree.queues().iter().filter(|queue| queue.spec.admits(&job.namespace));
    let usable: Vec<String> = usable.map(|queue| queue.name.clone()).collect();

    let wait = format!("It can start when an administrator {fix} the queue {}.", job.status.queue);
    match usable.as_slice() {
        [] => wait,
        _ => format!(
            "{wait} Unless that queue is mandatory, you can submit the job again to one that accepts its namespace ({}).",
            names(&usable)
        ),
    }
}

fn max_time_limit(job: &Job, tree: &QueueTree) -> Option<Span> {
    tree.ancestry(&job.status.queue).filter_map(|queue| queue.spec.max_time_limit).min()
}

fn command(verb: &str, job: &Job) -> String {
    format!("`orlop queue {verb} {} -n {}`", job.name, job.namespace)
}

/// Returns the arguments with which kubectl selects the job's pods.
fn pods(job: &Job) -> String {
    format!("-n {} -l {JOB_LABEL}={}", job.namespace, job.name)
}
