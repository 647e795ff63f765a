//! `orlop backup restore-volumes`.

use super::KeyArgs;
use crate::cli::ApiAccess;
use anyhow::{Result, bail, ensure};
use orlop_apimachinery::ErrorChain;
use orlop_backup::{Location, Unpacked, Volume, Volumes};

#[derive(clap::Args, Debug)]
pub(crate) struct RestoreArgs {
    /// A backup, or a directory or bucket from which the newest copy of each volume is used
    backup: String,
    /// PVCs to restore [default: all in the backup]
    #[arg(value_name = "NAMESPACE/NAME")]
    claims: Vec<String>,
    /// Also restore volumes that contain files. The node keeps those files in a directory beside the volume's
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    key: KeyArgs,
    #[command(flatten)]
    api: ApiAccess,
}

pub(super) fn print(volumes: &[Volume]) {
    for volume in volumes {
        match &volume.error {
            None => println!("volume {}: {} bytes", volume.claim, volume.bytes()),
            Some(error) => println!("volume {}: not included: {error}", volume.claim),
        }
    }
}

/// Replaces the volumes that the newest backup lacks by their latest copies. A schedule goes on after a disk has failed,
/// so that is the usual case.
async fn fill_from_older(data: &Volumes<'_>, newest: &str, volumes: &mut [Volume]) -> Result<()> {
    for older in data.location.list().await?.iter().rev().filter(|entry| entry.name != newest) {
        if volumes.iter().all(|volume| volume.error.is_none()) {
            break;
        }
        let backup = match Unpacked::fetch(data.location, &older.name, data.secret, data.work).await {
            Ok(backup) => backup,
            Err(error) => {
                eprintln!("warning: {}", ErrorChain(&error));
                continue;
            }
        };
        for copy in backup.volumes()?.into_iter().filter(|copy| copy.error.is_none()) {
            if let Some(lacking) = volumes.iter_mut().find(|it| it.claim == copy.claim && it.error.is_some())
            {
                println!("volume {}: its latest copy is from {:.0}", copy.claim, backup.manifest.time);
                *lacking = copy;
            }
        }
    }
    Ok(())
}

/// Restores the selected volumes. One that fails does not stop the others.
pub(super) fn restore(args: &RestoreArgs) -> Result<()> {
    args.api.run(async |client| {
        let (secret, (location, name)) = (args.key.secret()?, Location::find(&args.backup).await?);
        let data = Volumes { location: &location, secret: secret.as_ref(), work: &std::env::temp_dir() };
        let backup = Unpacked::fetch(&location, &name, data.secret, data.work).await?;
        let mut volumes = backup.volumes()?;
        ensure!(
            !volumes.is_empty(),
            "{name} contains no volumes; choose a backup that was taken with --volumes"
        );
        if let Some(claim) = args.claims.iter().find(|claim| volumes.iter().all(|it| it.claim != **claim)) {
            bail!("{name} has no volume {claim}; `orlop backup verify` lists its volumes as NAMESPACE/NAME");
        }
        volumes.retain(|volume| args.claims.is_empty() || args.claims.contains(&volume.claim));
        println!("restoring from {name}, taken {:.0}", backup.manifest.time);
        if !args.backup.ends_with(&name) {
            fill_from_older(&data, &name, &mut volumes).await?;
        }
        let mut failed = 0;
        for volume in &volumes {
            match data.restore(&client, volume, args.replace).await {
                Ok(None) => println!("volume {}: restored", volume.claim),
                Ok(Some(aside)) => {
                    println!("volume {}: restored; its previous files are in {aside}", volume.claim)
                }
                Err(error) => {
                    eprintln!("{}", ErrorChain(&error).to_string().replace(char::is_control, " "));
                    failed += 1;
                }
            }
        }
        ensure!(failed == 0, "{failed} of {} volumes were not restored", volumes.len());
        Ok(())
    })
}
