//! The queues in front of the threads that run admission plugins.
//!
//! Large requests have a queue and a thread of their own, so that they never delay ordinary ones.

use super::chain::Chain;
use super::context::ContextSource;
use super::trial::Shadow;
use super::worker::{Case, Worker};
use orlop_plugin::admission::MAX_BATCH;
use orlop_plugin::manifest::admission::Phase;
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};

/// The number of threads for ordinary requests. A bad plugin can block each for one deadline.
const THREADS: usize = 2;
/// The capacity of each queue. Senders wait when it is full.
const CAPACITY: usize = 1024;
/// Instances that are idle for this long are dropped.
const IDLE: Duration = Duration::from_secs(60);
/// Memory of a request and its context, in bytes, above which it is large.
const LARGE_BYTES: usize = 512 << 10;

/// A group of requests and the channel for their results.
pub(super) struct Job {
    pub(super) phase: Phase,
    pub(super) chain: Arc<Chain>,
    pub(super) cases: Vec<Case>,
    pub(super) reply: oneshot::Sender<Vec<Case>>,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    is_closed: bool,
}

struct Queue {
    state: Mutex<State>,
    waiting: Condvar,
    capacity: Semaphore,
    /// Jobs are taken one at a time, and the instances that grew for one are dropped after it.
    is_for_large: bool,
}

/// A handle to the threads, which exit when it is dropped.
pub(super) struct Workers {
    ordinary: Arc<Queue>,
    large: Arc<Queue>,
}

impl Workers {
    pub(super) fn start(context: &Arc<ContextSource>) -> std::io::Result<Self> {
        let workers = Self { ordinary: Queue::new(false), large: Queue::new(true) };
        let shadow = Shadow::start(context)?;
        let ordinary = (0..THREADS).map(|i| (format!("admission-{i}"), workers.ordinary.clone()));
        for (name, queue) in ordinary.chain([("admission-large".to_owned(), workers.large.clone())]) {
            let (context, shadow) = (context.clone(), shadow.clone());
            thread::Builder::new().name(name).spawn(move || queue.serve(Worker::new(context, shadow)))?;
        }
        Ok(workers)
    }

    /// Queues a job; waits while the queue is full. Cancel-safe: a cancelled job is not queued.
    pub(super) async fn send(&self, job: Job) {
        let is_large = job.cases.iter().any(|case| case.weight() > LARGE_BYTES);
        let queue = if is_large { &self.large } else { &self.ordinary };
        if let Ok(permit) = queue.capacity.acquire().await {
            permit.forget();
            queue.state.lock().jobs.push_back(job);
            queue.waiting.notify_one();
        }
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        for queue in [&self.ordinary, &self.large] {
            queue.state.lock().is_closed = true;
            queue.waiting.notify_all();
        }
    }
}

impl Queue {
    fn new(is_for_large: bool) -> Arc<Self> {
        let capacity = Semaphore::new(CAPACITY);
        Arc::new(Self { state: Mutex::default(), waiting: Condvar::new(), capacity, is_for_large })
    }

    fn serve(&self, mut worker: Worker) {
        loop {
            let mut jobs = {
                let mut state = self.state.lock();
                while state.jobs.is_empty() {
                    if state.is_closed {
                        return;
                    }
                    if !worker.has_instances() {
                        self.waiting.wait(&mut state);
                    } else if self.waiting.wait_for(&mut state, IDLE).timed_out() {
                        worker.drop_instances();
                    }
                }
                take_batch(&mut state.jobs, if self.is_for_large { 1 } else { MAX_BATCH })
            };
            self.capacity.add_permits(jobs.len());
            jobs.retain(|job| !job.reply.is_closed());
            worker.process(jobs);
            if self.is_for_large {
                worker.drop_instances();
            }
        }
    }
}

/// The first jobs that share phase and chain, up to `max` requests.
fn take_batch(jobs: &mut VecDeque<Job>, max: usize) -> Vec<Job> {
    let mut taken: Vec<Job> = Vec::new();
    let mut count = 0;
    while let Some(next) = jobs.front() {
        let fits = taken.first().is_none_or(|first| {
            first.phase == next.phase
                && Arc::ptr_eq(&first.chain, &next.chain)
                && count + next.cases.len() <= max
        });
        if !fits {
            break;
        }
        count += next.cases.len();
        taken.extend(jobs.pop_front());
    }
    taken
}
