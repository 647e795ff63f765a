//! A multi-node cluster, started with the same commands that users run.

use crate::cluster::{Output, capture, plugin_cache};
use crate::host_dir::HostDir;
use crate::lan::Lan;
use crate::{artifact, binary, kubectl, repository, succeed, watched, within};
use anyhow::{Context, Result, bail};
use std::fs::{self, File};
use std::io::Write;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The timeout for a node to start.
const START: Duration = Duration::from_secs(300);

/// One machine.
struct Machine {
    name: String,
    directory: PathBuf,
    process: Option<Child>,
}

/// Masters, then workers, on one link. Machines are numbered from 0.
pub struct Machines {
    lan: Lan,
    dir: HostDir,
    masters: u8,
    machines: Vec<Machine>,
    /// Additional arguments for the first master, at every start.
    pub bootstrap_args: Vec<String>,
    /// Additional arguments for every master, at every start.
    pub serving: Vec<String>,
    /// Additional arguments for every node, at every start.
    pub node_args: Vec<String>,
}

impl Machines {
    /// Creates the hosts without starting anything.
    ///
    /// # Errors
    /// Fails if their network cannot be created.
    pub fn new(masters: u8, workers: u8) -> Result<Self> {
        let dir = HostDir::new()?;
        let mut machines = Vec::new();
        for at in 0..masters + workers {
            let name = if at < masters {
                format!("master-{}", at + 1)
            } else {
                format!("worker-{}", at - masters + 1)
            };
            let directory = dir.path().join(&name);
            fs::create_dir_all(directory.join("data"))?;
            machines.push(Machine { name, directory, process: None });
        }
        Ok(Self {
            lan: Lan::new(masters + workers)?,
            dir,
            masters,
            machines,
            bootstrap_args: Vec::new(),
            serving: Vec::new(),
            node_args: Vec::new(),
        })
    }

    /// Starts a cluster, and waits until all nodes are Ready.
    ///
    /// # Errors
    /// Fails, with the end of its log, if a node does not start.
    pub fn start(masters: u8, workers: u8) -> Result<Self> {
        let mut machines = Self::new(masters, workers)?;
        machines.start_all()?;
        Ok(machines)
    }

    /// Like [`Self::start`], for hosts that have been created.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_all(&mut self) -> Result<()> {
        self.bootstrap()?;
        for master in 1..self.masters {
            self.join_master(master)?;
        }

        if self.lan_size() > self.masters {
            let token = self.token(&[])?;
            for worker in self.masters..self.lan_size() {
                self.join_worker(worker, &token)?;
            }
        }
        (0..self.lan_size()).try_for_each(|at| self.wait_ready(at))
    }

    /// Puts the data folder of an archive in `tests/fixtures/data` on a machine.
    ///
    /// # Errors
    /// If it cannot be unpacked.
    pub fn unpack(&self, at: u8, archive: &str) -> Result<()> {
        let archive = repository().join("tests/fixtures/data").join(archive);
        let directory = self.dir.path().join(self.name(at));
        let out = capture(Command::new("tar").arg("-C").arg(directory).arg("-xzf").arg(archive))?;
        if !out.success {
            bail!("tar failed: {}", out.stderr);
        }
        Ok(())
    }

    /// Puts the worker's data directory of an archive in `tests/fixtures/data` on a machine.
    ///
    /// # Errors
    /// If it cannot be unpacked.
    pub fn unpack_worker(&self, at: u8, archive: &str) -> Result<()> {
        crate::cluster::stored_data::unpack_worker(archive, &self.data(at))
    }

    /// Starts the first master with its current data directory.
    ///
    /// # Errors
    /// Fails if it does not become ready.
    pub fn bootstrap(&mut self) -> Result<()> {
        self.run_server(0, &[])?;
        self.import(0)
    }

    /// Adds a master.
    ///
    /// # Errors
    /// If it does not serve.
    pub fn join_master(&mut self, at: u8) -> Result<()> {
        let token = self.token(&["--master"])?;
        let url = self.url(0);
        self.run_server(at, &["--join", &url, "--token", &token])?;
        self.import(at)
    }

    /// Adds a worker.
    ///
    /// # Errors
    /// If its process does not start.
    pub fn join_worker(&mut self, at: u8, token: &str) -> Result<()> {
        let url = self.url(0);
        self.spawn(at, "agent", &["--server", &url, "--token", token])?;
        self.import(at)
    }

    /// Restarts hosts in parallel, with their original arguments but without a token.
    ///
    /// # Errors
    /// Fails if one does not start, or a master does not become ready.
    pub fn restart(&mut self, machines: &[u8]) -> Result<()> {
        for at in machines {
            if *at < self.masters { self.spawn_server(*at, &[])? } else { self.spawn(*at, "agent", &[])? }
        }
        let masters = self.masters;
        for at in machines.iter().filter(|at| **at < masters) {
            self.wait_serving(*at)?;
        }
        Ok(())
    }

    /// Sends SIGTERM, and waits for the process to exit. Containers keep running.
    ///
    /// # Errors
    /// Fails if the node is not running, or does not stop.
    pub fn terminate(&mut self, at: u8) -> Result<()> {
        let pid = self.pid(at).context("nothing runs there")?;
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid.try_into()?), nix::sys::signal::SIGTERM)?;

        let process = &mut self.machine_mut(at)?.process;
        crate::eventually("the node to stop", || {
            Ok(process.as_mut().map(Child::try_wait).transpose()?.flatten())
        })?;
        *process = None;
        Ok(())
    }

    /// Sends SIGKILL. Containers keep running.
    ///
    /// # Errors
    /// Fails if the node is not running.
    pub fn kill(&mut self, at: u8) -> Result<()> {
        let mut process = self.machine_mut(at)?.process.take().context("nothing runs there")?;
        process.kill()?;
        process.wait()?;
        Ok(())
    }

    /// Kills the node and all its containers, as in a power failure.
    ///
    /// # Errors
    /// Fails if the node is not running, or a process survives.
    pub fn power_off(&mut self, at: u8) -> Result<()> {
        self.kill(at)?;
        // A child that was forked just before the kill keeps the node's socket open until it executes its program.
        let out = crate::eventually("the node's socket to close", || {
            Ok(Some(self.orlop(at, &["reset", "--kill"])?)
                .filter(|out| !out.stderr.contains("a node is running")))
        })?;
        if !out.success {
            bail!("`orlop reset` failed: {}{}", out.stdout, out.stderr);
        }
        Ok(())
    }

    /// The link between the machines.
    #[must_use]
    pub const fn lan(&self) -> &Lan {
        &self.lan
    }

    /// A machine's name: that of its node.
    #[must_use]
    pub fn name(&self, at: u8) -> &str {
        self.machines.get(usize::from(at)).map_or("", |machine| &machine.name)
    }

    /// `https://address:port` of a master.
    #[must_use]
    pub fn url(&self, at: u8) -> String {
        format!("https://{}:6443", self.lan.address(at))
    }

    /// The data folder of a machine.
    #[must_use]
    pub fn data(&self, at: u8) -> PathBuf {
        self.dir.path().join(self.name(at)).join("data")
    }

    /// The process ID of a host's `orlop`.
    #[must_use]
    pub fn pid(&self, at: u8) -> Option<u32> {
        self.machines.get(usize::from(at))?.process.as_ref().map(Child::id)
    }

    /// A token, as `orlop token create` prints it.
    ///
    /// # Errors
    /// If the command fails.
    pub fn token(&self, args: &[&str]) -> Result<String> {
        let out = self.orlop(0, &[&["token", "create"], args].concat())?;
        if !out.success {
            bail!("`orlop token create` failed: {}\n{}", out.stderr, self.log_tail(0));
        }
        Ok(out.stdout.trim().to_owned())
    }

    /// Runs `orlop ARGS --data-dir …` on a host, regardless of its exit code.
    ///
    /// # Errors
    /// Fails if it cannot be started.
    pub fn orlop(&self, at: u8, args: &[&str]) -> Result<Output> {
        capture(
            self.lan
                .command(at, binary()?)
                .args(args)
                .arg("--data-dir")
                .arg(self.data(at))
                .stdin(Stdio::null()),
        )
    }

    /// etcdctl on a master's machine, as `orlop store env` sets it up.
    ///
    /// # Errors
    /// If either fails.
    pub fn etcdctl(&self, at: u8, args: &str) -> Result<String> {
        let script = format!(r#"eval "$("$0" store env --data-dir "$1")" && etcdctl {args} 2>&1"#);
        succeed(self.lan.command(at, "sh").args(["-c", &script]).arg(binary()?).arg(self.data(at)))
    }

    /// Runs `work` on a machine's network.
    ///
    /// # Errors
    /// Those of `work`.
    pub fn on<T: Send>(&self, at: u8, work: impl AsyncFnOnce() -> Result<T> + Send) -> Result<T> {
        let netns = File::open(self.lan.netns(at))?;
        let run = || {
            nix::sched::setns(netns, nix::sched::CloneFlags::CLONE_NEWNET)?;
            let _ = orlop_pki::crypto_provider().install_default();
            tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(work())
        };
        std::thread::scope(|scope| scope.spawn(run).join()).ok().context("the thread panicked")?
    }

    /// A kubectl command that runs on a master and connects to that master.
    #[must_use]
    pub fn kubectl_command(&self, at: u8) -> Command {
        let mut command = kubectl::with_fast_start(self.lan.command(at, "kubectl"));
        command.env("KUBECONFIG", self.data(at).join("admin.kubeconfig")).env("HOME", self.dir.path());
        command.stdin(Stdio::null());
        command
    }

    /// Runs kubectl through a master, regardless of its exit code.
    ///
    /// # Errors
    /// Fails if kubectl cannot be started.
    pub fn try_kubectl(&self, at: u8, args: &[&str]) -> Result<Output> {
        capture(self.kubectl_command(at).args(args))
    }

    /// Runs kubectl through a master.
    ///
    /// # Errors
    /// Fails, with its output and the end of the master's log, if it does not succeed.
    pub fn kubectl(&self, at: u8, args: &[&str]) -> Result<String> {
        let out = self.try_kubectl(at, args)?;
        if !out.success {
            bail!("`kubectl {}` failed: {}{}\n{}", args.join(" "), out.stdout, out.stderr, self.log_tail(at));
        }
        Ok(out.stdout)
    }

    /// `kubectl apply -f -` through a master.
    ///
    /// # Errors
    /// If it fails.
    pub fn apply(&self, at: u8, manifest: &str) -> Result<()> {
        let mut child = self.kubectl_command(at).args(["apply", "-f", "-"]).stdin(Stdio::piped()).spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(manifest.as_bytes())?;
        }
        if !child.wait()?.success() {
            bail!("`kubectl apply` failed\n{}", self.log_tail(at));
        }
        Ok(())
    }

    /// Waits until `kubectl get ARGS -o jsonpath=PATH` through a master prints `wanted`.
    ///
    /// # Errors
    /// If the wait times out.
    pub fn wait_for(&self, at: u8, args: &[&str], path: &str, wanted: &str) -> Result<()> {
        let printed = format!("jsonpath={path}");
        let all = [&["get"], args, &["-o", &printed]].concat();
        let mut last = String::new();
        within(START, &format!("{} {path} to be `{wanted}`", args.join(" ")), || {
            if watched::until(&mut self.kubectl_command(at), args, path, wanted)? {
                return Ok(Some(()));
            }
            let out = self.try_kubectl(at, &all)?;
            last = if out.success { out.stdout } else { out.stderr };
            Ok((last == wanted).then_some(()))
        })
        .with_context(|| format!("it was `{last}`\n{}", self.log_tail(at)))
    }

    /// Waits until a machine's node is Ready.
    ///
    /// # Errors
    /// If the wait times out.
    pub fn wait_ready(&self, at: u8) -> Result<()> {
        let ready = "{.status.conditions[?(@.type=='Ready')].status}";
        self.wait_for(0, &["node", self.name(at)], ready, "True").with_context(|| self.log_tail(at))
    }

    /// The end of a machine's log.
    #[must_use]
    pub fn log_tail(&self, at: u8) -> String {
        let log = fs::read_to_string(self.dir.path().join(self.name(at)).join("log")).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let tail = lines.get(lines.len().saturating_sub(40)..).unwrap_or_default();
        format!("--- end of the log of {} ---\n{}", self.name(at), tail.join("\n"))
    }

    fn machine_mut(&mut self, at: u8) -> Result<&mut Machine> {
        self.machines.get_mut(usize::from(at)).context("there is no such machine")
    }

    /// Imports the test image on a host.
    ///
    /// # Errors
    /// Fails if the command fails.
    pub fn import(&self, at: u8) -> Result<()> {
        let image = artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?;
        let out = self.orlop(at, &["image", "import", &image.to_string_lossy()])?;
        if !out.success {
            bail!("the image cannot be imported: {}\n{}", out.stderr, self.log_tail(at));
        }
        Ok(())
    }

    fn run_server(&mut self, at: u8, args: &[&str]) -> Result<()> {
        self.spawn_server(at, args)?;
        self.wait_serving(at)
    }

    /// Starts a master without waiting for it.
    ///
    /// # Errors
    /// Fails if it cannot be started.
    pub fn spawn_server(&mut self, at: u8, args: &[&str]) -> Result<()> {
        let cache = plugin_cache()?;
        let policies = repository().join("policies");
        let (cache, policies) = (cache.to_string_lossy(), policies.to_string_lossy());
        self.spawn(at, "server", &[&["--plugin-cache", &cache, "--policies", &policies], args].concat())
    }

    fn wait_serving(&mut self, at: u8) -> Result<()> {
        within(START, "the API to be ready", || {
            if let Some(status) =
                self.machine_mut(at)?.process.as_mut().and_then(|p| p.try_wait().ok().flatten())
            {
                bail!("the server ended: {status}");
            }
            let kubeconfig = self.data(at).join("admin.kubeconfig");
            Ok((kubeconfig.is_file() && self.try_kubectl(at, &["get", "--raw", "/readyz"])?.success)
                .then_some(()))
        })
        .with_context(|| self.log_tail(at))
    }

    /// Starts `orlop` on a host.
    ///
    /// # Errors
    /// Fails if it cannot be started.
    pub fn spawn(&mut self, at: u8, role: &str, args: &[&str]) -> Result<()> {
        let (address, data) = (self.lan.address(at), self.data(at));
        let mut command = self.lan.command(at, binary()?);
        let bootstrap = if at == 0 { self.bootstrap_args.clone() } else { Vec::new() };
        let serving = if role == "server" { self.serving.clone() } else { Vec::new() };
        let node_args = self.node_args.clone();
        let machine = self.machine_mut(at)?;
        let log = File::options().create(true).append(true).open(machine.directory.join("log"))?;
        command.arg(role).arg("--data-dir").arg(data).args(["--runtime=runc", crate::ANY_DISK]);
        if !args.contains(&"--node-name") {
            command.args(["--node-name", &machine.name]);
        }
        if !args.contains(&"--node-ip") {
            command.arg(format!("--node-ip={address}"));
        }
        command.args(args).args(bootstrap).args(serving).args(node_args);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        machine.process = Some(command.spawn().context("cannot start orlop")?);
        Ok(())
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for at in 0..self.lan_size() {
            if std::thread::panicking() {
                eprintln!("{}", self.log_tail(at));
            }
            let _ = self.kill(at);
        }
        for at in 0..self.lan_size() {
            match self.orlop(at, &["reset", "--kill"]) {
                Ok(out) if out.success => {}
                Ok(out) => eprintln!("`orlop reset` failed: {}{}", out.stdout, out.stderr),
                Err(error) => eprintln!("`orlop reset` failed: {error:#}"),
            }
        }
    }
}

impl Machines {
    fn lan_size(&self) -> u8 {
        u8::try_from(self.machines.len()).unwrap_or(u8::MAX)
    }

    /// The address of a machine.
    #[must_use]
    pub fn address(&self, at: u8) -> Ipv4Addr {
        self.lan.address(at)
    }

    /// The folder of all machines.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }
}
