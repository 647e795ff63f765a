//! The queues in front of the threads that run admission plugins.
//!
//! Large requests have a queue and a thread of their own, so that they never delay ordinary ones.
//!
//! A small request can keep a custom plugin busy until its deadline too. So jobs for custom plugins have their own queue
//! and threads as well. A namespace has only one such job in line or running, which shares its batch with no other.
//! Namespaces with slow requests wait in a second line, and leave one of those threads to the others.

use super::chain::Chain;
use super::context::ContextSource;
use super::instances::IDLE;
use super::trial::Shadow;
use super::worker::{Case, Worker};
use orlop_plugin::admission::MAX_BATCH;
use orlop_plugin::manifest::admission::Phase;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, oneshot};

/// The number of threads for built-in plugins, and for slow namespaces. A bad plugin can block each for one deadline.
const THREADS: usize = 2;
/// A namespace whose turn takes this long is slow for [`SLOW_PERIOD`].
const SLOW_TURN: Duration = Duration::from_millis(40);
const SLOW_PERIOD: Duration = Duration::from_secs(30);
/// The capacity of each queue. Senders wait when it is full. Jobs that take turns do not count, because one namespace
/// could fill it; the limit on requests in flight bounds them.
const CAPACITY: usize = 1024;
/// Memory of a request and its context, in bytes, above which it is large.
const LARGE_BYTES: usize = 512 << 10;

/// A group of requests and the channel for their results.
pub(super) struct Job {
    pub(super) phase: Phase,
    pub(super) chain: Arc<Chain>,
    pub(super) cases: Vec<Case>,
    pub(super) reply: oneshot::Sender<Vec<Case>>,
    /// The namespace whose turn it takes, if it calls a custom plugin.
    tenant: Option<String>,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    /// The further jobs of each namespace that has one in line or running.
    backlogs: HashMap<String, VecDeque<Job>>,
    /// The jobs of slow namespaces, and how many such jobs are running.
    slow_jobs: VecDeque<Job>,
    slow_running: usize,
    was_slow: bool,
    /// When each namespace stops being slow.
    slow_until: HashMap<String, Instant>,
    /// When a thread last took a job.
    last_taken: Option<Instant>,
    is_closed: bool,
}

/// A job of a namespace, from the time that a thread takes it.
struct Turn {
    tenant: String,
    is_slow: bool,
    began: Instant,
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
    custom: Arc<Queue>,
    large: Arc<Queue>,
}

impl Job {
    pub(super) fn new(
        phase: Phase,
        chain: Arc<Chain>,
        cases: Vec<Case>,
        reply: oneshot::Sender<Vec<Case>>,
    ) -> Self {
        let mut custom = chain.links().iter().filter(|link| !link.active.builtin);
        let case = custom.find_map(|link| cases.iter().find(|case| link.concerns(phase, &case.request)));
        let tenant = case.map(|case| case.request.namespace.clone());
        Self { phase, chain, cases, reply, tenant }
    }
}

impl State {
    fn push(&mut self, job: Job, now: Instant) {
        if let Some(tenant) = &job.tenant {
            if let Some(backlog) = self.backlogs.get_mut(tenant) {
                backlog.retain(|job| !job.reply.is_closed());
                backlog.push_back(job);
                return;
            }
            self.backlogs.insert(tenant.clone(), VecDeque::new());
        }
        self.line_up(job, now);
    }

    fn line_up(&mut self, job: Job, now: Instant) {
        let slow_until = job.tenant.as_ref().and_then(|tenant| self.slow_until.get(tenant));
        if slow_until.is_some_and(|until| now < *until) {
            self.slow_jobs.push_back(job);
        } else {
            self.jobs.push_back(job);
        }
    }

    /// Returns the next batch, and its turn if it belongs to a namespace.
    fn take(&mut self, max: usize, now: Instant) -> Option<(Vec<Job>, Option<Turn>)> {
        // The two lines alternate, so that neither starves.
        let has_room = self.slow_running < THREADS && (self.jobs.is_empty() || !self.was_slow);
        let is_slow = has_room && !self.slow_jobs.is_empty();
        self.was_slow = is_slow;
        let jobs = take_batch(if is_slow { &mut self.slow_jobs } else { &mut self.jobs }, max);
        self.slow_running += usize::from(is_slow);

        let turn = jobs.first()?.tenant.clone().map(|tenant| Turn { tenant, is_slow, began: now });
        Some((jobs, turn))
    }

    /// Puts the namespace's next job at the end of the line.
    fn end_turn(&mut self, Turn { tenant, is_slow, began }: Turn, now: Instant) {
        self.slow_running -= usize::from(is_slow);
        if now - began >= SLOW_TURN {
            self.slow_until.retain(|_, until| now < *until);
            self.slow_until.insert(tenant.clone(), now + SLOW_PERIOD);
        }

        if let Some(next) = self.backlogs.get_mut(&tenant).and_then(VecDeque::pop_front) {
            self.line_up(next, now);
        } else {
            self.backlogs.remove(&tenant);
        }
    }
}

impl Workers {
    pub(super) fn start(context: &Arc<ContextSource>) -> std::io::Result<Self> {
        let workers =
            Self { ordinary: Queue::new(false), custom: Queue::new(false), large: Queue::new(true) };
        let shadow = Shadow::start(context)?;
        let ordinary = (0..THREADS).map(|i| (format!("admission-{i}"), workers.ordinary.clone()));
        let custom = (0..=THREADS).map(|i| (format!("admission-user{i}"), workers.custom.clone()));
        for (name, queue) in
            ordinary.chain(custom).chain([("admission-large".to_owned(), workers.large.clone())])
        {
            let (context, shadow) = (context.clone(), shadow.clone());
            thread::Builder::new().name(name).spawn(move || queue.serve(Worker::new(context, shadow)))?;
        }
        Ok(workers)
    }

    /// Starts one thread, so that all requests reach the same instances.
    pub(super) fn single(worker: Worker) -> std::io::Result<Self> {
        let queue = Queue::new(false);
        let workers = Self { ordinary: queue.clone(), custom: queue.clone(), large: queue.clone() };
        thread::Builder::new().name("admission".to_owned()).spawn(move || queue.serve(worker))?;
        Ok(workers)
    }

    /// Queues a job; waits while the queue is full. Cancel-safe: a cancelled job is not queued.
    pub(super) async fn send(&self, job: Job) {
        let is_large = job.cases.iter().any(|case| case.weight() > LARGE_BYTES);
        let queue = match job.tenant {
            _ if is_large => &self.large,
            Some(_) => &self.custom,
            None => &self.ordinary,
        };

        if job.tenant.is_none() {
            let Ok(permit) = queue.capacity.acquire().await else { return };
            permit.forget();
        }
        queue.state.lock().push(job, Instant::now());
        queue.waiting.notify_one();
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        for queue in [&self.ordinary, &self.custom, &self.large] {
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
        worker.is_for_large = self.is_for_large;
        let max = if self.is_for_large { 1 } else { MAX_BATCH };
        loop {
            let (mut jobs, turn) = {
                let mut state = self.state.lock();
                loop {
                    if let Some(batch) = state.take(max, Instant::now()) {
                        state.last_taken = Some(Instant::now());
                        break batch;
                    }
                    if state.is_closed {
                        return;
                    }
                    if !worker.has_instances() {
                        self.waiting.wait(&mut state);
                    } else if self.waiting.wait_for(&mut state, IDLE).timed_out() {
                        // The worker for large requests cannot tell whether the others are busy.
                        let is_busy =
                            self.is_for_large || state.last_taken.is_some_and(|at| at.elapsed() < IDLE);
                        MutexGuard::unlocked(&mut state, || worker.drop_idle_instances(is_busy));
                    }
                }
            };
            self.capacity.add_permits(jobs.iter().filter(|job| job.tenant.is_none()).count());

            jobs.retain(|job| !job.reply.is_closed());
            worker.process(jobs);

            if let Some(turn) = turn {
                self.state.lock().end_turn(turn, Instant::now());
                // This thread takes only one of the jobs that can run now.
                self.waiting.notify_one();
            }
        }
    }
}

/// The first jobs that share phase and chain, up to `max` requests, or one job for custom plugins.
fn take_batch(jobs: &mut VecDeque<Job>, max: usize) -> Vec<Job> {
    let mut taken: Vec<Job> = Vec::new();
    let mut count = 0;
    while let Some(next) = jobs.front() {
        let fits = taken.first().is_none_or(|first| {
            first.tenant.is_none()
                && next.tenant.is_none()
                && first.phase == next.phase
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

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    /// Returns a state with these jobs, and their clients.
    fn queued(tenants: &[Option<&str>], now: Instant) -> (State, Vec<oneshot::Receiver<Vec<Case>>>) {
        let chain = Arc::new(Chain::default());
        let mut state = State::default();
        let mut clients = Vec::new();
        for tenant in tenants {
            let (reply, client) = oneshot::channel();
            clients.push(client);
            let job = Job::new(Phase::Validate, chain.clone(), Vec::new(), reply);
            state.push(Job { tenant: tenant.map(str::to_owned), ..job }, now);
        }
        (state, clients)
    }

    #[track_caller]
    fn take(state: &mut State, tenant: &str, now: Instant) -> Turn {
        let turn = state.take(MAX_BATCH, now).unwrap().1.unwrap();
        assert_eq!(turn.tenant, tenant);
        turn
    }

    #[test]
    fn abandoned_jobs_for_custom_plugins_take_no_capacity_and_no_ordinary_thread() {
        let workers =
            Workers { ordinary: Queue::new(false), custom: Queue::new(false), large: Queue::new(true) };
        for _ in 0..2 * CAPACITY {
            let job = Job::new(Phase::Validate, Arc::default(), Vec::new(), oneshot::channel().0);
            workers.send(Job { tenant: Some("slow".into()), ..job }).now_or_never().unwrap();
        }

        assert_eq!(workers.custom.state.lock().backlogs["slow"].len(), 1);
        assert!(workers.ordinary.state.lock().jobs.is_empty());
    }

    #[test]
    fn namespaces_take_turns_and_none_occupies_two_threads() {
        let now = Instant::now();
        let (mut state, _clients) = queued(&[Some("busy"), Some("busy"), None, None, Some("shop")], now);

        let first = take(&mut state, "busy", now);
        assert_eq!(state.take(MAX_BATCH, now).unwrap().0.len(), 2);
        let shop = take(&mut state, "shop", now);
        assert!(state.take(MAX_BATCH, now).is_none());

        state.end_turn(first, now);
        let second = take(&mut state, "busy", now);
        state.end_turn(second, now);
        state.end_turn(shop, now);
        assert!(state.backlogs.is_empty());
    }

    #[test]
    fn slow_namespaces_leave_a_thread_to_the_others() {
        let start = Instant::now();
        let later = start + SLOW_TURN;
        let (mut state, _clients) = queued(&["a", "a", "b", "b", "c", "c"].map(Some), start);
        for turn in ["a", "b", "c"].map(|tenant| take(&mut state, tenant, start)) {
            state.end_turn(turn, later);
        }

        take(&mut state, "a", later);
        take(&mut state, "b", later);
        assert!(state.take(MAX_BATCH, later).is_none());

        let job = Job::new(Phase::Validate, Arc::default(), Vec::new(), oneshot::channel().0);
        state.push(Job { tenant: Some("shop".into()), ..job }, later);
        take(&mut state, "shop", later);
    }
}
