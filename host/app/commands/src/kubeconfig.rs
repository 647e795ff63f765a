//! `orlop kubeconfig`: merges the admin context into a user's kubeconfig.

use super::Directories;
use anyhow::{Context, Result, ensure};
use nix::unistd::{self, User};
use orlop_kubeconfig::merged;
use orlop_roles::dev::selection;
use orlop_roles::directories::{DEV_KUBECONFIG, is_dev_cluster};
use serde_json::Value;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs};

/// How long to wait for a server that has just started to write its kubeconfig.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_NAME: &str = "orlop";

#[derive(clap::Args, Debug)]
pub(crate) struct KubeconfigArgs {
    #[command(flatten)]
    directories: Directories,
    #[command(flatten)]
    to: Destination,
}

/// The kubeconfig and context that credentials are written to.
#[derive(clap::Args, Debug)]
pub(super) struct Destination {
    /// Kubeconfig to update, or `-` for standard output [default: $KUBECONFIG, then ~/.kube/config; under sudo, the
    /// invoking user's]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Name of the context, cluster and user entries; existing entries with this name are replaced
    #[arg(long, default_value = DEFAULT_NAME)]
    name: String,
}

pub(crate) fn run(args: &KubeconfigArgs) -> Result<()> {
    let data = &args.directories.data_dir;
    ensure!(
        !is_dev_cluster(data) || args.to.name != DEFAULT_NAME || args.to.output.is_some(),
        "the context `{DEFAULT_NAME}` may belong to a real cluster; choose another one, such as --name dev"
    );

    let mut from = data.join("admin.kubeconfig");
    let begun = Instant::now();
    while matches!(from.try_exists(), Ok(false)) && begun.elapsed() < STARTUP_TIMEOUT {
        std::thread::sleep(Duration::from_millis(100));
    }

    // The user may have added other clusters to that file.
    if is_dev_cluster(data) && from.exists() {
        from = data.join(DEV_KUBECONFIG);
    }

    let admin = fs::read(&from).with_context(|| {
        format!("cannot read {} (run this with sudo, on a master that has been started)", from.display())
    })?;
    let mut admin: Value =
        orlop_yaml::from_slice(&admin).with_context(|| format!("{} is damaged", from.display()))?;
    if is_dev_cluster(data) {
        selection::mark(&mut admin);
    }
    args.to.add(&admin)
}

impl Destination {
    /// Adds the first cluster and the first user of a kubeconfig.
    pub(super) fn add(&self, admin: &Value) -> Result<()> {
        if self.output.as_deref() == Some(Path::new("-")) {
            return Ok(std::io::stdout().write_all(merged(b"", admin, &self.name)?.as_bytes())?);
        }

        // A development cluster deletes its own kubeconfig when it stops.
        let is_temporary =
            |path: &Path| selection::directory_of(path).is_some_and(|data| is_dev_cluster(&data));
        let from_env = env::var_os("KUBECONFIG")
            .and_then(|all| env::split_paths(&all).find(|path| path != Path::new("") && !is_temporary(path)));
        let to = self
            .output
            .clone()
            .or(from_env)
            .map_or_else(|| home().map(|home| home.join(".kube/config")), Ok)?;
        // Write through a symlink instead of replacing it.
        let to = fs::canonicalize(&to).or_else(|_| std::path::absolute(&to))?;
        let old = match fs::read(&to) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            old => old.with_context(|| format!("cannot read {}", to.display()))?,
        };
        let text = merged(&old, admin, &self.name).with_context(|| {
            format!("{} was not changed; repair it, or choose another file with --output", to.display())
        })?;
        replace(&to, &text).with_context(|| format!("cannot write {}", to.display()))?;
        println!("updated {}; the current context is now {}", to.display(), self.name);
        Ok(())
    }
}

/// Returns the home directory. Under sudo, first switches to the invoking user, who must own the files.
fn home() -> Result<PathBuf> {
    let caller = env::var("SUDO_USER").ok().filter(|_| unistd::geteuid().is_root());
    let Some(user) = caller.and_then(|name| User::from_name(&name).ok()?) else {
        return env::home_dir().context("cannot find the home directory; choose a file with --output");
    };
    unistd::setgroups(&[user.gid])?;
    unistd::setgid(user.gid)?;
    unistd::setuid(user.uid)?;
    Ok(user.dir)
}

/// Replaces a file atomically, and makes it readable only by its owner.
fn replace(file: &Path, text: &str) -> Result<()> {
    let directory = file.parent().context("not a file")?;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let mut fresh = orlop_durable::StagedFile::create(file, orlop_durable::PRIVATE)?;
    fresh.write_all(text.as_bytes())?;
    if let Ok(old) = nix::sys::stat::stat(file) {
        std::os::unix::fs::fchown(fresh.file(), Some(old.st_uid), None)?;
    }
    Ok(fresh.commit()?)
}
