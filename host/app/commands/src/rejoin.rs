//! `orlop rejoin`: gives a stopped node a new identity in a cluster, and keeps its users' data.

use super::stop::Termination;
use super::{Directories, block_on, reset};
use anyhow::Result;
use orlop_client::https::ServerAddress;
use orlop_doctor::notes::{Members, Note, Revision};
use orlop_join::{JoinToken, trust};
use orlop_record::Record;
use orlop_roles::directories::{Layout, remove_file, set_aside};
use orlop_roles::joining::check_version;
use orlop_roles::rejoin::Rejoin;

const USER_AGENT: &str = concat!("orlop/", env!("CARGO_PKG_VERSION"));

#[derive(clap::Args, Debug)]
#[command(
    after_help = "First run `orlop stop`, and remove the node from the cluster: run `orlop master remove NAME` if it is a master, \
     then `kubectl delete node NAME`. Afterwards, start it with its usual flags."
)]
pub(crate) struct RejoinArgs {
    /// URL of a running master
    #[arg(long, value_name = "URL", visible_alias = "join")]
    server: ServerAddress,
    /// Join token from `orlop token create`, with --master if this node is to be a master
    #[arg(long, env = "ORLOP_TOKEN", hide_env_values = true)]
    token: String,
    #[command(flatten)]
    directories: Directories,
    #[command(flatten)]
    termination: Termination,
}

/// May be run again after an interruption, or with another token.
///
/// # Errors
/// If the node is running, or the cluster does not accept the token; nothing has been changed then.
pub(crate) fn run(args: &RejoinArgs) -> Result<()> {
    Layout::ensure_mounted(&args.directories.data_dir)?;
    let layout = Layout::existing(&args.directories.data_dir)?;
    layout.ensure_stopped()?;
    let token: JoinToken = args.token.parse()?;
    // Reading the CA requires a quorum, which proves that the local store is not the last copy.
    block_on(async {
        let ca = trust::authority(&args.server, &token, USER_AGENT).await?;
        check_version(&trust::client(&args.server, &ca, &token, USER_AGENT)?, "orlop token create").await
    })?;
    // The new Node gets another pod CIDR, so the containers cannot stay.
    reset::clean(&layout, true, args.termination)?;
    forget_cluster(&layout, &Rejoin { server: args.server.to_string(), token: args.token.clone() })?;
    println!(
        "volumes, images and static pod manifests were kept. Start the node with its usual flags; it joins through {} \
         as soon as the cluster has no Node or master with its name",
        args.server
    );
    Ok(())
}

fn forget_cluster(layout: &Layout, rejoin: &Rejoin) -> Result<()> {
    // Written first, so that a master never finds an empty directory without this file and creates a new cluster.
    rejoin.write_file(&layout.rejoin())?;
    // An empty store directory may be a mount point, so it is left in place.
    let mut entries = std::fs::read_dir(layout.store()).into_iter().flatten().flatten();
    if entries.any(|entry| entry.file_name() != "lost+found") {
        set_aside(&layout.store())?;
    }
    let note = |name| layout.data().join(name);
    for file in [
        layout.external_store(),
        layout.joining(),
        layout.cluster(),
        layout.cluster_copy(),
        layout.kubeconfig(),
        layout.dns(),
        note(Members::FILE),
        note(Revision::FILE),
    ] {
        remove_file(&file)?;
    }
    set_aside(&layout.pki())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn volumes_stay_and_the_store_and_keys_are_set_aside() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path()).unwrap();
        let kept = ["volumes/pvc-1/file", "manifests/pod.yaml", "containers/images.json", "certs.d/ca.crt"];
        for file in kept.into_iter().chain(["store/log/0", "pki/ca.key", "cluster.json", "admin.kubeconfig"])
        {
            fs::create_dir_all(dir.path().join(file).parent().unwrap()).unwrap();
            fs::write(dir.path().join(file), "x").unwrap();
        }
        for token in ["first", "second"] {
            forget_cluster(
                &layout,
                &Rejoin { server: "https://m1:6443".to_owned(), token: token.to_owned() },
            )
            .unwrap();
            assert_eq!(Rejoin::pending(&layout).unwrap().unwrap().1, token);
        }
        assert!(kept.iter().all(|file| dir.path().join(file).is_file()));
        assert!(
            ![layout.store(), layout.pki(), layout.cluster(), layout.kubeconfig()]
                .iter()
                .any(|it| it.exists())
        );
        let names = fs::read_dir(dir.path()).unwrap().map(|it| it.unwrap().file_name());
        assert_eq!(names.filter(|name| name.to_string_lossy().contains(".until-")).count(), 2);

        fs::write(layout.rejoin(), include_str!("../../roles/testdata/format-1/rejoin.json")).unwrap();
        assert_eq!(Rejoin::pending(&layout).unwrap().unwrap().0.port(), 6443);
        fs::write(layout.rejoin(), "").unwrap();
        assert!(Rejoin::pending(&layout).is_err());
    }
}
