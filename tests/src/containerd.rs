//! A private containerd for one test, with all its directories inside the test's.

use crate::{NetNs, artifact, capture, eventually};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

const PAUSE: &str = "localhost/pause:1";

/// Stopped when dropped.
pub struct Containerd {
    dir: PathBuf,
    command: Command,
    process: Option<Child>,
}

impl Containerd {
    /// Starts containerd with a sandbox image. `with_cni` adds Debian's `bridge` plugin on 10.88.0.0/24.
    ///
    /// # Errors
    /// Fails if containerd is not installed, or does not start.
    pub fn new(netns: &NetNs, dir: &Path, with_cni: bool) -> Result<Self> {
        Self::with_command(netns.command("containerd"), dir, with_cni)
    }

    /// Like [`Self::new`], with a command that runs containerd in the caller's namespaces.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn with_command(mut command: Command, dir: &Path, with_cni: bool) -> Result<Self> {
        fs::create_dir_all(dir.join("net.d"))?;
        let at = dir.display();
        let packaged = if Path::new("/usr/lib/cni").exists() { "/usr/lib/cni" } else { "/usr/libexec/cni" };
        let programs = if with_cni { packaged.to_owned() } else { format!("{at}/bin") };
        let config = format!(
            r#"version = 2
root = "{at}/root"
state = "{at}/state"
disabled_plugins = ["io.containerd.internal.v1.opt"]
grpc.address = "{at}/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
restrict_oom_score_adj = true
netns_mounts_under_state_dir = true
cni = {{ bin_dir = "{programs}", conf_dir = "{at}/net.d" }}
"#
        );
        fs::write(dir.join("config.toml"), config)?;
        if with_cni {
            let ipam = json!({"type": "host-local", "subnet": "10.88.0.0/24", "dataDir": dir.join("ipam")});
            let network = json!({"cniVersion": "0.4.0", "name": "theirs", "type": "bridge", "isDefaultGateway": true, "ipam": ipam});
            fs::write(dir.join("net.d/10-theirs.conf"), network.to_string())?;
        }
        command.arg("--config").arg(dir.join("config.toml")).stderr(File::create(dir.join("log"))?);
        let mut this = Self { dir: dir.to_owned(), command, process: None };
        this.start()?;
        this.import_pause()?;
        Ok(this)
    }

    /// The path of its socket.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.dir.join("containerd.sock")
    }

    /// Starts it again after [`Self::kill`].
    ///
    /// # Errors
    /// If it does not start.
    pub fn start(&mut self) -> Result<()> {
        self.process = Some(self.command.spawn()?);
        let listens = eventually("containerd", || Ok(self.socket().exists().then_some(())));
        listens.with_context(|| fs::read_to_string(self.dir.join("log")).unwrap_or_default())
    }

    /// Sends SIGKILL and removes the socket. Containers keep running.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = (process.kill(), process.wait(), fs::remove_file(self.socket()));
        }
    }

    /// Imports the test image with a different command, in the format of `docker save`.
    fn import_pause(&self) -> Result<()> {
        let dir = self.dir.join("pause");
        fs::create_dir(&dir)?;
        let run = |command: &mut Command| {
            let out = capture(command.current_dir(&dir))?;
            ensure!(out.success, "{command:?}: {}", out.stderr);
            Ok(())
        };
        run(Command::new("tar").arg("-xf").arg(artifact("ORLOP_TEST_IMAGE", "orlop/busybox.tar")?))?;
        let read = |name: &str| -> Result<Value> { Ok(serde_json::from_slice(&fs::read(dir.join(name))?)?) };
        let blob =
            |of: &Value| format!("blobs/{}", of["digest"].as_str().unwrap_or_default().replace(':', "/"));
        let manifest = read(&blob(&read("index.json")?["manifests"][0]))?;
        let (mut config, layer) = (read(&blob(&manifest["config"]))?, blob(&manifest["layers"][0]));
        config["config"]["Cmd"] = json!(["sleep", "86400"]);
        fs::write(dir.join("config.json"), config.to_string())?;
        fs::write(
            dir.join("manifest.json"),
            json!([{"Config": "config.json", "RepoTags": [PAUSE], "Layers": [layer]}]).to_string(),
        )?;
        run(Command::new("tar").args(["-cf", "pause.tar", "manifest.json", "config.json", &layer]))?;
        run(Command::new("ctr").arg("-a").arg(self.socket()).args([
            "-n",
            "k8s.io",
            "images",
            "import",
            "pause.tar",
        ]))
    }
}

impl Drop for Containerd {
    fn drop(&mut self) {
        self.kill();
    }
}
