use super::*;
use crate::volumes::local_path::archive::extract;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// The limits with which a snapshot is taken, and with which the volume is read directly.
const SNAPSHOT: Duration = Duration::from_secs(300);
const DIRECT: Duration = Duration::ZERO;

fn sh(directory: &Path, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout.escape_ascii().to_string()
}

struct Volume {
    path: PathBuf,
    restored: PathBuf,
    _dir: tempfile::TempDir,
}

/// Runs a function when the first part of an archive arrives.
struct Output<F>(Vec<u8>, Option<F>);

impl<F: FnOnce()> Write for Output<F> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if let Some(function) = self.1.take() {
            function();
        }
        self.0.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Volume {
    fn new(script: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        sh(dir.path(), &format!("mkdir volume restored; cd volume; {script}"));
        Self { path: dir.path().join("volume"), restored: dir.path().join("restored"), _dir: dir }
    }

    /// Exports the volume while a script runs in it, and restores it. Returns the warning.
    fn copy(&self, limit: Duration, meanwhile: &str) -> Option<String> {
        let mut output = Output(Vec::new(), Some(|| drop(sh(&self.path, meanwhile))));
        // The test host's own disk may be nearly full.
        let eviction = Eviction { thresholds: Vec::new(), ..Eviction::default() };
        let report = run(&self.path, &Writers::default(), limit, &eviction, drop, &mut output).unwrap();
        extract(&self.restored, output.0.as_slice()).unwrap();
        report.warning
    }
}

#[test]
fn every_kind_of_file_is_restored() {
    let script = r#"mkdir -pm 2750 d/e; echo a >'d/a b'; chown -R 3000000000:7 d; chmod 4755 d/a*; ln d/a* hard
        ln -s /etc link; ln -s nowhere d/dangling; mkfifo pipe; mknod null c 1 3; touch -d '1960-01-01 1:2:3.4' empty
        truncate -s 1M holes blank; echo b >>holes; truncate -s 3M holes; echo c >>holes
        echo d >"$(printf 'ü\377\n=')"; echo e >äö; for n in $(seq 85 95) 255; do echo $n >$(printf %0${n}d 1); done"#;
    let describe = r"find . -printf '%p %M %U:%G %n %T@ %l\n' -type f -exec md5sum {} + | LC_ALL=C sort
        stat -c %t:%T null; stat -c %b blank";

    for limit in [SNAPSHOT, DIRECT] {
        let volume = Volume::new(script);
        xattr::set(volume.path.join("hard"), "user.a=b", b"\0\n").unwrap();
        assert_eq!(volume.copy(limit, ""), None);
        assert_eq!(sh(&volume.restored, describe), sh(&volume.path, describe));
        assert_eq!(xattr::get(volume.restored.join("hard"), "user.a=b").unwrap().unwrap(), b"\0\n");
    }
}

#[test]
fn a_file_that_changes_is_taken_from_the_snapshot_or_reported() {
    for change in ["echo next >dump.sql", "echo next 1<>dump.sql", "rm dump.sql"] {
        let volume = Volume::new("head -c 4M /dev/urandom >dump.sql");
        let before = fs::read(volume.path.join("dump.sql")).unwrap();
        assert_eq!(volume.copy(SNAPSHOT, change), None);
        assert!(fs::read(volume.restored.join("dump.sql")).unwrap() == before);

        fs::write(volume.path.join("dump.sql"), before).unwrap();
        assert!(volume.copy(DIRECT, change).unwrap().contains("copied: ./dump.sql"));
    }
}

#[test]
fn a_directory_that_becomes_a_symlink_is_not_followed() {
    let volume = Volume::new(
        "mkdir d ../host; head -c 4M /dev/urandom | tee d/a >d/b; echo x | tee ../host/a >../host/b",
    );
    assert!(volume.copy(DIRECT, "rm -r d; ln -s ../host d").is_some());
    assert_eq!(sh(&volume.restored, "find . -type f -printf %s"), "4194304");
}

#[test]
fn paths_that_are_too_long_are_reported_and_the_rest_is_restored() {
    let volume = Volume::new(
        "echo text >thesis; mkdir t; for i in $(seq 25); do
         mkdir u; mv t u/$(printf %0200d 1); mv u t; for n in $(seq 68 74); do echo >t/$(printf %0${n}d 1); done; done",
    );
    assert!(volume.copy(SNAPSHOT, "").unwrap().contains("too long"));
    assert!(volume.restored.join("thesis").exists());
}

#[test]
fn a_snapshot_may_use_the_free_space_above_the_eviction_threshold() {
    let disk = tempfile::tempdir().unwrap();
    crate::volumes::memory::mount_at(disk.path(), 100 << 20).unwrap();
    sh(disk.path(), "mkdir volume; head -c 3M /dev/urandom >volume/table; fallocate -l 82M other");
    let volume = disk.path().join("volume");

    let is_reliable = |threshold: &str| {
        let eviction = Eviction { thresholds: vec![threshold.parse().unwrap()], ..Eviction::default() };
        let output = Output(Vec::new(), Some(|| drop(sh(&volume, "echo row 1<>table"))));
        run(&volume, &Writers::default(), SNAPSHOT, &eviction, drop, output).unwrap().warning.is_none()
    };
    let results = ["nodefs.available<10%", "nodefs.available<13%", "imagefs.available<13Mi"].map(is_reliable);

    crate::volumes::teardown::remove_tree(disk.path()).unwrap();
    assert_eq!(results, [true, false, false]);
}
