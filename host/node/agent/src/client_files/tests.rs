//! Tests with a small program of the host in place of the node's binary.

use super::*;
use std::process::Command;

struct Host {
    dir: tempfile::TempDir,
}

impl Host {
    fn with(program: &str) -> Self {
        let host = Self { dir: tempfile::tempdir().unwrap() };
        host.install(program);
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Another process writes the file, because a child of this one could inherit it and make it busy.
    fn install(&self, program: &str) {
        let status = Command::new("install").args(["-m", "700", program]).arg(self.path("binary")).status();
        assert!(status.unwrap().success());
    }

    /// Each call is a new start of the agent.
    async fn mount(&self, pod: &str, others: &[Mount]) -> Result<Mount, ClientError> {
        ClientFiles::new(&self.path("binary"), &self.path("node")).mount(&self.path(pod), others).await
    }

    async fn binary_of(&self, pod: &str) -> PathBuf {
        self.mount(pod, &[]).await.unwrap().host_path.join("orlop")
    }
}

fn inode(path: &Path) -> u64 {
    path.metadata().unwrap().ino()
}

#[tokio::test]
async fn pods_share_one_read_only_copy_that_every_user_can_run() {
    let host = Host::with("/bin/true");
    let mount = host.mount("a", &[]).await.unwrap();
    assert!(mount.readonly);

    let mode = |name: &str| mount.host_path.join(name).metadata().unwrap().mode() & 0o7777;
    assert_eq!([".", "orlop", "loader", "libc.so.6"].map(mode), [0o755, 0o555, 0o555, 0o555]);

    let copy = inode(&mount.host_path.join("orlop"));
    assert_eq!(inode(&host.binary_of("b").await), copy);
    assert_ne!(inode(&host.path("binary")), copy);
}

#[tokio::test]
async fn a_pod_keeps_its_version_during_an_upgrade() {
    let host = Host::with("/bin/true");
    host.binary_of("old").await;
    host.install("/bin/cat");

    let new = host.binary_of("new").await;
    assert!(fs::read(new).unwrap() == fs::read("/bin/cat").unwrap());

    let old = host.binary_of("old").await;
    assert!(fs::read(&old).unwrap() == fs::read("/bin/true").unwrap());
    assert_eq!(old.metadata().unwrap().nlink(), 1, "the old copy ends with its pod");
}

#[tokio::test]
async fn an_interrupted_attempt_is_repeated() {
    let host = Host::with("/bin/true");
    fs::create_dir_all(host.path("a/client.new")).unwrap();
    fs::write(host.path("a/client.new/orlop"), "").unwrap();

    assert!(host.binary_of("a").await.metadata().unwrap().len() > 0);
}

#[tokio::test]
async fn a_mount_that_would_stop_the_container_is_refused() {
    let host = Host::with("/bin/true");
    for (path, readonly, is_refused) in [
        ("/orlop/client/", false, true),
        ("/orlop/client/orlop", false, true),
        ("/orlop", true, true),
        ("/orlop", false, false),
        ("/orlop/clients", true, false),
    ] {
        let other = Mount { container_path: path.to_owned(), readonly, ..Mount::default() };
        let result = host.mount("a", &[other]).await;
        assert_eq!(matches!(result, Err(ClientError::Conflict { .. })), is_refused, "{path}");
    }
}
