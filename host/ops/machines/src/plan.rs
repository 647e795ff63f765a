//! What must be done for a cluster to be as its file says. Pure.

use crate::api::View;
use crate::file::Wanted;
use crate::machine::{Facts, Holds};
use anyhow::{Result, bail, ensure};

/// What is done to a machine. The order is that in which it is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Action {
    Prepare,
    Found,
    /// Of a node that is stopped.
    Start,
    /// Of a master that is not in the file, and cannot be reached: it goes before another one comes.
    DropMaster,
    /// Of a machine that is to be a master, and has data that is of no use for that.
    WipeForMaster,
    JoinMaster,
    WipeForWorker,
    JoinWorker,
    RestartMaster,
    RestartWorker,
    Record,
    Remove,
}

impl Action {
    /// Whether several machines can have it at a time.
    pub(crate) const fn is_parallel(self) -> bool {
        matches!(self, Self::Prepare | Self::Start | Self::JoinWorker | Self::RestartWorker)
    }

    pub(crate) const fn deletes(self) -> bool {
        matches!(self, Self::DropMaster | Self::WipeForMaster | Self::WipeForWorker | Self::Remove)
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) action: Action,
    pub(crate) name: String,
    /// For the user.
    pub(crate) words: String,
}

/// Refuses a machine that is something else than the file takes it for.
pub(crate) fn check(wanted: &Wanted, facts: &Facts) -> Result<()> {
    let (name, data) = (&wanted.name, &facts.data);
    ensure!(
        facts.holds != Holds::Foreign,
        "{name}: {data} holds things of somebody else; choose an empty `dataDir`"
    );
    if facts.holds == Holds::Nothing {
        return Ok(());
    }
    if let Some(other) = facts.name().filter(|other| other != name) {
        bail!(
            "{name}: this machine is the node {other}; to rename it, take it out of the file, apply, and put it in again"
        );
    }
    let stays = wanted.data_dir.as_ref().is_none_or(|wanted| wanted == data);
    ensure!(
        stays,
        "{name}: its data is in {data}; to move it, take the machine out of the file, apply, and put it in again"
    );
    Ok(())
}

/// In what its settings differ; values of flags are not shown, since they may be secrets.
fn difference(wanted: &Wanted, facts: &Facts) -> Option<String> {
    let differing = [(&wanted.flags, &facts.flags), (&facts.flags, &wanted.flags)];
    let flags =
        differing.into_iter().flat_map(|(these, those)| these.iter().filter(|flag| !those.contains(flag)));
    let mut names: Vec<&str> =
        flags.filter(|flag| flag.starts_with("--")).filter_map(|flag| flag.split('=').next()).collect();
    names.sort_unstable();
    names.dedup();
    names.extend((wanted.digest() != facts.files).then_some("files"));
    (!names.is_empty()).then(|| names.join(", "))
}

/// `machines` have no facts where they cannot be reached, and are then left as they are. `view` is `None` where no master
/// has a store. `gone` are the machines that `apply` has noted and that are not in the file, and whether they can be reached.
pub(crate) fn plan(
    machines: &[(&Wanted, Option<&Facts>)],
    view: Option<&View>,
    gone: &[(String, bool)],
) -> Result<Vec<Step>> {
    let (mut steps, nothing) = (Vec::new(), View::default());
    let mut add = |action, name: &str, words: &str| {
        steps.push(Step { action, name: name.to_owned(), words: words.to_owned() })
    };
    let (mut is_founded, view) = (view.is_some(), view.unwrap_or(&nothing));
    for (wanted, facts) in machines.iter().filter(|_| !is_founded) {
        let name = &wanted.name;
        ensure!(
            facts.is_some() || !wanted.is_master,
            "no cluster is begun while its master {name} cannot be looked at"
        );
        ensure!(
            facts.is_none_or(|facts| matches!(facts.holds, Holds::Nothing | Holds::Foreign)),
            "{name} is of a cluster, and no master of the file has its store; name a master that has, restore a backup on \
             one, or begin anew after `orlop cluster down`"
        );
    }
    for &(wanted, facts) in machines {
        let (Some(facts), name) = (facts, &*wanted.name) else { continue };
        check(wanted, facts)?;
        let (kind, wipe, join, restart) = match wanted.is_master {
            true => ("master", Action::WipeForMaster, Action::JoinMaster, Action::RestartMaster),
            false => ("worker", Action::WipeForWorker, Action::JoinWorker, Action::RestartWorker),
        };
        let useless = match (facts.holds, wanted.is_master) {
            (Holds::Storeless, _) => Some("its store is gone"),
            (Holds::Master | Holds::Joining, false) => Some("it is a master"),
            (Holds::Worker, true) => Some("it is a worker"),
            (Holds::Master, true) if !view.masters.is_empty() && view.master(name).is_none() => {
                Some("it is no member any more")
            }
            _ => None,
        };
        let is_new = useless.is_some() || matches!(facts.holds, Holds::Nothing | Holds::Joining);
        if facts.version.is_none() {
            add(Action::Prepare, name, "install the program");
        } else if is_new {
            add(Action::Prepare, name, "check the machine");
        }
        if let Some(why) = useless {
            add(
                wipe,
                name,
                &format!(
                    "take it out of the cluster and delete its store and keys, but not its volumes: {why}"
                ),
            );
        }
        if !std::mem::replace(&mut is_founded, true) {
            add(Action::Found, name, "begin a new cluster");
        } else if is_new {
            let is_replaced = facts.holds == Holds::Nothing && view.node(name).is_some();
            ensure!(
                !is_replaced
                    || view.records.contains_key(name)
                    || view.node(name).is_some_and(|node| !node.is_ready),
                "{name}: another machine is a node of this name; choose another name"
            );
            add(
                join,
                name,
                &format!(
                    "join as a {kind}{}",
                    if is_replaced { ", in the place of the node of this name" } else { "" }
                ),
            );
        } else if !facts.runs {
            add(Action::Start, name, "start");
        } else if let Some(difference) = difference(wanted, facts) {
            add(restart, name, &format!("restart with other {difference}"));
        } else if view.node(name).is_none() {
            add(restart, name, "restart: it has no Node");
        }
        let has_labels = |node: &crate::api::Node| {
            wanted.record.labels.iter().all(|(key, value)| node.labels.get(key) == Some(value))
        };
        if is_new
            || view.records.get(name) != Some(&wanted.record)
            || !view.node(name).is_some_and(has_labels)
        {
            add(Action::Record, name, "note its host and labels");
        }
    }
    for (name, is_reached) in gone {
        match (is_reached, view.master(name)) {
            (true, _) => add(Action::Remove, name, "drain it, take it out of the cluster and clean it"),
            (false, Some(_)) => {
                add(Action::DropMaster, name, "take it out of the cluster; the machine is not cleaned")
            }
            (false, None) => {
                add(Action::Remove, name, "take it out of the cluster; the machine is not cleaned")
            }
        }
    }
    steps.sort_by_key(|step| step.action);
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Node;
    use crate::version::Version;
    use orlop_join::master::Master;

    fn wanted(name: &str) -> Wanted {
        Wanted { name: name.to_owned(), is_master: name.starts_with('m'), ..Wanted::default() }
    }

    fn running(name: &str, holds: Holds) -> Facts {
        Facts {
            holds,
            runs: true,
            hostname: name.to_owned(),
            version: Some(Version::own()),
            ..Facts::default()
        }
    }

    fn view(names: &[&str]) -> View {
        let master = |name: &&str| Master {
            id: 1,
            name: (*name).to_owned(),
            address: String::new(),
            role: String::new(),
            lag: None,
        };
        View {
            nodes: names
                .iter()
                .map(|name| Node { name: (*name).to_owned(), is_ready: true, ..Node::default() })
                .collect(),
            masters: names.iter().filter(|name| name.starts_with('m')).map(master).collect(),
            records: names.iter().map(|name| ((*name).to_owned(), Default::default())).collect(),
            servers: Vec::new(),
        }
    }

    fn planned(machines: &[(&str, Option<Facts>)], view: Option<&View>, gone: &[(String, bool)]) -> String {
        let all: Vec<Wanted> = machines.iter().map(|(name, _)| wanted(name)).collect();
        let pairs: Vec<_> =
            all.iter().zip(machines).map(|(wanted, (_, facts))| (wanted, facts.as_ref())).collect();
        let steps = match plan(&pairs, view, gone) {
            Ok(steps) => {
                steps.into_iter().filter(|step| !matches!(step.action, Action::Record | Action::Prepare))
            }
            Err(error) => return error.to_string(),
        };
        steps.map(|step| format!("{:?} {}", step.action, step.name)).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn no_second_cluster_is_begun_where_there_may_be_one() {
        let new = || Some(Facts::default());
        assert_eq!(
            planned(&[("m1", new()), ("m2", new()), ("w", None)], None, &[]),
            "Found m1, JoinMaster m2"
        );
        assert!(planned(&[("m1", new()), ("m2", None)], None, &[]).contains("cannot be looked at"));
        assert!(
            planned(&[("m1", new()), ("w", Some(running("w", Holds::Worker)))], None, &[])
                .contains("restore a backup")
        );
    }

    #[test]
    fn a_dead_master_goes_before_another_comes_and_a_living_one_after() {
        let machines =
            [("m1", Some(running("m1", Holds::Master))), ("m4", Some(running("m4", Holds::Worker)))];
        let gone = [("m2".to_owned(), true), ("m3".to_owned(), false)];
        let steps = planned(&machines, Some(&view(&["m1", "m2", "m3"])), &gone);
        assert_eq!(steps, "DropMaster m3, WipeForMaster m4, JoinMaster m4, Remove m2");
    }

    #[test]
    fn a_machine_that_is_something_else_is_refused() {
        let mut known = view(&["m1", "w"]);
        let with = |facts, known: &View| planned(&[("w", Some(facts))], Some(known), &[]);
        assert_eq!(with(running("w", Holds::Worker), &known), "");
        assert_eq!(with(Facts::default(), &known), "JoinWorker w");
        assert!(with(running("other", Holds::Worker), &known).contains("is the node other"));
        assert!(with(running("w", Holds::Foreign), &known).contains("somebody else"));
        known.records.clear();
        assert!(with(Facts::default(), &known).contains("another machine is a node of this name"));
    }
}
