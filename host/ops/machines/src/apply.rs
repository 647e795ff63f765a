//! `orlop cluster apply` and `orlop cluster down`.

use crate::configuration::Configuration;
use crate::error::{Error, Result, Stage};
use crate::file::File;
use crate::fleet::{Fleet, Options};
use crate::lock::with_lock;
use crate::machine::{Binary, DataState, Facts, Machine};
use crate::plan::{Action, Step, plan};
use crate::query::{Query, View};
use orlop_apimachinery::ErrorChain;
use std::collections::{BTreeMap, BTreeSet};

/// A run of `apply`.
struct Work<'a> {
    fleet: Fleet<'a>,
    facts: Vec<Result<Facts>>,
    /// Machines that were removed from the file and can be cleaned.
    leaving: Vec<Machine<'a>>,
    program: Option<Binary>,
}

/// Makes the cluster match the file.
///
/// # Errors
/// Fails if any machine does not match afterwards. A failed master aborts the run; a failed worker does not block the
/// others.
pub async fn apply(file: &File, options: &Options) -> Result<()> {
    let work = reconcile(file, options);
    if options.dry_run { work.await } else { with_lock(file, "cluster apply", work).await }
}

async fn reconcile(file: &File, options: &Options) -> Result<()> {
    let fleet = Fleet::new(file, options);
    let mut work = Work { facts: fleet.facts().await?, fleet, leaving: Vec::new(), program: None };
    let mut failed = BTreeSet::new();
    for (machine, facts) in work.fleet.machines.iter().zip(&work.facts) {
        if let Err(error) = facts {
            work.fleet.report(machine.name(), &format!("skipped: {}", ErrorChain(error)));
            failed.insert(machine.name().to_owned());
        }
    }
    let stores: Vec<_> = work.reached().filter(|(_, facts)| facts.holds == DataState::Master).collect();
    let view = match stores.iter().any(|(_, facts)| facts.runs) {
        true => Some(work.fleet.view().await),
        false => stores.first().map(|_| Err(Error::NoMasterRunning)),
    };
    let starts_masters = matches!(view, Some(Err(_)));
    let view = match view {
        Some(Err(error)) if stores.iter().all(|(_, facts)| facts.runs) => {
            return Err(error.during(Stage::ReadingCluster));
        }
        Some(Err(_)) if options.dry_run => {
            for (machine, _) in stores.iter().filter(|(_, facts)| !facts.runs) {
                print_line!("{}: start", machine.name());
            }
            print_line!("Further steps can only be planned once the cluster responds.");
            return Ok(());
        }
        Some(Err(_)) => Some(work.start_stopped_masters(file).await?),
        view => view.transpose()?,
    };
    let gone = work.inspect_removed_machines(file, view.as_ref()).await;
    let machines: Vec<_> =
        file.machines.iter().zip(&work.facts).map(|(wanted, facts)| (wanted, facts.as_ref().ok())).collect();
    let steps = plan(&machines, view.as_ref(), &gone)?;
    work.check_configurations(&steps).await?;
    for step in &steps {
        print_line!("{}: {}", step.name, step.description);
    }
    if !options.dry_run {
        let deleted: Vec<&str> =
            steps.iter().filter(|step| step.action.deletes()).map(|step| &*step.name).collect();
        if !deleted.is_empty() {
            (options.confirm)(&deleted.join(", ")).map_err(Error::NotConfirmed)?;
        }
        work.open_binary(file)?;
        work.guard_masters().await?;
        for steps in steps.chunk_by(|one, next| one.action == next.action) {
            work.execute(steps, &mut failed).await?;
        }
    }
    let failed = Vec::from_iter(failed);
    if !failed.is_empty() {
        return Err(Error::NotApplied(failed));
    }
    match (steps.is_empty() && !starts_masters, options.dry_run) {
        (true, _) => print_line!("The cluster matches the file; nothing was changed."),
        (false, true) => print_line!("Nothing was changed."),
        (false, false) => {
            print_line!("The cluster matches the file. Run `orlop cluster kubeconfig` to get a kubeconfig.")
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

    fn open_binary(&mut self, file: &File) -> Result<()> {
        if self.program.is_none() && self.reached().any(|(_, facts)| facts.version.is_none()) {
            self.program = Some(Binary::open(file.program.as_deref())?);
        }
        Ok(())
    }

    async fn prepare(&self, machine: &Machine<'_>, facts: &Facts) -> Result<()> {
        machine.prepare(self.program.as_ref().filter(|_| facts.version.is_none())).await?;
        if !facts.has_systemd {
            self.fleet.report(
                machine.name(),
                "has no systemd: after a reboot, its node only starts with the next `apply`",
            );
        }
        Ok(())
    }

    /// Fails if a machine could not start in its new role, while it still has its keys.
    async fn check_configurations(&self, steps: &[Step]) -> Result<()> {
        for step in
            steps.iter().filter(|step| matches!(step.action, Action::WipeForMaster | Action::WipeForWorker))
        {
            let Some((machine, _)) = self.reached().find(|(machine, _)| machine.name() == step.name) else {
                continue;
            };
            let fetched = Configuration::fetch(machine).await;
            let configuration = fetched.map_err(|error| error.during(Stage::Machine(step.name.clone())))?;

            let role = machine.wanted.role();
            (self.fleet.options.check_configuration)(role, &configuration)
                .map_err(|source| Error::Configuration { name: step.name.clone(), role, source })?;
        }
        Ok(())
    }

    /// Covers the masters that an older release or an interrupted run has set up.
    async fn guard_masters(&self) -> Result<()> {
        for (machine, facts) in self.reached() {
            if facts.holds == DataState::Master && !facts.is_guarded {
                self.fleet.report(machine.name(), "set ORLOP_EXISTING_CLUSTER in its settings");
                machine
                    .run("guard")
                    .await
                    .map_err(|error| error.during(Stage::Machine(machine.name().to_owned())))?;
            }
        }
        Ok(())
    }

    /// Starts all stopped masters at once, because each waits for a quorum.
    async fn start_stopped_masters(&mut self, file: &File) -> Result<View> {
        self.open_binary(file)?;
        let stopped = self.reached().filter(|(machine, facts)| {
            machine.wanted.is_master && facts.holds == DataState::Master && !facts.runs
        });
        let start = async |(machine, facts): (&Machine<'_>, &Facts)| {
            crate::plan::check(&machine.wanted, facts)?;
            self.fleet.report(machine.name(), "start");
            if facts.version.is_none() {
                self.prepare(machine, facts).await?;
            }
            let started = machine.restart(&machine.settings(None)).await?;
            self.fleet
                .ready(machine, &started, None)
                .await
                .map_err(|error| error.during(Stage::Machine(machine.name().to_owned())))
        };
        let started = Fleet::each(usize::MAX, stopped, start).await;
        let view = match self.fleet.view().await {
            Ok(view) => view,
            Err(error) => return Err(started.into_iter().find_map(Result::err).unwrap_or(error)),
        };
        self.facts = self.fleet.facts().await?;
        Ok(view)
    }

    /// A removed machine is cleaned only if it is still the same node of this cluster.
    async fn inspect_removed_machines(&mut self, file: &'a File, view: Option<&View>) -> Vec<(String, bool)> {
        let records = view.into_iter().flat_map(|view| &view.records);
        let gone = records.filter(|(name, _)| file.machines.iter().all(|wanted| wanted.name != **name));
        let look = async |machine: Machine<'a>| {
            let is_ours = machine.facts().await.is_ok_and(|facts| {
                facts.name() == Some(machine.name())
                    && !self.reached().any(|(_, ours)| ours.is_in_other_cluster(&facts))
            });
            (machine, is_ours)
        };
        let gone = gone.map(|(name, record)| Machine::recorded(&file.ssh, name, record));
        let gone = Fleet::each(self.fleet.options.parallel, gone, look).await;
        let names = gone.iter().map(|(machine, is_ours)| (machine.name().to_owned(), *is_ours)).collect();
        self.leaving = gone.into_iter().filter(|(_, is_ours)| *is_ours).map(|(machine, _)| machine).collect();
        names
    }

    /// Executes steps that all have the same action.
    async fn execute(&self, steps: &[Step], failed: &mut BTreeSet<String>) -> Result<()> {
        let steps: Vec<&Step> = steps.iter().filter(|step| !failed.contains(&step.name)).collect();
        let Some(action) = steps.first().map(|step| step.action) else { return Ok(()) };
        let fleet = &self.fleet;
        if action == Action::Record {
            let noted =
                self.reached().filter(|(machine, _)| steps.iter().any(|step| step.name == machine.name()));
            let records =
                noted.map(|(machine, _)| (machine.name().to_owned(), Some(machine.wanted.record.clone())));
            return fleet.query(&Query::Record(records.collect())).await;
        }
        // Masters join one after the other, and a master token expires soon after its first use.
        if action == Action::JoinMaster && steps.len() > 1 {
            for step in steps {
                Box::pin(self.execute(std::slice::from_ref(step), failed)).await?;
            }
            return Ok(());
        }
        let token = match action {
            Action::JoinMaster | Action::JoinWorker => {
                fleet.query(&Query::Token { master: action == Action::JoinMaster }).await?
            }
            _ => String::new(),
        };
        // Try new settings on one worker before the others get them.
        let serial =
            if action.is_parallel() { usize::from(action == Action::RestartWorker) } else { steps.len() };
        let (first, rest) = steps.split_at(serial);
        let mut stopped = None;
        for batch in first.chunks(1).chain([rest]) {
            let done = Fleet::each(fleet.options.parallel, batch, async |step| {
                fleet.report(&step.name, &step.description);
                let done = self.step(step, &token).await;
                fleet.report(
                    &step.name,
                    &done.as_ref().map_or_else(
                        |error| format!("failed: {}", ErrorChain(error)),
                        |()| "done".to_owned(),
                    ),
                );
                done.is_err().then(|| step.name.clone())
            });
            for name in done.await.into_iter().flatten() {
                let is_master =
                    fleet.machines.iter().any(|machine| machine.name() == name && machine.wanted.is_master);
                stopped = stopped.or((is_master || batch.len() == 1 && serial > 0).then(|| name.clone()));
                failed.insert(name);
            }
            if stopped.is_some() {
                break;
            }
        }
        let revoked = match token.split_once('.') {
            Some((id, _)) => fleet.query(&Query::Revoke { id: id.to_owned() }).await,
            None => Ok(()),
        };
        stopped.map_or(revoked, |name| Err(Error::Aborted(name)))
    }

    async fn step(&self, step: &Step, token: &str) -> Result<()> {
        let (fleet, name) = (&self.fleet, &step.name);
        let Some((machine, facts)) = self.reached().find(|(machine, _)| machine.name() == name) else {
            let machine = self.leaving.iter().find(|machine| machine.name() == name);
            self.remove_node(name, machine).await?;
            if let Some(machine) = machine {
                machine.run("clean").await?;
            }
            return fleet.query(&Query::Record(BTreeMap::from([(name.clone(), None)]))).await;
        };
        match step.action {
            Action::Prepare => self.prepare(machine, facts).await,
            Action::Found => {
                let started = machine.restart(&format!("begin_creating\n{}", machine.settings(None))).await?;
                fleet.ready(machine, &started, None).await?;
                machine.run("guard").await.map(drop)
            }
            Action::WipeForMaster | Action::WipeForWorker => {
                self.remove_node(name, Some(machine)).await?;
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
        if facts.holds == DataState::Nothing && (view.node(name).is_some() || view.master(name).is_some()) {
            self.remove_node(name, None).await?;
        }
        // The list may still include a master that has just died, so prefer the leader.
        let leader = view
            .masters
            .iter()
            .find(|master| master.role == "leader")
            .and_then(|master| master.address.rsplit_once(':'));
        let leads =
            |server: &&String| leader.is_some_and(|(ip, _)| server.starts_with(&format!("https://{ip}:")));
        let server = view.servers.iter().find(leads).or(view.servers.first()).ok_or(Error::NoEndpoint)?;
        let started = machine.restart(&format!("guard\n{}", machine.settings(Some((server, token))))).await?;
        let joined = fleet.ready(machine, &started, None).await;
        // Disable a machine that failed to join: without its token, it would create a cluster of its own.
        let (stop, settings) = (if joined.is_ok() { "" } else { "disable" }, machine.settings(None));
        let tidied = machine.run(&format!("{stop}\n{settings}")).await;
        joined.and(tidied.map(drop))
    }

    /// Restarts a node with new settings, and restores the old ones if it does not come up.
    async fn change(&self, machine: &Machine<'_>) -> Result<()> {
        if machine.wanted.is_master {
            self.fleet.masters_healthy().await?;
        }
        let started = machine.restart(&format!("remember\n{}", machine.settings(None))).await?;
        let Err(error) = self.fleet.ready(machine, &started, None).await else {
            return machine.run("forget").await.map(drop);
        };
        match async { self.fleet.ready(machine, &machine.restart("restore").await?, None).await }.await {
            Ok(()) => Err(Error::SettingsRestored(error.into())),
            Err(again) => Err(Error::RestoreFailed { error: error.into(), again: again.into() }),
        }
    }

    /// Removes a node from the cluster. `machine` is set if it is reachable and can be stopped.
    async fn remove_node(&self, name: &str, machine: Option<&Machine<'_>>) -> Result<()> {
        let (fleet, node) = (&self.fleet, name.to_owned());
        let view = fleet.view().await?;
        let is_member = view.master(name).is_some();
        if is_member && view.masters.len() <= 1 {
            return Err(Error::LastMaster);
        }
        if let Some(machine) = machine {
            if view.node(name).is_some_and(|node| node.is_ready) && machine.facts().await?.runs {
                fleet.drain(name, true).await?;
            }
            // Stopping a master first lets it hand over its clients, while removing it ends it abruptly. But stopping
            // is only safe if the others keep a quorum.
            if !is_member
                || view.masters.len() > 2 && fleet.query::<Option<String>>(&Query::Whole).await?.is_none()
            {
                machine.run("stop").await?;
            }
        }
        if is_member {
            let dismiss = Query::Dismiss { node: node.clone() };
            fleet.wait(&dismiss, std::time::Duration::from_secs(10), async |_| Ok(())).await?;
        }
        if let Some(machine) = machine {
            machine.run("disable").await?;
        }
        fleet.wait(&Query::Forget { node }, fleet.options.timeout, async |_| Ok(())).await
    }
}

/// Removes the cluster from all machines in the file.
///
/// # Errors
/// Fails if any machine could not be cleaned.
pub async fn down(file: &File, options: &Options) -> Result<()> {
    let work = remove(file, options);
    if options.dry_run { work.await } else { with_lock(file, "cluster down", work).await }
}

async fn remove(file: &File, options: &Options) -> Result<()> {
    let fleet = Fleet::new(file, options);
    let all: Vec<_> = fleet.machines.iter().zip(fleet.facts().await?).collect();
    for (machine, facts) in &all {
        let name = machine.name();
        match facts {
            Ok(facts) => {
                let Some(loss) = facts.loss() else {
                    print_line!("{name}: has no node; remove what `apply` has left");
                    continue;
                };
                if let Some(other) = facts.name().filter(|other| *other != name) {
                    return Err(Error::WrongNode { name: name.to_owned(), other: other.to_owned() });
                }
                print_line!("{name}: {loss}, and remove what `apply` has installed");
            }
            Err(error) => print_line!("{name}: skipped: {}", ErrorChain(error)),
        }
    }
    if options.dry_run {
        print_line!("Nothing was changed.");
        return Ok(());
    }
    let deleted: Vec<_> = all
        .iter()
        .filter(|(_, facts)| facts.as_ref().is_ok_and(|facts| facts.loss().is_some()))
        .map(|(machine, _)| machine.name())
        .collect();
    if !deleted.is_empty() {
        (options.confirm)(&deleted.join(", ")).map_err(Error::NotConfirmed)?;
    }
    let failed = Fleet::each(options.parallel, all, async |(machine, facts)| {
        let cleaned = match facts {
            Ok(_) => machine.run("clean").await,
            Err(error) => Err(error),
        };
        fleet.report(
            machine.name(),
            &cleaned
                .as_ref()
                .map_or_else(|error| format!("failed: {}", ErrorChain(error)), |_| "clean".to_owned()),
        );
        cleaned.is_err().then(|| machine.name().to_owned())
    });
    let failed: Vec<_> = failed.await.into_iter().flatten().collect();
    if !failed.is_empty() {
        return Err(Error::NotCleaned(failed));
    }
    Ok(())
}

/// Returns the administrator's kubeconfig from the first master that has one.
///
/// # Errors
/// Fails if no master has one.
pub async fn kubeconfig(file: &File, options: &Options) -> Result<String> {
    let mut failure = None;
    for master in Fleet::new(file, options).machines.iter().filter(|machine| machine.wanted.is_master) {
        match master.run("cat \"$data/admin.kubeconfig\"").await {
            Ok(text) => return Ok(text),
            Err(error) => _ = failure.get_or_insert(error.during(Stage::Machine(master.name().to_owned()))),
        }
    }
    Err(failure.unwrap_or(Error::NoMaster))
}
