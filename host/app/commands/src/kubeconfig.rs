//! `orlop kubeconfig`: merges the admin context into a user's kubeconfig.

use super::{Directories, terminal};
use anyhow::{Context, Result, anyhow, bail, ensure};
use nix::unistd::{self, User};
use orlop_kubeconfig::dev_cluster::HINT;
use orlop_kubeconfig::document::Document;
use orlop_kubeconfig::{ClusterFlags, Source, check_name, dev_cluster, merged};
use orlop_roles::directories::{DEV_KUBECONFIG, is_dev_cluster};
use serde_json::Value;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{env, fs};

/// How long to wait for a server that has just started to write its kubeconfig.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);
/// A running development cluster never releases the lock on its data directory.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_INTERVAL: Duration = Duration::from_millis(10);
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
    /// Kubeconfig to update, or `yaml` (also `-`) or `json` to print a new one [default: $KUBECONFIG, then
    /// ~/.kube/config; under sudo, the invoking user's]
    #[arg(long, short, value_name = "FILE|FORMAT", value_parser = file_or_format)]
    output: Option<PathBuf>,
    /// Name of the context, cluster and user entries
    #[arg(long, default_value = DEFAULT_NAME)]
    name: String,
    /// Replace the entries with this name even if they belong to another cluster
    #[arg(long)]
    overwrite: bool,
}

fn file_or_format(text: &str) -> Result<PathBuf> {
    if matches!(text, "json" | "yaml") { Ok(text.into()) } else { crate::output::file(text) }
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

    let admin = fs::read(&from).map_err(|error| {
        let from = from.display();
        anyhow!("cannot read {from}: {error}; run this with sudo, on a master that has been started. {HINT}")
    })?;
    let mut admin: Value =
        orlop_yaml::from_slice(&admin).with_context(|| format!("{} is damaged", from.display()))?;
    if is_dev_cluster(data) {
        dev_cluster::mark(&mut admin);
    }
    args.to.add(&admin)
}

impl Destination {
    /// Adds the first cluster and the first user of a kubeconfig.
    pub(super) fn add(&self, admin: &Value) -> Result<()> {
        let alone = merged(b"", admin, &self.name)?;
        match self.output.as_deref().and_then(Path::to_str) {
            Some("-" | "yaml") => return terminal::print(&alone),
            Some("json") => {
                return terminal::print(&terminal::json(&orlop_yaml::from_str::<Value>(&alone)?)?);
            }
            _ => {}
        }

        let to = self.output.clone().map_or_else(default_file, Ok)?;
        // Write through a symlink instead of replacing it.
        let target = fs::read_link(&to).map_or_else(|_| to.clone(), |link| to.with_file_name("").join(link));
        let to = fs::canonicalize(&to).or_else(|_| std::path::absolute(&target))?;
        let _lock = lock_directory(&to).with_context(|| format!("cannot write {}", to.display()))?;

        let old = match fs::read(&to) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            old => old.with_context(|| format!("cannot read {}", to.display()))?,
        };
        let text = merged(&old, admin, &self.name).with_context(|| {
            format!("{} was not changed; repair it, or choose another file with --output", to.display())
        })?;
        if !self.overwrite {
            self.check_name(&to, &Document::from(admin))?;
        }

        replace(&to, &text).with_context(|| format!("cannot write {}", to.display()))?;
        println!("updated {}; the current context is now {}", to.display(), self.name);
        Ok(())
    }

    /// A new entry also hides one of the same name in a later file of `$KUBECONFIG`.
    fn check_name(&self, to: &Path, admin: &Document) -> Result<()> {
        let of_user = ClusterFlags::default().kubeconfigs();
        let is_merged = self.output.is_none() && of_user.source() == Source::Variable;

        for file in
            of_user.files().into_iter().filter(|_| is_merged).chain([to]).filter(|file| file.is_file())
        {
            let old: Value = orlop_yaml::from_slice(&fs::read(file)?)
                .with_context(|| format!("cannot read {}", file.display()))?;
            if let Err(error) = check_name(&Document::from(&old), admin, &self.name) {
                bail!(
                    "nothing was changed, because in {} {error}; choose another --name, or replace it with --overwrite",
                    file.display()
                );
            }
        }
        Ok(())
    }
}

fn default_file() -> Result<PathBuf> {
    // A development cluster deletes its own kubeconfig when it stops.
    let is_temporary =
        |path: &Path| dev_cluster::directory_of(path).is_some_and(|data| is_dev_cluster(&data));
    let of_user = ClusterFlags::default().kubeconfigs();

    // As kubectl does, prefer a file that exists.
    let files = of_user.named_files().iter().filter(|path| !is_temporary(path));
    match files.min_by_key(|path| !path.exists()) {
        Some(file) if of_user.source() == Source::Variable => Ok(file.clone()),
        _ => Ok(home()?.join(".kube/config")),
    }
}

/// Waits for other merges. The file itself cannot be locked, because each merge replaces it.
fn lock_directory(file: &Path) -> Result<fs::File> {
    let directory = file.parent().context("not a file")?;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let lock = fs::File::open(directory)?;

    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match lock.try_lock() {
            Ok(()) => return Ok(lock),
            Err(fs::TryLockError::WouldBlock) if Instant::now() < deadline => {
                std::thread::sleep(LOCK_INTERVAL)
            }
            Err(error) => return Err(error).context("cannot lock its directory"),
        }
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
    let mut fresh = orlop_durable::StagedFile::create(file, orlop_durable::PRIVATE)?;
    fresh.write_all(text.as_bytes())?;
    if let Ok(old) = nix::sys::stat::stat(file) {
        std::os::unix::fs::fchown(fresh.file(), Some(old.st_uid), None)?;
    }
    Ok(fresh.commit()?)
}
