//! A cluster of one server that runs the real binary, and is removed completely when it is dropped.

mod cases;
mod dev;
pub(crate) mod stored_data;

pub use cases::Case;

use crate::containerd::Containerd;
use crate::host_dir::HostDir;
use crate::{ANY_DISK, NetNs, TIMEOUT, artifact, eventually, kubectl, succeed, watched, within};
use anyhow::{Context, Result, bail};
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timeout for the controllers to start.
const FIRST_START: Duration = Duration::from_secs(300);

/// The container runtime of a test.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Driver {
    /// The embedded runtime.
    #[default]
    Runc,
    /// containerd, with Orlop's pod network.
    Containerd,
    /// containerd with CNI plugins.
    ContainerdWithCni,
}

/// Defines two tests, one for each runtime, for each function that takes a [`Driver`].
#[macro_export]
macro_rules! on_both_drivers {
    ($($test:ident),* $(,)?) => {$(
        mod $test {
            #[test]
            fn runc() -> anyhow::Result<()> {
                super::$test($crate::Driver::Runc)
            }

            #[test]
            fn containerd() -> anyhow::Result<()> {
                super::$test($crate::Driver::Containerd)
            }
        }
    )*};
}

/// Non-default settings of a test's cluster.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The runtime.
    pub driver: Driver,
    /// Additional arguments for `orlop server`.
    pub args: Vec<String>,
    /// Do not import the busybox image.
    pub without_image: bool,
    /// Start with the data directory in this archive from `tests/fixtures/data`.
    pub data: Option<&'static str>,
}

/// A running cluster: `orlop server` with its node, or `orlop dev`.
pub struct Cluster {
    /// Set unless the runtime is the embedded one.
    pub containerd: Option<Containerd>,
    /// Unset for `orlop dev`.
    netns: Option<Arc<NetNs>>,
    dir: Arc<HostDir>,
    /// Set for a [`Case`], which does not own the server.
    case_namespace: Option<String>,
    /// The flags of the next start.
    pub args: Vec<String>,
    server: Option<Child>,
    server_url: String,
    time_to_serve: Duration,
}

/// The result of a command.
#[derive(Clone, Debug)]
pub struct Output {
    /// Whether it exited with 0.
    pub success: bool,
    /// Standard output.
    pub stdout: String,
    /// Standard error.
    pub stderr: String,
}

impl Cluster {
    /// Starts a cluster, and waits until its node is Ready.
    ///
    /// # Errors
    /// Fails, with the end of the server's log, if something is missing or does not start.
    pub fn start() -> Result<Self> {
        Self::start_with(Options::default())
    }

    /// As [`Cluster::start`], on a runtime and with more arguments.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn on(driver: Driver, args: &[&str]) -> Result<Self> {
        Self::start_with(Options {
            driver,
            args: args.iter().map(|arg| (*arg).to_owned()).collect(),
            ..Options::default()
        })
    }

    /// As [`Cluster::start`], with options.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn start_with(options: Options) -> Result<Self> {
        let dir = HostDir::new()?;
        copy_policies(dir.path())?;
        fs::create_dir(dir.path().join("manifests"))?;
        if let Some(archive) = options.data {
            stored_data::unpack(archive, dir.path())?;
        }
        let netns = NetNs::new()?;
        let mut cluster = Self {
            server_url: format!("https://{}:6443", netns.address()),
            netns: Some(Arc::new(netns)),
            containerd: None,
            dir: Arc::new(dir),
            case_namespace: None,
            args: options.args,
            server: None,
            time_to_serve: Duration::ZERO,
        };
        let mut runtime = "runc".to_owned();
        if options.driver != Driver::Runc {
            let containerd = Containerd::new(
                cluster.netns(),
                &cluster.dir().join("containerd"),
                options.driver == Driver::ContainerdWithCni,
            )?;
            runtime = format!("unix://{}", containerd.socket().display());
            cluster.containerd = Some(containerd);
        }
        if options.driver == Driver::Runc {
            cluster.args.push(format!("--cdi-spec-dirs={}", cluster.dir().join("cdi").display()));
        }
        cluster.args.push(format!("--runtime={runtime}"));
        if !cluster.args.iter().any(|arg| arg.starts_with("--eviction-hard")) {
            cluster.args.push(ANY_DISK.to_owned());
        }
        cluster.spawn()?;
        if !options.without_image {
            let image = artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?;
            cluster.orlop(&["image", "import", &image.to_string_lossy()])?;
        }
        cluster.wait_for_node()?;
        Ok(cluster)
    }

    /// The cluster's directory, which has `data`, `policies`, `manifests` and `orlop.log`.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The node's network namespace.
    ///
    /// # Panics
    /// If the cluster is from [`Cluster::dev`].
    #[must_use]
    #[expect(clippy::expect_used, reason = "it is a mistake in the calling test")]
    pub fn netns(&self) -> &NetNs {
        self.netns.as_deref().expect("`orlop dev` has no network namespace; use `Cluster::start`")
    }

    /// Path of the administrator's kubeconfig.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        match &self.case_namespace {
            Some(namespace) => self.dir().join(format!("{namespace}.kubeconfig")),
            None => self.dir().join("data/admin.kubeconfig"),
        }
    }

    /// `https://address:port` of the API.
    #[must_use]
    pub fn server_url(&self) -> String {
        self.server_url.clone()
    }

    /// Process id of the server.
    #[must_use]
    pub fn pid(&self) -> Option<u32> {
        self.server.as_ref().map(Child::id)
    }

    /// The time from starting the server to its first ready response, with a resolution of a few milliseconds.
    #[must_use]
    pub const fn time_to_serve(&self) -> Duration {
        self.time_to_serve
    }

    /// Starts the server again after [`Cluster::kill`] or [`Cluster::stop`], and waits for the node.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn restart(&mut self) -> Result<()> {
        if self.netns.is_none() {
            return self.spawn_dev();
        }
        self.spawn()?;
        self.wait_for_node()
    }

    /// Sends SIGKILL. Containers keep running.
    ///
    /// # Errors
    /// Fails if the server is not running.
    pub fn kill(&mut self) -> Result<()> {
        let mut server = self.server.take().context("no server runs")?;
        server.kill()?;
        server.wait()?;
        Ok(())
    }

    /// Sends SIGTERM, and waits for the server to exit.
    ///
    /// # Errors
    /// Fails if the server is not running, or does not exit.
    pub fn stop(&mut self) -> Result<()> {
        let mut server = self.server.take().context("no server runs")?;
        succeed(Command::new("kill").arg(server.id().to_string()))?;
        let status = eventually("the server to stop", || Ok(server.try_wait()?))?;
        if !status.success() {
            bail!("the server stopped with {status}: {}", self.log_tail());
        }
        Ok(())
    }

    /// A command on the node's network, with KUBECONFIG set.
    #[must_use]
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = match &self.netns {
            Some(netns) => netns.command(program),
            None => Command::new(program),
        };
        command.env("KUBECONFIG", self.kubeconfig()).env("HOME", self.dir()).stdin(Stdio::null());
        command.env("GOGC", "off"); // kubectl exits before it needs much memory, and its garbage collector takes a sixth of its time.
        command
    }

    fn kubectl_command(&self) -> Command {
        kubectl::with_fast_start(self.command("kubectl"))
    }

    /// Runs kubectl, regardless of its exit code.
    ///
    /// # Errors
    /// Fails if kubectl cannot be started.
    pub fn try_kubectl(&self, args: &[&str]) -> Result<Output> {
        capture(self.kubectl_command().args(args))
    }

    /// Runs kubectl, and returns its standard output.
    ///
    /// # Errors
    /// Fails, with its output and the end of the server's log, if it does not succeed.
    pub fn kubectl(&self, args: &[&str]) -> Result<String> {
        let out = self.try_kubectl(args)?;
        if !out.success {
            bail!("`kubectl {}` failed: {}{}\n{}", args.join(" "), out.stdout, out.stderr, self.log_tail());
        }
        Ok(out.stdout)
    }

    /// `kubectl apply -f -`
    ///
    /// # Errors
    /// As [`Cluster::kubectl`].
    pub fn apply(&self, manifest: &str) -> Result<String> {
        let out = self.try_apply(manifest)?;
        if !out.success {
            bail!("`kubectl apply` failed: {}{}\n{}", out.stdout, out.stderr, self.log_tail());
        }
        Ok(out.stdout)
    }

    /// Runs `kubectl apply -f -`, regardless of its exit code.
    ///
    /// # Errors
    /// Fails if kubectl cannot be started.
    pub fn try_apply(&self, manifest: &str) -> Result<Output> {
        let mut child = self
            .kubectl_command()
            .args(["apply", "-f", "-"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(manifest.as_bytes())?;
        }
        Ok(output(&child.wait_with_output()?))
    }

    /// Returns one value by JSONPath, or an empty string if the value or the object is missing.
    ///
    /// # Errors
    /// Fails if kubectl cannot be started.
    pub fn jsonpath(&self, args: &[&str], path: &str) -> Result<String> {
        let path = format!("jsonpath={path}");
        let mut all = vec!["get"];
        all.extend_from_slice(args);
        all.extend_from_slice(&["-o", &path]);
        let out = self.try_kubectl(&all)?;
        Ok(if out.success { out.stdout } else { String::new() })
    }

    /// Waits until `kubectl get ARGS -o jsonpath=PATH` prints `wanted`.
    ///
    /// # Errors
    /// Times out, with the last output and the end of the server's log.
    pub fn wait_for(&self, args: &[&str], path: &str, wanted: &str) -> Result<()> {
        self.wait_within(TIMEOUT, args, path, wanted)
    }

    fn wait_within(&self, limit: Duration, args: &[&str], path: &str, wanted: &str) -> Result<()> {
        let mut last = String::new();
        let what = format!("{} {path} to be `{wanted}`", args.join(" "));
        within(limit, &what, || {
            if watched::until(&mut self.kubectl_command(), args, path, wanted)? {
                return Ok(Some(()));
            }
            last = self.jsonpath(args, path)?;
            Ok((last == wanted).then_some(()))
        })
        .with_context(|| format!("it was `{last}`\n{}", self.log_tail()))
    }

    /// Runs `orlop ARGS --data-dir …`.
    ///
    /// # Errors
    /// Fails, with its output, if it does not succeed.
    pub fn orlop(&self, args: &[&str]) -> Result<String> {
        let out = self.try_orlop(args)?;
        if !out.success {
            bail!("`orlop {}` failed: {}{}", args.join(" "), out.stdout, out.stderr);
        }
        Ok(out.stdout)
    }

    /// Runs `orlop ARGS --data-dir …`, regardless of its exit code.
    ///
    /// # Errors
    /// Fails if it cannot be started.
    pub fn try_orlop(&self, args: &[&str]) -> Result<Output> {
        capture(self.command(binary()?).args(args).arg("--data-dir").arg(self.dir().join("data")))
    }

    /// Runs `orlop plugin LINE` in the cluster's directory, and returns all its output.
    ///
    /// # Errors
    /// Fails if the exit code is not `code`, or the output does not contain `wanted`.
    pub fn plugin(&self, line: &str, code: i32, wanted: &str) -> Result<String> {
        let out =
            self.command(binary()?).arg("plugin").args(line.split(' ')).current_dir(self.dir()).output()?;
        let said = String::from_utf8([out.stdout, out.stderr].concat())?;
        if out.status.code() != Some(code) || !said.contains(wanted) {
            bail!(
                "`orlop plugin {line}` is to say `{wanted}` and end with {code}; {}:\n{said}\n{}",
                out.status,
                self.log_tail()
            );
        }
        Ok(said)
    }

    /// The end of the server's log.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let log = fs::read_to_string(self.dir().join("orlop.log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let tail = lines.get(lines.len().saturating_sub(40)..).unwrap_or_default();
        format!("--- end of the server's log ---\n{}", tail.join("\n"))
    }

    fn spawn(&mut self) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.dir().join("orlop.log"))?;
        let dir = self.dir().to_path_buf();
        let mut command = self.netns().command(binary()?);
        command
            .arg("server")
            .arg("--data-dir")
            .arg(dir.join("data"))
            .arg("--policies")
            .arg(dir.join("policies"))
            .arg("--manifests")
            .arg(dir.join("manifests"))
            .args(["--node-name", "node-1", "--node-ip"])
            .arg(self.netns().address().to_string())
            .arg("--plugin-cache")
            .arg(plugin_cache()?)
            .args(&self.args)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let begin = Instant::now();
        self.server = Some(command.spawn().context("cannot start orlop")?);
        let ready = eventually("the API to be ready", || {
            self.ensure_running()?;
            let probe = ["-sk", "--max-time", "2", &format!("{}/readyz", self.server_url())];
            let ready = self.kubeconfig().is_file()
                && capture(self.netns().command("curl").args(probe))?.stdout == "ok";
            Ok(ready.then_some(()))
        });
        self.time_to_serve = begin.elapsed();
        ready.with_context(|| self.log_tail())
    }

    fn ensure_running(&mut self) -> Result<()> {
        if let Some(status) = self.server.as_mut().and_then(|s| s.try_wait().ok().flatten()) {
            bail!("the server ended: {status}");
        }
        Ok(())
    }

    fn wait_for_node(&self) -> Result<()> {
        // Without controllers there is only an API to wait for.
        if self.args.iter().any(|arg| arg == "--disable=controller-manager") {
            return Ok(());
        }
        self.wait_for(&["node", "node-1"], "{.status.conditions[?(@.type=='Ready')].status}", "True")?;
        self.wait_within(FIRST_START, &["serviceaccount", "default"], "{.metadata.name}", "default")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.log_tail());
        }
        if let Some(mut server) = self.server.take() {
            let _ = server.kill();
            let _ = server.wait();
        }
        if self.netns.is_none() || self.case_namespace.is_some() {
            return;
        }
        match self.try_orlop(&["reset", "--kill"]) {
            Ok(out) if out.success => {}
            Ok(out) => eprintln!("`orlop reset` failed: {}{}", out.stdout, out.stderr),
            Err(error) => eprintln!("`orlop reset` failed: {error:#}"),
        }
    }
}

fn copy_policies(dir: &Path) -> Result<()> {
    let policies = dir.join("policies");
    fs::create_dir(&policies)?;
    for entry in fs::read_dir(repository().join("policies"))? {
        let entry = entry?;
        fs::copy(entry.path(), policies.join(entry.file_name()))?;
    }
    Ok(())
}

/// The root of the repository.
#[must_use]
pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The binary under test.
///
/// # Errors
/// If it was not built.
pub fn binary() -> Result<PathBuf> {
    artifact("ORLOP_BIN", "debug/orlop")
}

/// Compiled plugins, shared by all clusters of the tests.
///
/// # Errors
/// Fails if the test image is not built.
pub fn plugin_cache() -> Result<PathBuf> {
    let artifacts = artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?;
    Ok(artifacts.parent().context("the image is in no folder")?.join("plugin-cache"))
}

/// Runs a command to completion, and returns its output.
///
/// # Errors
/// Fails if it cannot be started.
pub fn capture(command: &mut Command) -> Result<Output> {
    let shown = format!("{command:?}");
    Ok(output(&command.output().with_context(|| format!("cannot run {shown}"))?))
}

fn output(out: &std::process::Output) -> Output {
    Output {
        success: out.status.success(),
        stdout: String::from_utf8_lossy(&out.stdout).into_owned(),
        stderr: String::from_utf8_lossy(&out.stderr).into_owned(),
    }
}
