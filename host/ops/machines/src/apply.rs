//! `orlop cluster apply` and `orlop cluster down`.

use crate::api::{Ask, View};
use crate::file::File;
use crate::fleet::{Fleet, Options};
use crate::lock::alone;
use crate::machine::{Facts, Holds, Machine, Program};
use crate::plan::{Action, Step, plan};
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::collections::{BTreeMap, BTreeSet};

/// A run of `apply`.
struct Work<'a> {
    fleet: Fleet<'a>,
    facts: Vec<Result<Facts>>,
    /// Machines that are to go, and can be cleaned.
    leaving: Vec<Machine<'a>>,
    program: Option<Program>,
}

/// Makes the cluster as the file says.
///
/// # Errors
/// Where a machine is not as it should be afterwards. A master that fails ends the work; a worker does not hold up others.
pub async fn apply(file: &File, options: &Options) -> Result<()> {
    let work = bring_about(file, options);
    if options.dry_run { work.await } else { alone(file, "cluster apply", work).await }
}

async fn bring_about(file: &File, options: &Options) -> Result<()> {
    let fleet = Fleet::new(file, options);
    let mut work = Work { facts: fleet.facts().await?, fleet, leaving: Vec::new(), program: None };
    let mut failed = BTreeSet::new();
    for (machine, facts) in work.fleet.machines.iter().zip(&work.facts) {
        if let Err(error) = facts {
            work.fleet.say(machine.name(), &format!("left as it is: {error:#}"));
            failed.insert(machine.name().to_owned());
        }
    }
    let stores: Vec<_> = work.reached().filter(|(_, facts)| facts.holds == Holds::Master).collect();
    let view = match stores.iter().any(|(_, facts)| facts.runs) {
        true => Some(work.fleet.view().await),
        false => stores.first().map(|_| Err(anyhow!("no master runs"))),
    };
    let view = match view {
        Some(Err(error)) if stores.iter().all(|(_, facts)| facts.runs) => {
            return Err(error.context("the cluster gives no answer; see `orlop doctor`"));
        }
        Some(Err(_)) if options.dry_run => {
            for (machine, _) in stores.iter().filter(|(_, facts)| !facts.runs) {
                tell!("{}: start", machine.name());
            }
            tell!("What else is to be done shows when the cluster answers.");
            return Ok(());
        }
        Some(Err(_)) => Some(work.wake(file).await?),
        view => view.transpose()?,
    };
    let gone = work.look_at_those_that_go(file, view.as_ref()).await;
    let machines: Vec<_> =
        file.machines.iter().zip(&work.facts).map(|(wanted, facts)| (wanted, facts.as_ref().ok())).collect();
    let steps = plan(&machines, view.as_ref(), &gone)?;
    for step in &steps {
        tell!("{}: {}", step.name, step.words);
    }
    if !options.dry_run {
        let deleted: Vec<&str> =
            steps.iter().filter(|step| step.action.deletes()).map(|step| &*step.name).collect();
        if !deleted.is_empty() {
            (options.confirm)(&deleted.join(", "))?;
        }
        work.open_program(file)?;
        for steps in steps.chunk_by(|one, next| one.action == next.action) {
            work.carry_out(steps, &mut failed).await?;
        }
    }
    let failed = Vec::from_iter(failed).join(", ");
    ensure!(failed.is_empty(), "not as the file says: {failed}; mend that, and apply again");
    match (steps.is_empty(), options.dry_run) {
        (true, _) => tell!("The cluster is as the file says; nothing was changed."),
        (false, true) => tell!("Nothing was changed."),
        (false, false) => {
            tell!("The cluster is as the file says. `orlop cluster kubeconfig` prints the way in.")
        }
    }
    Ok(())
}

impl<'a> Work<'a> {
    fn reached(&self) -> impl Iterator<Item = (&Machine<'a>, &Facts)> {
        self.fleet
            .machines
            .iter()
            .zip(&self.facts)
            .filter_map(|(machine, facts)| Some((machine, facts.as_ref().ok()?)))
    }

    fn open_program(&mut self, file: &File) -> Result<()> {
        if self.program.is_none() && self.reached().any(|(_, facts)| facts.version.is_none()) {
            self.program = Some(Program::open(file.program.as_deref())?);
        }
        Ok(())
    }

    async fn prepare(&self, machine: &Machine<'_>, facts: &Facts) -> Result<()> {
        machine.prepare(self.program.as_ref().filter(|_| facts.version.is_none())).await?;
        if !facts.has_systemd {
            self.fleet
                .say(machine.name(), "has no systemd: after a boot, its node starts with the next `apply`");
        }
        Ok(())
    }

    /// Starts the masters that are stopped, all at once, since each waits for a majority.
    async fn wake(&mut self, file: &File) -> Result<View> {
        self.open_program(file)?;
        let stopped = self.reached().filter(|(machine, facts)| {
            machine.wanted.is_master && facts.holds == Holds::Master && !facts.runs
        });
        let start = async |(machine, facts): (&Machine<'_>, &Facts)| {
            crate::plan::check(&machine.wanted, facts)?;
            self.fleet.say(machine.name(), "start");
            if facts.version.is_none() {
                self.prepare(machine, facts).await?;
            }
            let started = machine.restart(&machine.settings(None)).await?;
            self.fleet.ready(machine, &started, None).await.context(machine.name().to_owned())
        };
        let started = Fleet::each(usize::MAX, stopped, start).await;
        let view = match self.fleet.view().await {
            Ok(view) => view,
            Err(error) => return Err(started.into_iter().find_map(Result::err).unwrap_or(error)),
        };
        self.facts = self.fleet.facts().await?;
        Ok(view)
    }

    /// A machine is cleaned only while it is the node that it was, in this cluster.
    async fn look_at_those_that_go(&mut self, file: &'a File, view: Option<&View>) -> Vec<(String, bool)> {
        let records = view.into_iter().flat_map(|view| &view.records);
        let gone = records.filter(|(name, _)| file.machines.iter().all(|wanted| wanted.name != **name));
        let look = async |machine: Machine<'a>| {
            let is_ours = machine.facts().await.is_ok_and(|facts| {
                facts.name() == Some(machine.name())
                    && !self.reached().any(|(_, ours)| ours.is_stranger_to(&facts))
            });
            (machine, is_ours)
        };
        let gone = gone.map(|(name, record)| Machine::recorded(&file.ssh, name, record));
        let gone = Fleet::each(self.fleet.options.parallel, gone, look).await;
        let names = gone.iter().map(|(machine, is_ours)| (machine.name().to_owned(), *is_ours)).collect();
        self.leaving = gone.into_iter().filter(|(_, is_ours)| *is_ours).map(|(machine, _)| machine).collect();
        names
    }

    /// Does steps of one action.
    async fn carry_out(&self, steps: &[Step], failed: &mut BTreeSet<String>) -> Result<()> {
        let steps: Vec<&Step> = steps.iter().filter(|step| !failed.contains(&step.name)).collect();
        let Some(action) = steps.first().map(|step| step.action) else { return Ok(()) };
        let fleet = &self.fleet;
        if action == Action::Record {
            let noted =
                self.reached().filter(|(machine, _)| steps.iter().any(|step| step.name == machine.name()));
            let records =
                noted.map(|(machine, _)| (machine.name().to_owned(), Some(machine.wanted.record.clone())));
            return fleet.ask(&Ask::Record(records.collect())).await;
        }
        let token = match action {
            Action::JoinMaster | Action::JoinWorker => {
                fleet.ask(&Ask::Token { master: action == Action::JoinMaster }).await?
            }
            _ => String::new(),
        };
        // New settings are tried on one worker before all get them.
        let alone =
            if action.is_parallel() { usize::from(action == Action::RestartWorker) } else { steps.len() };
        let (first, rest) = steps.split_at(alone);
        let mut stopped = None;
        for batch in first.chunks(1).chain([rest]) {
            let done = Fleet::each(fleet.options.parallel, batch, async |step| {
                fleet.say(&step.name, &step.words);
                let done = self.step(step, &token).await;
                fleet.say(
                    &step.name,
                    &done.as_ref().map_or_else(|error| format!("failed: {error:#}"), |()| "done".to_owned()),
                );
                done.is_err().then(|| step.name.clone())
            });
            for name in done.await.into_iter().flatten() {
                let is_master =
                    fleet.machines.iter().any(|machine| machine.name() == name && machine.wanted.is_master);
                stopped = stopped.or((is_master || batch.len() == 1 && alone > 0).then(|| name.clone()));
                failed.insert(name);
            }
            if stopped.is_some() {
                break;
            }
        }
        let revoked = match token.split_once('.') {
            Some((id, _)) => fleet.ask(&Ask::Revoke { id: id.to_owned() }).await,
            None => Ok(()),
        };
        stopped.map_or(revoked, |name| {
            bail!("{name} has failed, and the rest was not begun; mend that, and apply again")
        })
    }

    async fn step(&self, step: &Step, token: &str) -> Result<()> {
        let (fleet, name) = (&self.fleet, &step.name);
        let Some((machine, facts)) = self.reached().find(|(machine, _)| machine.name() == name) else {
            let machine = self.leaving.iter().find(|machine| machine.name() == name);
            self.take_out(name, machine).await?;
            if let Some(machine) = machine {
                machine.run("clean").await?;
            }
            return fleet.ask(&Ask::Record(BTreeMap::from([(name.clone(), None)]))).await;
        };
        match step.action {
            Action::Prepare => self.prepare(machine, facts).await,
            Action::WipeForMaster | Action::WipeForWorker => {
                self.take_out(name, Some(machine)).await?;
                machine.run("vacate").await.map(drop)
            }
            Action::JoinMaster | Action::JoinWorker => self.join(machine, facts, token).await,
            Action::RestartMaster | Action::RestartWorker => self.change(machine).await,
            _ => fleet.ready(machine, &machine.restart(&machine.settings(None)).await?, None).await,
        }
    }

    async fn join(&self, machine: &Machine<'_>, facts: &Facts, token: &str) -> Result<()> {
        let (fleet, name) = (&self.fleet, machine.name());
        let view = fleet.view().await?;
        if facts.holds == Holds::Nothing && (view.node(name).is_some() || view.master(name).is_some()) {
            self.take_out(name, None).await?;
        }
        // The list may still have a master that has just died; the leader lives.
        let leader = view
            .masters
            .iter()
            .find(|master| master.role == "leader")
            .and_then(|master| master.address.rsplit_once(':'));
        let leads =
            |server: &&String| leader.is_some_and(|(ip, _)| server.starts_with(&format!("https://{ip}:")));
        let server = view
            .servers
            .iter()
            .find(leads)
            .or(view.servers.first())
            .context("the cluster names no master")?;
        let started = machine.restart(&machine.settings(Some((server, token)))).await?;
        let joined = fleet.ready(machine, &started, None).await;
        // Without its token a machine that has not joined would begin a cluster of its own.
        let (stop, settings) = (if joined.is_ok() { "" } else { "disable" }, machine.settings(None));
        let tidied = machine.run(&format!("{stop}\n{settings}")).await;
        joined.and(tidied.map(drop))
    }

    /// Restarts a node with new settings, and with the old ones where it does not come up.
    async fn change(&self, machine: &Machine<'_>) -> Result<()> {
        if machine.wanted.is_master {
            self.fleet.whole().await?;
        }
        let started = machine.restart(&format!("remember\n{}", machine.settings(None))).await?;
        let Err(error) = self.fleet.ready(machine, &started, None).await else {
            return machine.run("forget").await.map(drop);
        };
        match async { self.fleet.ready(machine, &machine.restart("restore").await?, None).await }.await {
            Ok(()) => bail!("{error:#}; it runs with its old settings again"),
            Err(again) => bail!("{error:#}; with its old settings: {again:#}"),
        }
    }

    /// Takes a node out of the cluster; `machine` where it can be stopped.
    async fn take_out(&self, name: &str, machine: Option<&Machine<'_>>) -> Result<()> {
        let (fleet, node) = (&self.fleet, name.to_owned());
        let view = fleet.view().await?;
        let is_member = view.master(name).is_some();
        ensure!(!is_member || view.masters.len() > 1, "it is the last master");
        if let Some(machine) = machine {
            if view.node(name).is_some_and(|node| node.is_ready) && machine.facts().await?.runs {
                fleet.drain(name, true).await?;
            }
            // One that is stopped hands over its clients, and one that is dismissed just ends: but the others need a majority.
            if !is_member
                || view.masters.len() > 2 && fleet.ask::<Option<String>>(&Ask::Whole).await?.is_none()
            {
                machine.run("stop").await?;
            }
        }
        if is_member {
            let dismiss = Ask::Dismiss { node: node.clone() };
            fleet.wait(&dismiss, std::time::Duration::from_secs(10), async |_| Ok(())).await?;
        }
        if let Some(machine) = machine {
            machine.run("disable").await?;
        }
        fleet.wait(&Ask::Forget { node }, fleet.options.timeout, async |_| Ok(())).await
    }
}

/// Removes the cluster from all machines of the file.
///
/// # Errors
/// Where one is not clean afterwards.
pub async fn down(file: &File, options: &Options) -> Result<()> {
    let work = remove(file, options);
    if options.dry_run { work.await } else { alone(file, "cluster down", work).await }
}

async fn remove(file: &File, options: &Options) -> Result<()> {
    let fleet = Fleet::new(file, options);
    let all: Vec<_> = fleet.machines.iter().zip(fleet.facts().await?).collect();
    for (machine, facts) in &all {
        let name = machine.name();
        match facts {
            Ok(facts) if matches!(facts.holds, Holds::Nothing | Holds::Foreign) => {
                tell!("{name}: has no node; remove what `apply` has left")
            }
            Ok(facts) => {
                if let Some(other) = facts.name().filter(|other| *other != name) {
                    bail!("{name}: this machine is the node {other}; nothing was changed");
                }
                tell!("{name}: end its pods, delete {}, and remove what `apply` has brought", facts.data);
            }
            Err(error) => tell!("{name}: left as it is: {error:#}"),
        }
    }
    if options.dry_run {
        tell!("Nothing was changed.");
        return Ok(());
    }
    let has_data = |facts: &Facts| !matches!(facts.holds, Holds::Nothing | Holds::Foreign);
    let deleted: Vec<_> = all
        .iter()
        .filter(|(_, facts)| facts.as_ref().is_ok_and(has_data))
        .map(|(machine, _)| machine.name())
        .collect();
    if !deleted.is_empty() {
        (options.confirm)(&deleted.join(", "))?;
    }
    let failed = Fleet::each(options.parallel, all, async |(machine, facts)| {
        let cleaned = match facts {
            Ok(_) => machine.run("clean").await,
            Err(error) => Err(error),
        };
        fleet.say(
            machine.name(),
            &cleaned.as_ref().map_or_else(|error| format!("failed: {error:#}"), |_| "clean".to_owned()),
        );
        cleaned.is_err().then(|| machine.name())
    });
    let failed: Vec<_> = failed.await.into_iter().flatten().collect();
    ensure!(failed.is_empty(), "not clean: {}; mend that, and run it again", failed.join(", "));
    Ok(())
}

/// The administrator's kubeconfig, from the first master that has one.
///
/// # Errors
/// Where none has.
pub async fn kubeconfig(file: &File, options: &Options) -> Result<String> {
    let mut failure = None;
    for master in Fleet::new(file, options).machines.iter().filter(|machine| machine.wanted.is_master) {
        match master.run("cat \"$data/admin.kubeconfig\"").await {
            Ok(text) => return Ok(text),
            Err(error) => _ = failure.get_or_insert(error.context(master.name().to_owned())),
        }
    }
    Err(failure.unwrap_or_else(|| anyhow!("there is no master")))
}
