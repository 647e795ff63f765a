//! Operations on all machines of a file, and on their cluster.

use crate::configuration::Configuration;
use crate::error::{Error, Result, Stage};
use crate::file::File;
use crate::machine::{DataState, Facts, Machine, Started};
use crate::query::{Query, View};
use crate::ssh::quote;
use crate::version::Version;
use futures::StreamExt;
use orlop_apimachinery::ErrorChain;
use serde::de::DeserializeOwned;
use std::cell::Cell;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// Maximum number of concurrent queries. sshd starts refusing connections above ten.
const MAX_CONCURRENT_QUERIES: usize = 6;
const RETRY_DELAY: Duration = Duration::from_millis(500);

type Verdict = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// Options shared by all commands.
pub struct Options {
    /// How many machines to work on at a time.
    pub parallel: usize,
    /// How long a machine may take to come up, or to be drained.
    pub timeout: Duration,
    /// Whether to only print what would be done.
    pub dry_run: bool,
    /// Called with the machines whose data would be deleted. Fails unless the user agrees.
    pub confirm: fn(&str) -> Verdict,
    /// Fails if the role, `server` or `agent`, would not start with this configuration.
    pub check_configuration: fn(&str, &Configuration) -> Verdict,
}

pub(crate) struct Fleet<'a> {
    pub(crate) machines: Vec<Machine<'a>>,
    pub(crate) options: &'a Options,
    started_at: Instant,
    /// The master that responded last.
    preferred_master: Cell<usize>,
    /// Machines that the file does not list as masters, but that still have a store.
    former_masters: std::cell::RefCell<Vec<usize>>,
    queries: Semaphore,
}

impl<'a> Fleet<'a> {
    pub(crate) fn new(file: &'a File, options: &'a Options) -> Self {
        let machines =
            file.machines.iter().map(|wanted| Machine { ssh: &file.ssh, wanted: wanted.clone() }).collect();
        let (preferred_master, former_masters, queries) =
            (Cell::new(0), Default::default(), Semaphore::new(MAX_CONCURRENT_QUERIES));
        Self { machines, options, started_at: Instant::now(), preferred_master, former_masters, queries }
    }

    /// Prints a progress line.
    pub(crate) fn report(&self, who: &str, what: &str) {
        print_line!("{:>6.1}s  {who}: {what}", self.started_at.elapsed().as_secs_f32());
    }

    /// Runs `work` for each item, `width` at a time, and returns the results in input order.
    pub(crate) async fn each<I, T>(
        width: usize,
        all: impl IntoIterator<Item = I>,
        work: impl AsyncFn(I) -> T,
    ) -> Vec<T> {
        let work = &work;
        let running = futures::stream::iter(all.into_iter().enumerate())
            .map(|(at, one)| async move { (at, work(one).await) });
        let mut done: Vec<_> = running.buffer_unordered(width.max(1)).collect().await;
        done.sort_by_key(|(at, _)| *at);
        done.into_iter().map(|(_, result)| result).collect()
    }

    /// Gathers the facts of each machine. Fails if the machines belong to different clusters.
    pub(crate) async fn facts(&self) -> Result<Vec<Result<Facts>>> {
        let all =
            Self::each(self.options.parallel, &self.machines, async |machine| machine.facts().await).await;
        let known = || {
            all.iter()
                .zip(&self.machines)
                .enumerate()
                .filter_map(|(at, (facts, machine))| Some((at, facts.as_ref().ok()?, machine)))
        };
        if let Some((_, first, machine)) = known().find(|(_, facts, _)| !facts.authorities.is_empty())
            && let Some((_, _, other)) = known().find(|(_, facts, _)| facts.is_in_other_cluster(first))
        {
            return Err(Error::DifferentClusters(machine.name().to_owned(), other.name().to_owned()));
        }
        let stores = || known().filter(|(_, facts, _)| facts.holds == DataState::Master);
        self.preferred_master.set(stores().find(|(_, facts, _)| facts.runs).map_or(0, |(at, ..)| at));
        self.former_masters
            .replace(stores().filter(|(.., machine)| !machine.wanted.is_master).map(|(at, ..)| at).collect());
        Ok(all)
    }

    /// Runs a query on the first master that responds.
    pub(crate) async fn query<T: DeserializeOwned>(&self, query: &Query) -> Result<T> {
        let query = quote(&serde_json::to_string(query).map_err(Error::Request)?);
        self.on_any_master(&format!("printf %s {query} | newest cluster ask --data-dir \"$data\"")).await
    }

    /// Returns what the staged binary has to say about the running cluster.
    pub(crate) async fn warnings(&self) -> Result<Vec<String>> {
        self.on_any_master("newest cluster warnings --data-dir \"$data\"").await
    }

    /// Runs a script that prints JSON, on one master after the other until it succeeds.
    async fn on_any_master<T: DeserializeOwned>(&self, script: &str) -> Result<T> {
        // The semaphore is never closed.
        let _permit = self.queries.acquire().await.ok();
        let is_master = |(at, machine): &(usize, &Machine)| {
            machine.wanted.is_master || self.former_masters.borrow().contains(at)
        };
        let mut masters: Vec<_> = self.machines.iter().enumerate().filter(is_master).collect();
        masters.sort_by_key(|(at, _)| *at != self.preferred_master.get());
        let mut failure = None;
        for (at, master) in masters {
            match master.run(script).await {
                Ok(answer) => {
                    self.preferred_master.set(at);
                    return serde_json::from_str(&answer)
                        .map_err(|source| Error::Response { master: master.name().to_owned(), source });
                }
                Err(error) => {
                    _ = failure.get_or_insert(error.during(Stage::Querying(master.name().to_owned())))
                }
            }
        }
        Err(failure.unwrap_or(Error::NoMaster))
    }

    pub(crate) async fn view(&self) -> Result<View> {
        self.query(&Query::View).await
    }

    /// Repeats a query until nothing is pending, `timeout` has passed, or `check_progress` fails.
    pub(crate) async fn wait(
        &self,
        query: &Query,
        timeout: Duration,
        check_progress: impl AsyncFn(&str) -> Result<()>,
    ) -> Result<()> {
        let started_at = Instant::now();
        loop {
            let missing = match self.query::<Option<String>>(query).await {
                Ok(None) => return Ok(()),
                Ok(Some(missing)) => missing,
                Err(error) => ErrorChain(&error).to_string(),
            };
            check_progress(&missing).await?;
            if started_at.elapsed() > timeout {
                return Err(Error::Timeout { seconds: started_at.elapsed().as_secs(), missing });
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Waits until a started node is ready.
    pub(crate) async fn ready(
        &self,
        machine: &Machine<'_>,
        started: &Started,
        version: Option<Version>,
    ) -> Result<()> {
        let query = Query::Ready { node: machine.name().to_owned(), since: started.since, version };
        self.wait(&query, self.options.timeout, async |_| machine.ensure_runs(started).await).await?;
        machine.ensure_runs(started).await
    }

    /// Waits until the cluster can tolerate stopping one master.
    pub(crate) async fn masters_healthy(&self) -> Result<()> {
        let timeout = self.options.timeout.min(Duration::from_secs(60));
        let masters_healthy = self.wait(&Query::Whole, timeout, async |_| Ok(())).await;
        masters_healthy.map_err(|error| error.during(Stage::WaitingForMasters))
    }

    /// Drains a node, and uncordons it if that fails.
    pub(crate) async fn drain(&self, node: &str, all: bool) -> Result<()> {
        self.report(node, "draining");
        let (query, output) =
            (Query::Drain { node: node.to_owned(), all }, std::cell::RefCell::new(String::new()));
        let report_wait = async |missing: &str| {
            if output.replace(missing.to_owned()) != missing {
                self.report(node, &format!("waiting: {missing}"));
            }
            Ok(())
        };
        let drained = self.wait(&query, self.options.timeout, report_wait).await;
        if drained.is_err() {
            self.query::<()>(&Query::Reopen { node: node.to_owned() }).await?;
        }
        drained.map_err(|error| error.during(Stage::Draining))
    }
}

/// Runs `orlop ARGS` on all machines and returns each one's output, even if it exits with code 1.
pub async fn everywhere(file: &File, options: &Options, args: &str) -> Vec<(String, Result<String>)> {
    let script = format!(
        "[ -x $program ] || fail 'orlop is not installed'\n$program {args} --data-dir \"$data\" || [ $? = 1 ]"
    );
    let fleet = Fleet::new(file, options);
    Fleet::each(options.parallel, &fleet.machines, async |machine| {
        (machine.name().to_owned(), machine.run(&script).await)
    })
    .await
}
