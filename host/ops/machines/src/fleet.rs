//! The machines of a file together, and their cluster.

use crate::api::{Ask, View};
use crate::file::File;
use crate::machine::{Facts, Holds, Machine, Started};
use crate::ssh::quote;
use crate::version::Version;
use anyhow::{Context, Result, anyhow, bail};
use futures::StreamExt;
use serde::de::DeserializeOwned;
use std::cell::Cell;
use std::time::{Duration, Instant};
use tokio::sync::Semaphore;

/// Questions at a time: sshd turns away who comes with more than ten.
const QUESTIONS: usize = 6;
const PAUSE: Duration = Duration::from_millis(500);

/// How a command goes about its work.
pub struct Options {
    /// Machines that are worked on at a time.
    pub parallel: usize,
    /// How long a machine may take to come up, or to be drained.
    pub timeout: Duration,
    /// Whether to say what would be done, and do nothing.
    pub dry_run: bool,
    /// Is told whose data would be deleted, and fails unless the user agrees.
    pub confirm: fn(&str) -> Result<()>,
}

pub(crate) struct Fleet<'a> {
    pub(crate) machines: Vec<Machine<'a>>,
    pub(crate) options: &'a Options,
    begun: Instant,
    /// The machine that answered last.
    asked: Cell<usize>,
    /// Machines that are no masters in the file, and still have a store.
    former_masters: std::cell::RefCell<Vec<usize>>,
    questions: Semaphore,
}

impl<'a> Fleet<'a> {
    pub(crate) fn new(file: &'a File, options: &'a Options) -> Self {
        let machines =
            file.machines.iter().map(|wanted| Machine { ssh: &file.ssh, wanted: wanted.clone() }).collect();
        let (asked, former_masters, questions) =
            (Cell::new(0), Default::default(), Semaphore::new(QUESTIONS));
        Self { machines, options, begun: Instant::now(), asked, former_masters, questions }
    }

    /// Shows progress.
    pub(crate) fn say(&self, who: &str, what: &str) {
        tell!("{:>6.1}s  {who}: {what}", self.begun.elapsed().as_secs_f32());
    }

    /// Does `work` for each, `width` at a time; the results are in their order.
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

    /// What each machine is like. Fails where they are of several clusters.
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
            && let Some((_, _, other)) = known().find(|(_, facts, _)| facts.is_stranger_to(first))
        {
            bail!(
                "{} and {} belong to different clusters; nothing was changed",
                machine.name(),
                other.name()
            );
        }
        let stores = || known().filter(|(_, facts, _)| facts.holds == Holds::Master);
        self.asked.set(stores().find(|(_, facts, _)| facts.runs).map_or(0, |(at, ..)| at));
        self.former_masters
            .replace(stores().filter(|(.., machine)| !machine.wanted.is_master).map(|(at, ..)| at).collect());
        Ok(all)
    }

    /// Asks the API, on whichever master answers.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, ask: &Ask) -> Result<T> {
        let _turn = self.questions.acquire().await?;
        let script = format!(
            "printf %s {} | newest cluster ask --data-dir \"$data\"",
            quote(&serde_json::to_string(ask)?)
        );
        let is_master = |(at, machine): &(usize, &Machine)| {
            machine.wanted.is_master || self.former_masters.borrow().contains(at)
        };
        let mut masters: Vec<_> = self.machines.iter().enumerate().filter(is_master).collect();
        masters.sort_by_key(|(at, _)| *at != self.asked.get());
        let mut failure = None;
        for (at, master) in masters {
            match master.run(&script).await {
                Ok(answer) => {
                    self.asked.set(at);
                    return serde_json::from_str(&answer)
                        .with_context(|| format!("the answer of {} cannot be read", master.name()));
                }
                Err(error) if error.to_string().contains("unrecognized subcommand") => {
                    failure.get_or_insert(anyhow!(
                        "the program on {} is too old for this; run `orlop upgrade` first",
                        master.name()
                    ));
                }
                Err(error) => _ = failure.get_or_insert(error.context(format!("asking {}", master.name()))),
            }
        }
        Err(failure.unwrap_or_else(|| anyhow!("there is no master")))
    }

    pub(crate) async fn view(&self) -> Result<View> {
        self.ask(&Ask::View).await
    }

    /// Asks until nothing is missing, for `patience` at most, and as long as `goes_on` does not fail.
    pub(crate) async fn wait(
        &self,
        ask: &Ask,
        patience: Duration,
        goes_on: impl AsyncFn(&str) -> Result<()>,
    ) -> Result<()> {
        let begun = Instant::now();
        loop {
            let missing = match self.ask::<Option<String>>(ask).await {
                Ok(None) => return Ok(()),
                Ok(Some(missing)) => missing,
                Err(error) => format!("{error:#}"),
            };
            goes_on(&missing).await?;
            if begun.elapsed() > patience {
                bail!("after {} s {missing}", begun.elapsed().as_secs());
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits until a node that was started does its part.
    pub(crate) async fn ready(
        &self,
        machine: &Machine<'_>,
        started: &Started,
        version: Option<Version>,
    ) -> Result<()> {
        let ask = Ask::Ready { node: machine.name().to_owned(), since: started.since, version };
        self.wait(&ask, self.options.timeout, async |_| machine.ensure_runs(started).await).await?;
        machine.ensure_runs(started).await
    }

    /// Waits until one master can be done without.
    pub(crate) async fn whole(&self) -> Result<()> {
        let patience = self.options.timeout.min(Duration::from_secs(60));
        let whole = self.wait(&Ask::Whole, patience, async |_| Ok(())).await;
        whole.context("no master is stopped while another one is missing; see `orlop doctor`")
    }

    /// Moves the pods off a node, and opens it again where they do not go.
    pub(crate) async fn drain(&self, node: &str, all: bool) -> Result<()> {
        self.say(node, "draining");
        let (ask, said) = (Ask::Drain { node: node.to_owned(), all }, std::cell::RefCell::new(String::new()));
        let tell = async |missing: &str| {
            if said.replace(missing.to_owned()) != missing {
                self.say(node, &format!("waiting: {missing}"));
            }
            Ok(())
        };
        let drained = self.wait(&ask, self.options.timeout, tell).await;
        if drained.is_err() {
            self.ask::<()>(&Ask::Reopen { node: node.to_owned() }).await?;
        }
        drained.context("it is not drained")
    }
}

/// Runs `orlop ARGS` on all machines; what each one printed, whatever its status.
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
