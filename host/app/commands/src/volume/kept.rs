//! `orlop volume undelete` and `orlop volume discard`: the directories that nodes keep without a PersistentVolume.

use super::{Outcomes, print_placed};
use crate::{ApiAccess, Effect, Output, terminal};
use anyhow::{Result, bail, ensure};
use orlop_apimachinery::ErrorChain;
use orlop_apimachinery::local_path::PersistentVolume;
use orlop_backup::{Destination, Placer};
use orlop_client::transfer::{KeptState, KeptVolume};
use orlop_machines::print_line;
use serde_json::{Value, json};
use std::collections::BTreeMap;

#[derive(clap::Args, Debug)]
pub(crate) struct UndeleteArgs {
    /// PVCs as NAMESPACE/NAME, whole namespaces, or copies from the column COPY [default: only list them]
    #[arg(value_name = "VOLUME")]
    volumes: Vec<String>,
    /// Also do it for a PVC that has files again. The node keeps those files in a directory beside the volume's
    #[arg(long, requires = "volumes")]
    replace: bool,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    api: ApiAccess,
}

#[derive(clap::Args, Debug)]
pub(crate) struct DiscardArgs {
    /// PVCs as NAMESPACE/NAME, or copies from the column COPY of `orlop volume undelete`
    #[arg(value_name = "VOLUME", required = true)]
    volumes: Vec<String>,
    #[command(flatten)]
    api: ApiAccess,
}

/// Data of a PVC that is not bound to it.
struct KeptCopy {
    /// `NAMESPACE/NAME`
    claim: String,
    source: Source,
}

enum Source {
    /// A directory without a PersistentVolume.
    Directory { node: String, kept: KeptVolume },
    /// A PersistentVolume of any kind that its reclaim policy has kept.
    Released(Box<PersistentVolume>),
}

impl KeptCopy {
    /// Identifies it among the copies of one PVC.
    fn id(&self) -> String {
        match &self.source {
            Source::Directory { node, kept } => {
                format!("{node}:{}", kept.path.rsplit('/').next().unwrap_or_default())
            }
            Source::Released(volume) => format!("pv:{}", volume.name()),
        }
    }

    fn directory(&self) -> Option<(&str, &KeptVolume)> {
        match &self.source {
            Source::Directory { node, kept } => Some((node, kept)),
            Source::Released(_) => None,
        }
    }

    fn state(&self) -> KeptState {
        self.directory().map_or(KeptState::Retained, |(_, kept)| kept.state)
    }

    fn deleted(&self) -> Option<&str> {
        self.directory()?.1.deleted.as_deref()
    }

    fn expires(&self) -> Option<&str> {
        self.directory()?.1.expires.as_deref()
    }

    fn is_orphan(&self) -> bool {
        self.directory().is_some() && matches!(self.state(), KeptState::Orphaned | KeptState::Retained)
    }

    fn to_json(&self) -> Value {
        json!({
            "claim": self.claim, "state": self.state(), "deleted": self.deleted(), "expires": self.expires(),
            "copy": self.id(), "node": self.directory().map(|(node, _)| node),
            "path": self.directory().map(|(_, kept)| &kept.path),
        })
    }

    fn to_row(&self) -> Vec<String> {
        let time = |time: Option<&str>| match time.and_then(|it| it.parse::<jiff::Timestamp>().ok()) {
            Some(time) => format!("{time:.0}"),
            None => "-".to_owned(),
        };
        vec![
            self.claim.clone(),
            format!("{:?}", self.state()),
            time(self.deleted()),
            time(self.expires()),
            self.id(),
        ]
    }
}

/// Asks all nodes. One that does not answer is reported, and does not hide the others.
async fn list(placer: &Placer<'_>) -> Result<Vec<KeptCopy>> {
    let claim_of = |volume: &PersistentVolume| volume.claim().map(ToString::to_string);

    let mut copies = Vec::new();
    for volume in placer.retained_volumes().await? {
        copies.extend(
            claim_of(&volume).map(|claim| KeptCopy { claim, source: Source::Released(Box::new(volume)) }),
        );
    }

    for (node, answer) in placer.kept_volumes().await {
        let all = answer.unwrap_or_else(|error| {
            eprintln!(
                "warning: the list lacks a node: {}",
                terminal::printable(&ErrorChain(&error).to_string())
            );
            Vec::new()
        });

        for kept in all {
            let claim = PersistentVolume::from_value(&kept.manifest).ok().as_ref().and_then(claim_of);
            copies.extend(
                claim.map(|claim| KeptCopy { claim, source: Source::Directory { node: node.clone(), kept } }),
            );
        }
    }

    copies.sort_by(|one, other| (&one.claim, one.deleted()).cmp(&(&other.claim, other.deleted())));
    Ok(copies)
}

fn table(copies: &[&KeptCopy]) -> String {
    let rows = copies.iter().map(|copy| copy.to_row()).collect();
    terminal::join(&[terminal::table(&["PVC", "STATE", "DELETED", "EXPIRES", "COPY"], rows)])
}

/// Returns the one copy of each PVC that the user has named. Fails instead of choosing between several.
fn select<'a>(copies: &'a [KeptCopy], names: &[String]) -> Result<Vec<&'a KeptCopy>> {
    let mut by_claim: BTreeMap<&str, Vec<&KeptCopy>> = BTreeMap::new();
    for name in names {
        // A copy that a move has left is older than the volume, so it must be named itself.
        let is_named = |copy: &&KeptCopy| {
            let is_of_claim = copy.claim == *name || copy.claim.split('/').next() == Some(name);
            copy.id() == *name || is_of_claim && copy.state() != KeptState::Discarded
        };

        let found: Vec<&KeptCopy> = copies.iter().filter(is_named).collect();
        ensure!(
            !found.is_empty(),
            "no node keeps a deleted volume for {name:?}; `orlop volume undelete` lists those that can be brought back, \
             and `orlop backup restore-volumes` restores the others"
        );
        for copy in found {
            let of_claim = by_claim.entry(&copy.claim).or_default();
            if of_claim.iter().all(|known| known.id() != copy.id()) {
                of_claim.push(copy);
            }
        }
    }

    let ambiguous: Vec<&KeptCopy> =
        by_claim.values().filter(|all| all.len() > 1).flatten().copied().collect();
    if !ambiguous.is_empty() {
        bail!("a PVC has several copies; name one from the column COPY\n{}", table(&ambiguous).trim_end());
    }
    Ok(by_claim.into_values().flatten().collect())
}

pub(super) fn undelete(args: &UndeleteArgs) -> Result<()> {
    let effect = if args.volumes.is_empty() { Effect::Read } else { Effect::Change };
    ensure!(
        args.volumes.is_empty() || args.output.is_text(),
        "--output is only for the list, without a volume"
    );

    args.api.run(effect, async |client| {
        let mut placer = super::placer(&client).await?;
        let copies = list(&placer).await?;

        if args.volumes.is_empty() {
            let items: Vec<Value> = copies.iter().map(KeptCopy::to_json).collect();
            return args.output.print(&json!({"items": items}), || match copies.is_empty() {
                true => terminal::print("No node keeps a deleted volume.\n"),
                false => terminal::print(&table(&Vec::from_iter(&copies))),
            });
        }

        let mut outcomes = Outcomes::default();
        for copy in select(&copies, &args.volumes)? {
            let undeleted = async {
                let destination = Destination::find(&client, &copy.claim).await?;
                match &copy.source {
                    Source::Directory { node, kept } => {
                        let placed = placer.undelete(destination, node, kept, args.replace).await?;
                        print_placed(&copy.claim, "is back on", &placed);
                    }
                    Source::Released(volume) => {
                        placer.rebind(&destination, volume).await?;
                        print_line!(
                            "volume {}: is back in the PersistentVolume {}",
                            copy.claim,
                            volume.name()
                        );
                    }
                }
                Ok(())
            };
            outcomes.add(&copy.claim, undeleted.await);
        }
        outcomes.finish("brought back")
    })
}

pub(super) fn discard(args: &DiscardArgs) -> Result<()> {
    args.api.run(Effect::Change, async |client| {
        let placer = super::placer(&client).await?;
        let mut copies = list(&placer).await?;
        copies.retain(KeptCopy::is_orphan);

        for name in &args.volumes {
            let is_known = copies.iter().any(|copy| copy.claim == *name || copy.id() == *name);
            ensure!(
                is_known,
                "no node has orphaned data for {name:?}; `orlop volume undelete` lists what they have"
            );
        }

        let mut outcomes = Outcomes::default();
        for copy in select(&copies, &args.volumes)? {
            let Some((node, kept)) = copy.directory() else { continue };
            let discarded = placer.discard(node, kept).await;
            let report = |()| print_line!("volume {}: {node} treats it as a deleted volume", copy.claim);
            outcomes.add(&copy.claim, discarded.map(report));
        }
        outcomes.finish("discarded")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(claim: &str, directory: &str, state: KeptState) -> KeptCopy {
        let path = format!("/volumes/{directory}");
        let kept = KeptVolume { path, state, deleted: None, expires: None, manifest: Value::Null };
        KeptCopy { claim: claim.to_owned(), source: Source::Directory { node: "n".to_owned(), kept } }
    }

    #[test]
    fn the_user_chooses_between_the_copies_of_a_claim() {
        let copies = [
            copy("shop/db", "deleted", KeptState::Deleted),
            copy("shop/db", "moved", KeptState::Discarded),
            copy("shop/files", "orphan", KeptState::Orphaned),
            copy("twice/db", "first", KeptState::Deleted),
            copy("twice/db", "second", KeptState::Deleted),
        ];
        let ids = |name: &str| {
            let selected = select(&copies, &[name.to_owned()]).ok()?;
            Some(Vec::from_iter(selected.iter().map(|copy| copy.id())).join(" "))
        };

        assert_eq!(ids("shop").as_deref(), Some("n:deleted n:orphan"));
        assert_eq!(ids("shop/db").as_deref(), Some("n:deleted"));
        assert_eq!(ids("n:moved").as_deref(), Some("n:moved"));
        assert_eq!(ids("n:second").as_deref(), Some("n:second"));
        assert_eq!([ids("twice"), ids("twice/db"), ids("sho"), ids("")], [None, None, None, None]);
    }
}
