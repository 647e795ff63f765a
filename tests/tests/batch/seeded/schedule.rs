//! Derives nodes, workloads and faults from a seed.
//!
//! Only endless programs have a short time limit, and only missing images have a short start timeout, so a slow host
//! does not change which jobs reach them.

use crate::batch::workload::{Dependency, FATAL_EXIT_CODE, Program, Workload};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

/// The suffix of a child queue with a guarantee.
pub(super) const OWNER_QUEUE: &str = "-owner";
/// The suffix of a child queue with a short start timeout.
pub(super) const TIMEOUT_QUEUE: &str = "-timeout";
pub(super) const MAX_TIME_LIMIT_SECONDS: u64 = 7200;
const JOBS: usize = 7;

#[derive(Debug)]
pub(super) enum Action {
    Submit(Workload),
    Job(String, JobFault),
    Node(usize, NodeFault),
    SetQuota(u64),
    KillServer,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum JobFault {
    Crash,
    Evict,
    Hold(bool),
    Suspend(bool),
    Parallelism(u64),
    Delete,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum NodeFault {
    Disconnect,
    MarkUnreachable,
    Reconnect,
    Reboot,
    Delete,
}

pub(super) struct Schedule {
    /// The GPUs of each node.
    pub(super) nodes: Vec<u64>,
    /// The queue's limit, in GPUs.
    pub(super) limit: u64,
    pub(super) rounds: Vec<Vec<Action>>,
}

impl Schedule {
    pub(super) fn new(seed: u64) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut schedule = Self {
            nodes: (0..3).map(|_| rng.random_range(2..=3)).collect(),
            limit: rng.random_range(5..=9),
            rounds: Vec::new(),
        };

        if rng.random_bool(0.5) {
            schedule.add(0, Action::SetQuota(rng.random_range(4..=8)));
        }
        if rng.random_bool(0.3) {
            schedule.add(rng.random_range(4..20), Action::SetQuota(rng.random_range(3..=12)));
        }

        // In reverse, so that a job's dependents are known when its faults are chosen.
        for index in (0..JOBS).rev() {
            let workload = random_workload(rng, index);
            let round = 2 * index;
            for _ in 0..rng.random_range(0..=2) {
                let delay = rng.random_range(2..10);
                schedule.add_job_fault(rng, round + delay, &workload);
            }
            schedule.add(round, Action::Submit(workload));
        }

        // Any four consecutive seeds have each kind of node loss, and one without.
        match seed % 4 {
            0 => schedule.add(rng.random_range(4..20), Action::KillServer),
            1 => schedule.add_node_loss(rng, None),
            2 => schedule.add_node_loss(rng, Some(NodeFault::Delete)),
            _ => {
                let end = pick(rng, &[NodeFault::Reconnect, NodeFault::Reboot]);
                schedule.add_node_loss(rng, Some(end));
            }
        }
        schedule
    }

    pub(super) fn actions(&self) -> impl Iterator<Item = &Action> {
        self.rounds.iter().flatten()
    }

    pub(super) fn workloads(&self) -> impl Iterator<Item = &Workload> {
        self.actions().filter_map(|action| match action {
            Action::Submit(workload) => Some(workload),
            _ => None,
        })
    }

    fn add(&mut self, round: usize, action: Action) {
        self.rounds.resize_with(self.rounds.len().max(round + 1), Vec::new);
        self.rounds[round].push(action);
    }

    fn add_job_fault(&mut self, rng: &mut StdRng, round: usize, workload: &Workload) {
        let has_dependents = self.workloads().flat_map(|it| &it.dependency).any(|it| it.job == workload.name);
        let fault = match rng.random_range(0..11) {
            0..2 => JobFault::Evict,
            2..4 => JobFault::Hold(true),
            4..6 => JobFault::Suspend(true),
            6..8 => JobFault::Parallelism(rng.random_range(1..=workload.completions)),
            8 if !has_dependents => JobFault::Delete,
            _ => JobFault::Crash,
        };
        self.add(round, Action::Job(workload.name.clone(), fault));

        let undo = match fault {
            JobFault::Hold(_) => JobFault::Hold(false),
            JobFault::Suspend(_) => JobFault::Suspend(false),
            _ => return,
        };
        if rng.random_bool(0.8) {
            self.add(round + rng.random_range(0..8), Action::Job(workload.name.clone(), undo));
        }
    }

    fn add_node_loss(&mut self, rng: &mut StdRng, end: Option<NodeFault>) {
        let node = rng.random_range(0..self.nodes.len());
        let round = rng.random_range(3..12);
        self.add(round, Action::Node(node, NodeFault::Disconnect));
        self.add(round + 2, Action::Node(node, NodeFault::MarkUnreachable));
        if let Some(end) = end {
            self.add(round + rng.random_range(3..18), Action::Node(node, end));
        }
    }
}

fn random_workload(rng: &mut StdRng, index: usize) -> Workload {
    let parallelism = rng.random_range(1..=3);
    let indexed = rng.random_bool(0.6);
    let mut workload = Workload {
        queue_suffix: pick(rng, &["", "", "", OWNER_QUEUE]),
        completions: parallelism + pick(rng, &[0, 0, 0, 1, 2]),
        gpus: pick(rng, &[1, 1, 1, 2]),
        indexed,
        backoff_limit: rng.random_range(0..=1),
        per_index: indexed && rng.random_bool(0.5),
        failure_policy: rng.random_bool(0.3),
        urgent: rng.random_bool(0.2),
        program: Program {
            run_millis: Some(rng.random_range(0..2500)),
            sigterm_exit_code: pick(rng, &[Some(0), Some(143), None]),
            ..Program::default()
        },
        ..Workload::endless(&format!("job{index}"), parallelism)
    };

    match rng.random_range(0..24) {
        0..5 => {
            workload.program.run_millis = None;
            workload.time_limit_seconds = rng.random_range(2..=3);
        }
        5..9 => workload.program.exit_code = pick(rng, &[3, FATAL_EXIT_CODE]),
        9..11 => {
            workload.program.image_is_missing = true;
            workload.queue_suffix = TIMEOUT_QUEUE;
        }
        11 => {
            workload.queue_suffix = "-missing";
            // A queue that does not exist allows no PriorityClass.
            workload.urgent = false;
        }
        12 => workload.time_limit_seconds = MAX_TIME_LIMIT_SECONDS + 1,
        13 => workload.gpus = 3,
        _ => {}
    }

    if index > 0 && rng.random_bool(0.2) {
        let after = pick(rng, &["afterok", "afternotok", "afterany"]);
        workload.dependency = Some(Dependency { after, job: format!("job{}", rng.random_range(0..index)) });
    }
    workload
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}
