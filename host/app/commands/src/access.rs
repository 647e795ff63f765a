//! Chooses the cluster of a command that can also use a master's own `admin.kubeconfig`.
//!
//! In order: `--kubeconfig`, `--data-dir`, `--context` or `$KUBECONFIG`, the master on this host, `~/.kube/config`. A
//! choice that cannot be used is an error, and never passes to the next.

use crate::{Directories, block_on, server_kind};
use anyhow::{Result, bail, ensure};
use clap::parser::ValueSource;
use clap::{ArgMatches, Command, FromArgMatches};
use orlop_client::https::HttpsClient;
use orlop_kubeconfig::dev_cluster::HINT;
use orlop_kubeconfig::{ClusterFlags, Kubeconfigs, Source, current_cluster, dev_cluster};
use orlop_roles::directories::is_dev_cluster;
use orlop_roles::flags::DEFAULT_DATA_DIR;
use std::path::{Path, PathBuf};

#[derive(clap::Args, Clone, Debug)]
pub(crate) struct ApiAccess {
    #[command(flatten)]
    pub(crate) cluster: ClusterFlags,
    #[command(flatten)]
    data: DataDirectory,
}

/// What a command does to its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Read,
    /// It needs a flag if this host's master and the user's kubeconfig are different clusters.
    Change,
}

impl ApiAccess {
    pub(crate) fn data_dir(&self) -> &Path {
        &self.data.path
    }

    /// Returns whether the user has named the data directory on the command line, and no other kubeconfig.
    pub(crate) fn names_data_dir(&self) -> bool {
        self.data.source == Some(ValueSource::CommandLine) && self.cluster.kubeconfig.is_none()
    }

    pub(crate) async fn kubeconfigs(&self, effect: Effect) -> Result<Kubeconfigs> {
        self.choose(self.cluster.kubeconfigs(), effect).await
    }

    async fn choose(&self, of_user: Kubeconfigs, effect: Effect) -> Result<Kubeconfigs> {
        if self.names_data_dir() {
            return self.of_data_directory();
        }
        if self.cluster.kubeconfig.is_some() || self.cluster.context.is_some() {
            return Ok(of_user);
        }

        let data = self.data_dir();
        let is_master = data.join("admin.kubeconfig").is_file();
        // A worker has keys but no kubeconfig, so its users need their own.
        let is_variable = self.data.source == Some(ValueSource::EnvVariable);
        let is_mistyped = (is_variable || data != Path::new(DEFAULT_DATA_DIR))
            && !is_master
            && matches!(data.join("pki").try_exists(), Ok(false));

        if of_user.source() == Source::Default && !(is_master && selects_dev_cluster(&of_user)) {
            let uses_directory = is_master || is_dev_cluster(data) || is_mistyped;
            return if uses_directory { self.of_data_directory() } else { Ok(of_user) };
        }
        if is_mistyped && is_variable && effect == Effect::Change {
            return self.of_data_directory();
        }
        if is_master && effect == Effect::Change {
            self.check_same_cluster(&of_user).await?;
        }
        Ok(of_user)
    }

    fn of_data_directory(&self) -> Result<Kubeconfigs> {
        let data = self.data_dir();
        let name = data.display();
        match data.join("admin.kubeconfig").try_exists() {
            Ok(true) => Ok(self.cluster.of_data_directory(data)),
            Ok(false) if is_dev_cluster(data) => bail!(
                "the development cluster in {name} is not running; start it with `orlop dev --data-dir {name}`"
            ),
            Ok(false) if data.exists() => {
                bail!(
                    "{name} has no admin.kubeconfig, because no master has started there; set --kubeconfig. {HINT}"
                )
            }
            Ok(false) => {
                bail!(
                    "the data directory {name} does not exist; check --data-dir, ORLOP_DATA_DIR or the configuration \
                     file. {HINT}"
                )
            }
            Err(error) => {
                bail!("cannot use the data directory {name}: {error}; use sudo, or set --kubeconfig. {HINT}")
            }
        }
    }

    /// On a master, a user may expect a change to go to that master's cluster, whatever the kubeconfig selects.
    async fn check_same_cluster(&self, of_user: &Kubeconfigs) -> Result<()> {
        // A user who cannot read the master's kubeconfig cannot mean it.
        let Ok(master) = self.cluster.of_data_directory(self.data_dir()).config().await else {
            return Ok(());
        };
        let selected = of_user.config().await?;

        let authorities = master.root_cert.unwrap_or_default();
        let shares_authority = selected.root_cert.iter().flatten().any(|ca| authorities.contains(ca));
        ensure!(
            shares_authority || selected.cluster_url == master.cluster_url,
            "your kubeconfig selects the cluster at {}, but this host is a master of another one, so nothing was \
             changed; set --context or --kubeconfig for the former, or --data-dir {} for the latter",
            selected.cluster_url.to_string().trim_end_matches('/'),
            self.data_dir().display()
        );
        Ok(())
    }

    /// Runs `work` with a client of an Orlop cluster.
    ///
    /// # Errors
    /// If there is no usable kubeconfig, or `work` fails.
    pub(crate) fn run(
        &self,
        effect: Effect,
        work: impl AsyncFnOnce(HttpsClient) -> Result<()>,
    ) -> Result<()> {
        block_on(async {
            let client = self.kubeconfigs(effect).await?.https_client().await?;
            server_kind::require_orlop(&client, "this command").await?;
            work(client).await
        })
    }
}

/// An invalid kubeconfig selects nothing, because a master's commands do not depend on it.
fn selects_dev_cluster(kubeconfigs: &Kubeconfigs) -> bool {
    kubeconfigs.read().is_ok_and(|merged| current_cluster(&merged).is_some_and(dev_cluster::is_marked))
}

/// `--data-dir`, and where its value comes from.
#[derive(Clone, Debug)]
struct DataDirectory {
    path: PathBuf,
    source: Option<ValueSource>,
}

impl FromArgMatches for DataDirectory {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let source = matches.value_source("data_dir");
        Ok(Self { path: Directories::from_arg_matches(matches)?.data_dir, source })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl clap::Args for DataDirectory {
    fn augment_args(command: Command) -> Command {
        const HELP: &str = "Kubeconfig to use [default: that of --data-dir if it is set, then $KUBECONFIG, then that \
                            of the master on this host, then ~/.kube/config]";
        let describe = |arg: clap::Arg| if arg.get_id() == "kubeconfig" { arg.help(HELP) } else { arg };
        Directories::augment_args(command).mut_args(describe)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Directories::augment_args_for_update(command)
    }
}
