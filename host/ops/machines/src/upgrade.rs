//! `orlop upgrade`: another version on all machines, while the cluster serves.

use crate::api::{Ask, View};
use crate::file::File;
use crate::fleet::{Fleet, Options};
use crate::lock::alone;
use crate::machine::{Facts, Holds, Machine, Program};
use crate::version::Version;
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::path::PathBuf;

/// What the machines are to run.
pub enum Target {
    /// A program or a Debian package; without one that of the file, else the one that runs.
    Program(Option<PathBuf>),
    /// What they ran before.
    Previous,
}

/// What is upgraded, and how.
pub struct Upgrade {
    pub target: Target,
    /// Whether the pods of a worker go elsewhere first.
    pub drain: bool,
    /// Workers at a time.
    pub width: usize,
    /// Names of machines; empty for all.
    pub only: Vec<String>,
}

/// A machine that has the other program at hand.
struct Staged<'a> {
    machine: &'a Machine<'a>,
    from: Version,
    to: Version,
}

/// Gives the machines another version.
///
/// # Errors
/// Before anything is changed where a machine could not take it; else at the first one that does not come up, which gets its
/// version back.
pub async fn upgrade(file: &File, options: &Options, upgrade: &Upgrade) -> Result<()> {
    if let Some(name) =
        upgrade.only.iter().find(|name| file.machines.iter().all(|wanted| wanted.name != **name))
    {
        bail!("--only: the file has no machine {name}");
    }
    let program = match &upgrade.target {
        Target::Program(path) => Some(Program::open(path.as_deref().or(file.program.as_deref()))?),
        Target::Previous => None,
    };
    // A dry run brings the program to the machines, too.
    alone(file, "upgrade", bring(file, options, upgrade, program)).await
}

async fn bring(file: &File, options: &Options, upgrade: &Upgrade, program: Option<Program>) -> Result<()> {
    let fleet = Fleet::new(file, options);
    let mut chosen = Vec::new();
    for (machine, facts) in fleet.machines.iter().zip(fleet.facts().await?) {
        let name = machine.name();
        if upgrade.only.is_empty() || upgrade.only.iter().any(|one| one == name) {
            let facts = facts.and_then(|facts| check(machine, &facts, program.as_ref()).map(|()| facts));
            chosen.push((
                machine,
                facts.with_context(|| format!("nothing was changed (--only leaves machines out): {name}"))?,
            ));
        }
    }
    let done = carry_out(&fleet, &chosen, program.as_ref(), upgrade).await;
    Fleet::each(options.parallel, &chosen, async |(machine, _)| machine.run("unstage").await).await;
    done
}

fn check(machine: &Machine<'_>, facts: &Facts, program: Option<&Program>) -> Result<()> {
    let role = if machine.wanted.is_master { Holds::Master } else { Holds::Worker };
    ensure!(
        facts.holds == role
            && facts.version.is_some()
            && facts.name().is_none_or(|name| name == machine.name()),
        "it is not the node that the file says; see `orlop cluster apply --dry-run`"
    );
    ensure!(facts.runs, "its node does not run as a service; `orlop cluster apply` starts it");
    ensure!(
        !facts.is_packaged || program.is_none_or(|program| program.is_package),
        "its program belongs to the package manager; name a Debian package by --to"
    );
    Ok(())
}

/// `None` where the machine runs that program already.
async fn stage<'a>(
    machine: &'a Machine<'a>,
    facts: &Facts,
    program: Option<&Program>,
) -> Result<Option<Staged<'a>>> {
    let running = machine.run("running_digest").await?;
    let said = match program {
        Some(program) if program.digest == running => return Ok(None),
        Some(program) => machine.stage(program, "inspect").await,
        None => machine.run("stage_previous\ninspect").await,
    };
    let said = said.map_err(|error| match error.to_string().contains("unrecognized subcommand") {
        true => anyhow!("that program is too old to say whether it can read the data"),
        false => error,
    })?;
    let (to, digest) = said.split_once('\n').context("that program is not Orlop")?;
    let (from, to) = facts.version.zip(Version::parse(to)).context("that program is not Orlop")?;
    ensure!(
        from.goes_with(to),
        "it has version {from}, and {to} is more than one release from it; go one release at a time"
    );
    Ok((digest != running).then_some(Staged { machine, from, to }))
}

/// Fails where two nodes would be more than one release apart at some time.
fn check_skew(view: &View, moves: &[(&str, Version)]) -> Result<()> {
    let living =
        view.nodes.iter().filter(|node| node.is_ready).filter_map(|node| Some((&*node.name, node.version?)));
    let all = || living.clone().chain(moves.iter().copied());
    if let (Some((oldest, from)), Some((newest, to))) =
        (all().min_by_key(|(_, v)| *v), all().max_by_key(|(_, v)| *v))
    {
        ensure!(
            from.goes_with(to),
            "{oldest} would run {from} while {newest} runs {to}; nodes may be one release apart: bring all to one version first"
        );
    }
    Ok(())
}

async fn carry_out(
    fleet: &Fleet<'_>,
    chosen: &[(&Machine<'_>, Facts)],
    program: Option<&Program>,
    upgrade: &Upgrade,
) -> Result<()> {
    fleet.say("all", "bringing the program to the machines, which try it on their data");
    let staged = Fleet::each(fleet.options.parallel, chosen, async |(machine, facts)| {
        stage(machine, facts, program)
            .await
            .with_context(|| format!("nothing was changed: {}", machine.name()))
    });
    let staged = staged.await;
    let mut staged = match upgrade.target {
        Target::Program(_) => staged.into_iter().filter_map(Result::transpose).collect::<Result<_>>()?,
        Target::Previous => going_back(staged)?,
    };
    let view = fleet.view().await.context("the cluster gives no answer; see `orlop doctor`")?;
    check_skew(&view, &staged.iter().map(|one| (one.machine.name(), one.to)).collect::<Vec<_>>())?;
    // Masters are ahead of workers, on the way back too. The leader hands over once.
    let leads = |name: &str| view.master(name).is_some_and(|master| master.role == "leader");
    staged
        .sort_by_key(|one| (one.machine.wanted.is_master == (one.to < one.from), leads(one.machine.name())));
    for Staged { machine, from, to } in &staged {
        tell!("{}: {from} -> {to}{}", machine.name(), if from == to { ", another build" } else { "" });
    }
    if matches!(view.masters.len(), 1 | 2) && staged.iter().any(|one| one.machine.wanted.is_master) {
        tell!("With fewer than three masters the API pauses while one restarts; pods run on.");
    }
    if fleet.options.dry_run {
        tell!("Nothing was changed.");
        return Ok(());
    }
    let mut begun = 0;
    for group in staged.chunk_by(|one, next| one.machine.wanted.is_master == next.machine.wanted.is_master) {
        let is_masters = group.iter().any(|one| one.machine.wanted.is_master);
        for batch in group.chunks(if is_masters { 1 } else { upgrade.width.max(1) }) {
            let done = Fleet::each(batch.len(), (begun + 1..).zip(batch), async |(number, one)| {
                let who = format!("{} ({number} of {})", one.machine.name(), staged.len());
                replace(fleet, one, &who, upgrade.drain && !is_masters)
                    .await
                    .context(one.machine.name().to_owned())
            });
            let done = done.await.into_iter().collect::<Result<()>>();
            let all = staged.len();
            done.map_err(|error| {
                anyhow!("{error:#}\n{begun} of {all} machines are done; the same command goes on from there")
            })?;
            begun += batch.len();
        }
    }
    // Of a run that was broken off.
    for node in view
        .nodes
        .iter()
        .filter(|node| node.is_drained && chosen.iter().any(|(machine, _)| machine.name() == node.name))
    {
        fleet.ask::<()>(&Ask::Reopen { node: node.name.clone() }).await?;
    }
    match staged.first() {
        Some(one) => {
            tell!("Done: {} of {} machines were brought to {}.", staged.len(), fleet.machines.len(), one.to)
        }
        None => tell!("All machines run this program already."),
    }
    Ok(())
}

/// After an upgrade that stopped halfway, only the machines that it has reached go back: those of the newest version.
fn going_back(staged: Vec<Result<Option<Staged<'_>>>>) -> Result<Vec<Staged<'_>>> {
    let (mut all, mut failures) = (Vec::new(), Vec::new());
    for one in staged {
        match one {
            Ok(one) => all.extend(one),
            Err(error) => failures.push(error),
        }
    }
    let is_untouched = |error: &anyhow::Error| format!("{error:#}").contains("no earlier version is kept");
    if let Some(at) = failures.iter().position(|error| all.is_empty() || !is_untouched(error)) {
        return Err(failures.swap_remove(at));
    }
    let newest = all.iter().map(|one| one.from).max();
    all.retain(|one| Some(one.from) == newest && one.to <= one.from);
    ensure!(!all.is_empty(), "no machine keeps an earlier version than it runs; name one by --to");
    Ok(all)
}

async fn replace(fleet: &Fleet<'_>, staged: &Staged<'_>, who: &str, drain: bool) -> Result<()> {
    let Staged { machine, from, to } = staged;
    if machine.wanted.is_master {
        fleet.whole().await?;
    } else if drain {
        fleet.drain(machine.name(), false).await?;
    }
    fleet.say(who, &format!("restarting with {to}"));
    let started = machine.restart("swap").await?;
    let mut done = fleet.ready(machine, &started, Some(*to)).await;
    if let Err(error) = &done {
        fleet.say(who, &format!("failed: {error:#}"));
        let back = async {
            machine.run("stage_previous\ninspect").await?;
            // What has failed is nothing to go back to.
            let started = machine.restart("swap\nrm -f $own/previous $own/previous.deb").await?;
            fleet.ready(machine, &started, Some(*from)).await
        };
        done = Err(match back.await {
            Ok(()) => anyhow!("{error:#}; it runs {from} again"),
            Err(again) => return Err(anyhow!("{error:#}; and it cannot go back to {from}: {again:#}")),
        });
    }
    if drain {
        fleet.ask::<()>(&Ask::Reopen { node: machine.name().to_owned() }).await?;
    }
    done.inspect(|()| fleet.say(who, "ready"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Node;

    #[test]
    fn a_node_that_stays_behind_holds_up_the_next_release() {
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
