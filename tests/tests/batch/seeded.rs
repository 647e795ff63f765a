//! Random workloads and faults. Once the faults stop, every job must end or have a true reason why it cannot.
//!
//! `ORLOP_QUEUE_SEEDS=FROM..TO` selects the seeds, excluding TO. A seed determines the schedule, but not the server's
//! timing.

mod outcomes;
mod reasons;
mod schedule;

use super::kubelet::NODES;
use super::objects::{gpus, is_deleted, is_finished, is_placed, is_terminal, name, node_name, total};
use super::scenario::{ROUNDS_PER_SECOND, Scenario, TIMEOUT_ROUNDS};
use super::server::Server;
use super::workload::Workload;
use anyhow::{Context, Result, bail, ensure};
use schedule::{Action, JobFault, MAX_TIME_LIMIT_SECONDS, NodeFault, OWNER_QUEUE, Schedule, TIMEOUT_QUEUE};
use serde_json::json;
use std::collections::BTreeSet;
use std::ops::Range;

const MAIN_TIER_SEEDS: Range<u64> = 4..8;
const SEEDS_PER_SERVER: usize = 8;
/// The final state must last this long, because a snapshot is not atomic and statuses lag.
const STABLE_ROUNDS: u64 = 2 * ROUNDS_PER_SECOND;
/// Ends a scenario whose pods are restarted endlessly.
const MAX_ROUNDS: u64 = 600 * ROUNDS_PER_SECOND;
/// Covers a Job's backoff after six failed pods, and the period of a quota's recount.
const LONG_DELAY_ROUNDS: u64 = 320 * ROUNDS_PER_SECOND;

#[test]
fn every_job_ends_or_has_a_true_reason() -> Result<()> {
    let seeds: Vec<u64> = orlop_tests::seeds("ORLOP_QUEUE_SEEDS", MAIN_TIER_SEEDS)?.collect();
    for seeds in seeds.chunks(SEEDS_PER_SERVER) {
        let server = Server::start()?;
        server.run_all(seeds, |&seed| {
            Scenario::run(&server, &format!("seed-{seed}"), |scenario| {
                let mut run = Run { scenario, schedule: &Schedule::new(seed), disrupted: BTreeSet::new() };
                run.execute().with_context(|| format!("ORLOP_QUEUE_SEEDS={seed}..{}", seed + 1))
            })
        })?;
    }
    Ok(())
}

struct Run<'a, 'server> {
    scenario: &'a mut Scenario<'server>,
    schedule: &'a Schedule,
    /// The Jobs that may have lost a pod to a node failure or the Eviction API.
    disrupted: BTreeSet<String>,
}

impl Run<'_, '_> {
    fn execute(&mut self) -> Result<()> {
        self.set_up()?;
        self.wait_for_planner()?;

        for actions in &self.schedule.rounds {
            for action in actions {
                self.apply(action)?;
            }
            self.round()?;
        }

        self.scenario.log("the faults have stopped");
        self.scenario.idle_rounds = 0;
        self.settle()
    }

    fn set_up(&mut self) -> Result<()> {
        let s = &mut *self.scenario;
        for &gpus in &self.schedule.nodes {
            s.add_node(gpus)?;
        }

        let limit = json!({&s.resource: self.schedule.limit});
        s.add_queue("", json!({"limit": limit, "maxTimeLimit": format!("{MAX_TIME_LIMIT_SECONDS}s")}))?;
        s.add_queue(OWNER_QUEUE, json!({"parent": s.name, "guaranteed": {&s.resource: 3}}))?;
        s.add_queue(TIMEOUT_QUEUE, json!({"parent": s.name, "startTimeout": "2s"}))
    }

    /// The planner is loaded on demand. Until then, the faults would find no running pods.
    fn wait_for_planner(&mut self) -> Result<()> {
        self.scenario.submit(&Workload::short("probe", 1))?;
        self.scenario.wait_until(|s| {
            ensure!(is_finished(s.snapshot.job("probe")), "the first job did not run");
            Ok(())
        })
    }

    fn apply(&mut self, action: &Action) -> Result<()> {
        self.scenario.log(&format!("{action:?}"));
        match action {
            Action::Submit(workload) => self.scenario.submit(workload),
            Action::SetQuota(gpus) => self.scenario.set_quota(*gpus),
            Action::KillServer => self.scenario.server.kill_and_restart(),
            Action::Job(job, fault) => self.apply_to_job(job, *fault),
            Action::Node(node, fault) => self.apply_to_node(*node, *fault),
        }
    }

    fn apply_to_node(&mut self, node: usize, fault: NodeFault) -> Result<()> {
        let kubelet = &mut self.scenario.kubelets[node];
        match fault {
            NodeFault::Disconnect => kubelet.disconnect(),
            NodeFault::MarkUnreachable => kubelet.mark_unreachable()?,
            NodeFault::Reconnect => kubelet.connect()?,
            NodeFault::Reboot => kubelet.reboot()?,
            NodeFault::Delete => self.scenario.server.delete(&format!("{NODES}/{}", kubelet.name))?,
        }
        Ok(())
    }

    fn apply_to_job(&mut self, job: &str, fault: JobFault) -> Result<()> {
        let s = &mut *self.scenario;
        match fault {
            JobFault::Crash => s.exit_one(job, 1),
            JobFault::Delete => s.delete_job(job)?,
            JobFault::Hold(hold) => s.patch_queued_job(job, &json!({"hold": hold}))?,
            JobFault::Suspend(suspend) => s.patch_job(job, &json!({"spec": {"suspend": suspend}}))?,
            JobFault::Parallelism(pods) => s.patch_job(job, &json!({"spec": {"parallelism": pods}}))?,
            JobFault::Evict => {
                let Some(pod) = s.snapshot.pods_of(job).find(|pod| !is_terminal(pod)) else { return Ok(()) };
                let eviction =
                    json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name(pod)}});
                s.server.create(&format!("{}/{}/eviction", s.path("pods"), name(pod)), &eviction)?;
                self.disrupted.insert(job.to_owned());
            }
        }
        Ok(())
    }

    /// Runs a round, and checks what must be true at all times.
    fn round(&mut self) -> Result<()> {
        let s = &mut *self.scenario;
        if s.kubelets.iter().any(|kubelet| kubelet.was_disconnected) {
            // A pod can be bound to a lost node and removed between two rounds, so any Job may be affected.
            let unfinished = self.schedule.workloads().filter(|it| !is_finished(s.snapshot.job(&it.name)));
            self.disrupted.extend(unfinished.map(|workload| workload.name.clone()));
        }
        s.round()?;

        let is_healthy = |node: &str| s.kubelets.iter().any(|it| it.name == node && !it.was_disconnected);
        let pods = s.snapshot.pods.iter().filter(|pod| is_placed(pod) && is_healthy(node_name(pod)));
        let is_stopping = |pod| is_deleted(pod) || pod["spec"]["activeDeadlineSeconds"].is_number();
        let allocated: u64 = pods.filter(|pod| !is_stopping(pod)).map(gpus).sum();
        ensure!(allocated <= self.schedule.limit, "the queue exceeds its limit with {allocated} GPUs");

        for workload in self.schedule.workloads() {
            let job = &workload.name;
            outcomes::check_job(s, workload, self.disrupted.contains(job))
                .with_context(|| format!("job {job} with the status {}", s.snapshot.job(job)["status"]))?;
        }
        Ok(())
    }

    fn settle(&mut self) -> Result<()> {
        let mut stable_rounds = 0;
        let mut errors = Vec::new();
        for round in 0..MAX_ROUNDS {
            self.round()?;
            errors = self.final_state_errors();
            stable_rounds = if errors.is_empty() { stable_rounds + 1 } else { 0 };

            if stable_rounds == STABLE_ROUNDS {
                println!("{} settled {round} rounds after the last fault", self.scenario.name);
                return Ok(());
            }
            if !errors.is_empty() && self.is_stuck() {
                break;
            }
        }
        bail!("the queue did not settle:\n  {}", errors.join("\n  "))
    }

    fn is_stuck(&self) -> bool {
        let Some(overdue_rounds) = self.scenario.idle_rounds.checked_sub(TIMEOUT_ROUNDS) else {
            return false;
        };

        // Disruptions that a `podFailurePolicy` ignores still double the backoff. Other Jobs fail after two pods.
        let snapshot = &self.scenario.snapshot;
        let may_back_off = self.schedule.workloads().any(|workload| {
            workload.failure_policy
                && self.disrupted.contains(&workload.name)
                && snapshot.status(&workload.name)["reason"] == "WaitingForPods"
        });
        // Only a recount refunds a pod that was removed long after its grace period.
        let awaits_recount = self.check_quota_released().is_err();

        overdue_rounds > if may_back_off || awaits_recount { LONG_DELAY_ROUNDS } else { 0 }
    }

    fn final_state_errors(&self) -> Vec<String> {
        let s = &*self.scenario;
        let mut results = Vec::new();
        for workload in self.schedule.workloads() {
            let job = s.snapshot.job(&workload.name);
            let result = if job.is_null() || is_finished(job) {
                outcomes::check_queued_job(s, workload)
            } else {
                reasons::check(s, self.schedule, workload)
            };
            results.push(result.with_context(|| format!("job {}", workload.name)));
        }

        // These checks make requests, so they run only when they can decide the result.
        if results.iter().all(Result::is_ok) || s.idle_rounds > TIMEOUT_ROUNDS {
            results.push(s.check_released());
            results.push(self.check_pods_released());
            results.push(self.check_quota_released());
        }
        results.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect()
    }

    fn check_pods_released(&self) -> Result<()> {
        let s = &*self.scenario;
        for kubelet in s.kubelets.iter().filter(|kubelet| kubelet.is_connected) {
            for (pod, container) in &kubelet.containers {
                ensure!(container.exit().is_some(), "pod {pod} is still on {}", kubelet.name);
            }
        }
        Ok(())
    }

    fn check_quota_released(&self) -> Result<()> {
        let s = &*self.scenario;
        let requested: u64 = s.snapshot.pods.iter().filter(|pod| !is_terminal(pod)).map(gpus).sum();
        for quota in s.list("resourcequotas")? {
            let used = total(&quota["status"]["used"]);
            ensure!(used <= requested, "the quota counts {used} GPUs, but pods request {requested}");
        }
        Ok(())
    }
}
