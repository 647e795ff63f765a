//! `orlop upgrade`: a rolling upgrade or rollback of all machines.

use crate::error::{Error, Result, Stage, UpgradeError};
use crate::file::File;
use crate::fleet::{Fleet, Options};
use crate::lock::with_lock;
use crate::machine::{Binary, DataState, Facts, Machine};
use crate::query::{Query, View};
use crate::version::Version;
use orlop_apimachinery::ErrorChain;
use std::path::PathBuf;

/// The version to install.
pub enum Target {
    /// A binary or Debian package. Defaults to the one named in the file, then to the running binary.
    Program(Option<PathBuf>),
    /// The version that each machine ran before.
    Previous,
}

/// The options of an upgrade.
pub struct Upgrade {
    pub target: Target,
    /// Whether to drain each worker first.
    pub drain: bool,
    /// How many workers to upgrade at a time.
    pub width: usize,
    /// The machines to upgrade, or empty for all.
    pub only: Vec<String>,
}

/// A machine on which the new binary is staged.
struct Staged<'a> {
    machine: &'a Machine<'a>,
    from: Version,
    to: Version,
}

/// Upgrades or rolls back the machines.
///
/// # Errors
/// Fails before changing anything if a machine cannot run the new version. Otherwise fails at the first machine that
/// does not come up, after rolling that machine back.
pub async fn upgrade(file: &File, options: &Options, upgrade: &Upgrade) -> Result<()> {
    if let Some(name) =
        upgrade.only.iter().find(|name| file.machines.iter().all(|wanted| wanted.name != **name))
    {
        return Err(UpgradeError::UnknownMachine(name.clone()).into());
    }
    let program = match &upgrade.target {
        Target::Program(path) => Some(Binary::open(path.as_deref().or(file.program.as_deref()))?),
        Target::Previous => None,
    };
    // A dry run takes the lock too, because it stages the binary on the machines.
    with_lock(file, "upgrade", upgrade_locked(file, options, upgrade, program)).await
}

async fn upgrade_locked(
    file: &File,
    options: &Options,
    upgrade: &Upgrade,
    program: Option<Binary>,
) -> Result<()> {
    let fleet = Fleet::new(file, options);
    let mut chosen = Vec::new();
    for (machine, facts) in fleet.machines.iter().zip(fleet.facts().await?) {
        let name = machine.name();
        if upgrade.only.is_empty() || upgrade.only.iter().any(|one| one == name) {
            let facts = facts.and_then(|facts| check(machine, &facts, program.as_ref()).map(|()| facts));
            chosen.push((machine, facts.map_err(|error| error.during(Stage::Checking(name.to_owned())))?));
        }
    }
    let done = execute(&fleet, &chosen, program.as_ref(), upgrade).await;
    Fleet::each(options.parallel, &chosen, async |(machine, _)| machine.run("unstage").await).await;
    done
}

fn check(machine: &Machine<'_>, facts: &Facts, program: Option<&Binary>) -> Result<()> {
    let role = if machine.wanted.is_master { DataState::Master } else { DataState::Worker };
    if facts.holds != role
        || facts.version.is_none()
        || facts.name().is_some_and(|name| name != machine.name())
    {
        return Err(UpgradeError::NotApplied.into());
    }
    if !facts.runs {
        return Err(UpgradeError::NotRunning.into());
    }
    if facts.is_packaged && program.is_some_and(|program| !program.is_package) {
        return Err(UpgradeError::NeedsPackage.into());
    }
    Ok(())
}

/// Returns `None` if the machine already runs that binary.
async fn stage<'a>(
    machine: &'a Machine<'a>,
    facts: &Facts,
    program: Option<&Binary>,
) -> Result<Option<Staged<'a>>> {
    let running = machine.run("running_digest").await?;
    let output = match program {
        Some(program) if program.digest == running => return Ok(None),
        Some(program) => machine.stage(program, "inspect").await?,
        None => machine.run("stage_previous\ninspect").await?,
    };
    let (to, digest) = output.split_once('\n').ok_or(UpgradeError::NotOrlop)?;
    let (from, to) = facts.version.zip(Version::parse(to)).ok_or(UpgradeError::NotOrlop)?;
    Ok((digest != running).then_some(Staged { machine, from, to }))
}

/// Fails if two nodes would be more than one release apart at any time.
fn check_skew(view: &View, moves: &[(&str, Version)]) -> Result<()> {
    let living =
        view.nodes.iter().filter(|node| node.is_ready).filter_map(|node| Some((&*node.name, node.version?)));

    // The only node of a cluster never runs beside its own previous version.
    let is_alone = view.nodes.len() == 1 && moves.len() == 1;
    let all = || living.clone().filter(|_| !is_alone).chain(moves.iter().copied());
    if let (Some((oldest, from)), Some((newest, to))) =
        (all().min_by_key(|(_, v)| *v), all().max_by_key(|(_, v)| *v))
        && !from.goes_with(to)
    {
        return Err(
            UpgradeError::Skew { oldest: oldest.to_owned(), from, newest: newest.to_owned(), to }.into()
        );
    }
    Ok(())
}

async fn execute(
    fleet: &Fleet<'_>,
    chosen: &[(&Machine<'_>, Facts)],
    program: Option<&Binary>,
    upgrade: &Upgrade,
) -> Result<()> {
    fleet.report("all", "copying the binary to the machines and checking it against their data");
    let staged = Fleet::each(fleet.options.parallel, chosen, async |(machine, facts)| {
        stage(machine, facts, program)
            .await
            .map_err(|error| error.during(Stage::Staging(machine.name().to_owned())))
    });
    let staged = staged.await;
    let mut staged = match upgrade.target {
        Target::Program(_) => staged.into_iter().filter_map(Result::transpose).collect::<Result<_>>()?,
        Target::Previous => select_rollbacks(staged)?,
    };
    let view = fleet.view().await.map_err(|error| error.during(Stage::ReadingCluster))?;
    check_skew(&view, &staged.iter().map(|one| (one.machine.name(), one.to)).collect::<Vec<_>>())?;

    // Masters must never be older than workers, so they go first in an upgrade and last in a rollback. The leader is
    // the last master, so leadership moves only once.
    let leads = |name: &str| view.master(name).is_some_and(|master| master.role == "leader");
    staged
        .sort_by_key(|one| (one.machine.wanted.is_master == (one.to < one.from), leads(one.machine.name())));
    for Staged { machine, from, to } in &staged {
        print_line!("{}: {from} -> {to}{}", machine.name(), if from == to { ", another build" } else { "" });
    }
    if matches!(view.masters.len(), 1 | 2) && staged.iter().any(|one| one.machine.wanted.is_master) {
        print_line!(
            "With fewer than three masters, the API is unavailable while one restarts; pods keep running."
        );
    }
    if staged.iter().any(|one| one.to >= one.from) {
        match fleet.warnings().await {
            Ok(warnings) => warnings.iter().for_each(|warning| print_line!("Warning: {warning}")),
            Err(error) => {
                print_line!("Warning: cannot check what the upgrade changes: {}", ErrorChain(&error))
            }
        }
    }
    if fleet.options.dry_run {
        print_line!("Nothing was changed.");
        return Ok(());
    }
    let mut finished = 0;
    for group in staged.chunk_by(|one, next| one.machine.wanted.is_master == next.machine.wanted.is_master) {
        let is_masters = group.iter().any(|one| one.machine.wanted.is_master);
        for batch in group.chunks(if is_masters { 1 } else { upgrade.width.max(1) }) {
            let done = Fleet::each(batch.len(), (finished + 1..).zip(batch), async |(number, one)| {
                let who = format!("{} ({number} of {})", one.machine.name(), staged.len());
                replace(fleet, one, &who, upgrade.drain && !is_masters)
                    .await
                    .map_err(|error| error.during(Stage::Machine(one.machine.name().to_owned())))
            });
            let done = done.await.into_iter().collect::<Result<()>>();
            done.map_err(|error| Error::UpgradeInterrupted {
                error: error.into(),
                done: finished,
                total: staged.len(),
            })?;
            finished += batch.len();
        }
    }
    // Uncordon the nodes that an interrupted run left drained.
    for node in view
        .nodes
        .iter()
        .filter(|node| node.is_drained && chosen.iter().any(|(machine, _)| machine.name() == node.name))
    {
        fleet.query::<()>(&Query::Reopen { node: node.name.clone() }).await?;
    }
    match staged.first() {
        Some(one) => {
            print_line!(
                "Done: {} of {} machines were brought to {}.",
                staged.len(),
                fleet.machines.len(),
                one.to
            )
        }
        None => print_line!("All machines already run this binary."),
    }
    Ok(())
}

/// After an interrupted upgrade, only the machines that it reached are rolled back: those with the newest version.
fn select_rollbacks(staged: Vec<Result<Option<Staged<'_>>>>) -> Result<Vec<Staged<'_>>> {
    let (mut all, mut failures) = (Vec::new(), Vec::new());
    for one in staged {
        match one {
            Ok(one) => all.extend(one),
            Err(error) => failures.push(error),
        }
    }
    if let Some(at) = failures.iter().position(|error| all.is_empty() || !error.is_no_previous_version()) {
        return Err(failures.swap_remove(at));
    }
    let newest = all.iter().map(|one| one.from).max();
    all.retain(|one| Some(one.from) == newest && one.to <= one.from);
    if all.is_empty() {
        return Err(UpgradeError::NoPreviousVersion.into());
    }
    Ok(all)
}

async fn replace(fleet: &Fleet<'_>, staged: &Staged<'_>, who: &str, drain: bool) -> Result<()> {
    let Staged { machine, from, to } = staged;
    if machine.wanted.is_master {
        fleet.masters_healthy().await?;
    } else if drain {
        fleet.drain(machine.name(), false).await?;
    }
    fleet.report(who, &format!("restarting with {to}"));
    let started = machine.restart("swap").await?;
    let mut done = fleet.ready(machine, &started, Some(*to)).await;
    if let Err(error) = done {
        fleet.report(who, &format!("failed: {}", ErrorChain(&error)));
        let back = async {
            machine.run("stage_previous\ninspect").await?;
            // Do not keep the failed version as a rollback target.
            let started = machine.restart("swap\nrm -f $own/previous $own/previous.deb").await?;
            fleet.ready(machine, &started, Some(*from)).await
        };
        done = Err(match back.await {
            Ok(()) => Error::RolledBack { error: error.into(), from: *from },
            Err(again) => {
                return Err(Error::RollbackFailed { error: error.into(), from: *from, again: again.into() });
            }
        });
    }
    if drain {
        fleet.query::<()>(&Query::Reopen { node: machine.name().to_owned() }).await?;
    }
    done.inspect(|()| fleet.report(who, "ready"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::Node;

    #[test]
    fn outdated_node_blocks_the_next_release() {
        let v = |text| Version::parse(text).unwrap();
        let node = |name: &str, version, is_ready| Node {
            name: name.to_owned(),
            version: Some(v(version)),
            is_ready,
            ..Node::default()
        };
        let with = |is_ready| View {
            nodes: vec![node("m", "0.2.0", true), node("w", "0.1.0", is_ready)],
            ..View::default()
        };
        assert!(
            check_skew(&with(true), &[("m", v("0.3.0"))])
                .unwrap_err()
                .to_string()
                .contains("w would run 0.1.0")
        );
        assert!(check_skew(&with(false), &[("m", v("0.3.0"))]).is_ok());
        assert!(check_skew(&with(true), &[("m", v("0.1.0"))]).is_ok());
    }
}
