//! Plans the steps that make a cluster match its file. Pure.

use crate::error::PlanError;
use crate::file::Wanted;
use crate::machine::{DataState, Facts};
use crate::query::View;

/// An action on a machine. Actions are executed in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Action {
    Prepare,
    Found,
    /// Starts a stopped node.
    Start,
    /// Removes an unreachable master that is no longer in the file, before another one is added.
    DropMaster,
    /// Wipes a machine that is to become a master and whose data is unusable for that.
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
    /// Returns whether the action can run on several machines at once.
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
    /// The text shown to the user.
    pub(crate) description: String,
}

/// Rejects a machine that is not what the file describes.
pub(crate) fn check(wanted: &Wanted, facts: &Facts) -> Result<(), PlanError> {
    let (name, data) = (&wanted.name, &facts.data);
    if facts.holds == DataState::Foreign {
        return Err(PlanError::ForeignData { name: name.clone(), data: data.clone() });
    }
    if facts.holds == DataState::Nothing {
        return Ok(());
    }
    if let Some(other) = facts.name().filter(|other| other != name) {
        return Err(PlanError::Renamed { name: name.clone(), other: other.to_owned() });
    }
    let stays = wanted.data_dir.as_ref().is_none_or(|wanted| wanted == data);
    if !stays {
        return Err(PlanError::Moved { name: name.clone(), data: data.clone() });
    }
    Ok(())
}

/// Lists the settings that differ. Flag values are omitted, because they may be secrets.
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

/// Unreachable `machines` have no facts and are skipped. `view` is `None` if no master has a store. `gone` lists the
/// recorded machines that are no longer in the file, and whether each is reachable.
pub(crate) fn plan(
    machines: &[(&Wanted, Option<&Facts>)],
    view: Option<&View>,
    gone: &[(String, bool)],
) -> Result<Vec<Step>, PlanError> {
    let (mut steps, nothing) = (Vec::new(), View::default());
    let mut add = |action, name: &str, description: &str| {
        steps.push(Step { action, name: name.to_owned(), description: description.to_owned() })
    };
    let (mut cluster_exists, view) = (view.is_some(), view.unwrap_or(&nothing));
    for (wanted, facts) in machines.iter().filter(|_| !cluster_exists) {
        let name = &wanted.name;
        if facts.is_none() && wanted.is_master {
            return Err(PlanError::MasterUnreachable(name.clone()));
        }
        if facts.is_some_and(|facts| !matches!(facts.holds, DataState::Nothing | DataState::Foreign)) {
            return Err(PlanError::NoStore(name.clone()));
        }
        if let Some(facts) = facts.filter(|facts| facts.is_configured || facts.has_volumes) {
            return Err(PlanError::DataMissing { name: name.clone(), data: facts.data.clone() });
        }
    }
    for &(wanted, facts) in machines {
        let (Some(facts), name) = (facts, &*wanted.name) else { continue };
        check(wanted, facts)?;
        let (kind, wipe, join, restart) = match wanted.is_master {
            true => ("master", Action::WipeForMaster, Action::JoinMaster, Action::RestartMaster),
            false => ("worker", Action::WipeForWorker, Action::JoinWorker, Action::RestartWorker),
        };
        let wipe_reason = match (facts.holds, wanted.is_master) {
            (DataState::Nothing, _) if facts.is_configured && view.node(name).is_some() => {
                Some("it has settings but no keys; if its data disk is not mounted, mount that instead")
            }
            (DataState::Storeless, _) => Some("its store is gone"),
            (DataState::Master | DataState::Joining, false) => Some("it is a master"),
            (DataState::Worker, true) => Some("it is a worker"),
            (DataState::Master, true) if !view.masters.is_empty() && view.master(name).is_none() => {
                Some("it is no longer a member")
            }
            _ => None,
        };
        let is_new = wipe_reason.is_some() || matches!(facts.holds, DataState::Nothing | DataState::Joining);
        if facts.version.is_none() {
            add(Action::Prepare, name, "install Orlop");
        } else if is_new {
            add(Action::Prepare, name, "check the machine");
        }
        if let Some(why) = wipe_reason {
            add(
                wipe,
                name,
                &format!(
                    "remove it from the cluster and delete its store and keys, but not its volumes: {why}"
                ),
            );
        }
        if !std::mem::replace(&mut cluster_exists, true) {
            add(Action::Found, name, "create a new cluster");
        } else if is_new {
            let is_replaced = facts.holds == DataState::Nothing && view.node(name).is_some();
            if is_replaced
                && !view.records.contains_key(name)
                && view.node(name).is_none_or(|node| node.is_ready)
            {
                return Err(PlanError::NameTaken(name.to_owned()));
            }
            add(
                join,
                name,
                &format!(
                    "join as a {kind}{}",
                    if is_replaced { ", replacing the node of this name" } else { "" }
                ),
            );
        } else if !facts.runs {
            add(Action::Start, name, "start");
        } else if let Some(difference) = difference(wanted, facts) {
            add(restart, name, &format!("restart with changed {difference}"));
        } else if view.node(name).is_none() {
            add(restart, name, "restart: it has no Node");
        }
        let has_labels = |node: &crate::query::Node| {
            wanted.record.labels.iter().all(|(key, value)| node.labels.get(key) == Some(value))
        };
        if is_new
            || view.records.get(name) != Some(&wanted.record)
            || !view.node(name).is_some_and(has_labels)
        {
            add(Action::Record, name, "record its host and labels");
        }
    }
    for (name, is_reached) in gone {
        match (is_reached, view.master(name)) {
            (true, _) => add(Action::Remove, name, "drain it, remove it from the cluster and clean it"),
            (false, Some(_)) => {
                add(Action::DropMaster, name, "remove it from the cluster; the machine is not cleaned")
            }
            (false, None) => {
                add(Action::Remove, name, "remove it from the cluster; the machine is not cleaned")
            }
        }
    }
    steps.sort_by_key(|step| step.action);
    Ok(steps)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::Node;
    use crate::version::Version;
    use orlop_join::master::Master;

    fn wanted(name: &str) -> Wanted {
        Wanted { name: name.to_owned(), is_master: name.starts_with('m'), ..Wanted::default() }
    }

    fn running(name: &str, holds: DataState) -> Facts {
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
    fn no_cluster_is_created_if_one_may_exist() {
        let new = || Some(Facts::default());
        assert_eq!(
            planned(&[("m1", new()), ("m2", new()), ("w", None)], None, &[]),
            "Found m1, JoinMaster m2"
        );
        assert!(planned(&[("m1", new()), ("m2", None)], None, &[]).contains("is unreachable"));
        assert!(
            planned(&[("m1", new()), ("w", Some(running("w", DataState::Worker)))], None, &[])
                .contains("restore a backup")
        );
    }

    #[test]
    fn dead_master_is_removed_before_a_join_and_a_live_one_after() {
        let machines =
            [("m1", Some(running("m1", DataState::Master))), ("m4", Some(running("m4", DataState::Worker)))];
        let gone = [("m2".to_owned(), true), ("m3".to_owned(), false)];
        let steps = planned(&machines, Some(&view(&["m1", "m2", "m3"])), &gone);
        assert_eq!(steps, "DropMaster m3, WipeForMaster m4, JoinMaster m4, Remove m2");
    }

    #[test]
    fn machine_that_differs_from_the_file_is_rejected() {
        let mut known = view(&["m1", "w"]);
        let with = |facts, known: &View| planned(&[("w", Some(facts))], Some(known), &[]);
        assert_eq!(with(running("w", DataState::Worker), &known), "");
        assert_eq!(with(Facts::default(), &known), "JoinWorker w");
        assert!(with(running("other", DataState::Worker), &known).contains("is the node other"));
        assert!(with(running("w", DataState::Foreign), &known).contains("unrelated files"));
        known.records.clear();
        assert!(with(Facts::default(), &known).contains("another machine is a node of this name"));
    }

    #[test]
    fn a_machine_with_settings_or_volumes_is_not_new() {
        let configured = Facts { is_configured: true, ..Facts::default() };
        for facts in [configured.clone(), Facts { has_volumes: true, ..Facts::default() }] {
            assert!(planned(&[("m1", Some(facts))], None, &[]).contains("mount its data disk"));
        }

        // A wipe needs confirmation. A machine whose first join failed has nothing to lose.
        let worker = [("w", Some(configured))];
        assert_eq!(planned(&worker, Some(&view(&["m1", "w"])), &[]), "WipeForWorker w, JoinWorker w");
        assert_eq!(planned(&worker, Some(&view(&["m1"])), &[]), "JoinWorker w");
    }
}
