use super::adopt::{RunningMount, adopt};
use super::*;
use crate::volumes::{layout, memory, teardown};
use std::process::Command;

/// A host whose mounts are shared, as under systemd, or private. The volume is `volumes/v`.
struct Host {
    dir: tempfile::TempDir,
    volumes: VolumesInUse,
    path: PathBuf,
}

fn pod(name: &str) -> PodName {
    PodName { uid: name.to_owned(), name: format!("shop/{name}") }
}

impl Host {
    fn new(propagation: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        memory::mount_at(dir.path(), 64 << 20).unwrap();
        let volumes = VolumesInUse::new(dir.path(), &dir.path().join("run"));
        let host = Self { path: dir.path().join("volumes/v"), volumes, dir };

        host.sh(&format!("mount --make-{propagation} .; mkdir -p volumes/v/sub; echo rows >volumes/v/sub/f"));
        host
    }

    /// Puts the volume on an ext4 disk.
    fn with_disk() -> Self {
        let host = Self::new("shared");
        host.sh("truncate -s 8M disk; /sbin/mkfs.ext4 -q -I 256 -d volumes disk; mount -o loop disk volumes");
        host
    }

    fn sh(&self, script: &str) {
        let output = Command::new("sh").args(["-ec", script]).current_dir(&self.dir).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    fn start(&self, name: &str, sub: &str) {
        self.volumes.acquire(&self.path, Path::new(sub), &pod(name), None).unwrap();
    }

    fn stop(&self, name: &str) {
        self.volumes.compare(&self.path, |uid| uid == name).unwrap();
    }

    fn reboot(&self) {
        teardown::remove_tree(&self.dir.path().join("run")).unwrap();
        self.sh(r#"sed -i 's/"bootId": "/&earlier-/' volumes-in-use/*.json"#);
    }

    fn conflict(&self) -> Option<String> {
        match self.volumes.check(&self.path) {
            Err(InUseError::Replaced(conflict)) => Some(conflict.cause),
            other => other.map(|()| None).unwrap(),
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let _ = teardown::remove_tree(self.dir.path());
    }
}

/// Ways to replace the volume, each with the way back.
const MOVES: [(&str, &str); 5] = [
    ("mount -t tmpfs new volumes; mkdir -p volumes/v/sub", "umount volumes"),
    ("mount -t tmpfs new volumes/v; mkdir volumes/v/sub", "umount volumes/v"),
    ("mv volumes old; cp -a old volumes", "mv volumes new; mv old volumes"),
    ("mv volumes old; cp -a old new; ln -s new volumes", "ln -sfn old volumes"),
    ("mv volumes old", "mv old volumes"),
];

#[test]
fn a_replaced_volume_is_blocked_until_its_copy_is_put_back() {
    for (replace, put_back) in MOVES {
        for (propagation, sub) in [("shared", ""), ("private", ""), ("shared", "sub"), ("shared", "./sub/f")]
        {
            let host = Host::new(propagation);
            host.start("db", sub);
            assert_eq!(host.conflict(), None);

            host.sh(replace);
            host.stop("db");
            let cause = host.conflict().expect(replace);
            assert!(host.volumes.acquire(&host.path, Path::new(sub), &pod("next"), None).is_err());
            assert!(host.volumes.check_unless_lost(&host.path).is_err());

            let pin = cause.split_once("mounted at ").unwrap().1.split_once(';').unwrap().0;
            host.sh(&format!("grep -rq rows {pin}"));
            host.sh(put_back);
            assert_eq!(host.conflict(), None, "{put_back}");
        }
    }
}

#[test]
fn a_volume_whose_pods_have_stopped_can_be_moved() {
    for (replace, _) in MOVES {
        let host = Host::new("shared");
        host.start("db", "");
        host.start("web", "sub");
        host.stop("db");
        host.volumes.release_all().unwrap();

        host.sh(&format!("{replace}; ! grep $PWD/run /proc/mounts"));
        assert_eq!(host.conflict(), None);
    }
}

#[test]
fn the_other_copy_is_accepted_only_after_the_pods_have_stopped() {
    let host = Host::new("shared");
    host.start("db", "");
    host.start("web", "");
    assert!(matches!(host.volumes.accept(&host.path), Err(InUseError::NotReplaced(_))));

    host.sh("mv volumes old; cp -a old volumes");
    host.stop("db");
    let refused = host.volumes.accept(&host.path);
    assert!(matches!(refused, Err(InUseError::StillInUse { pods }) if pods == "shop/web"));

    host.volumes.release_all().unwrap();
    assert_eq!(host.volumes.accept(&host.path.join("")).unwrap(), ["/old/v on tmpfs"]);
    assert_eq!(host.conflict(), None);
    host.sh("grep -q rows old/v/sub/f");
}

#[test]
fn another_device_number_after_a_reboot_is_no_conflict() {
    let host = Host::with_disk();
    host.start("db", "");
    host.reboot();

    host.sh("cp disk renumbered; mount -o loop renumbered volumes");
    assert_eq!(host.conflict(), None);
}

#[test]
fn a_tmpfs_that_is_empty_after_a_reboot_is_no_conflict() {
    let host = Host::new("shared");
    host.start("db", "");
    host.reboot();

    host.sh("rm -r volumes; mkdir -p volumes/v");
    assert_eq!(host.conflict(), None);
    assert!(host.volumes.is_in_memory(&host.path).unwrap());
}

#[test]
fn a_replacement_that_no_agent_has_seen_is_found_after_a_power_cut() {
    let host = Host::with_disk();
    host.start("db", "");
    host.sh("umount --lazy volumes");
    host.reboot();

    assert!(host.conflict().unwrap().contains("their copy is /v on /dev/loop"));
    assert!(!host.volumes.is_in_memory(&host.path).unwrap());
    host.sh("mount -o loop disk volumes");
    assert_eq!(host.conflict(), None);
}

#[test]
fn a_clone_of_the_disk_stays_blocked_after_a_reboot() {
    let host = Host::with_disk();
    host.start("db", "");
    host.sh("cp disk clone; mount -o loop clone volumes");
    assert!(host.conflict().is_some());

    host.reboot();
    assert!(host.conflict().is_some());
    host.volumes.accept(&host.path).unwrap();
}

#[test]
fn a_lost_volume_can_be_restored_without_a_choice() {
    let host = Host::with_disk();
    host.start("db", "");
    host.sh("rm -r volumes/v");
    assert_eq!(host.conflict(), None);
    host.stop("db");
    assert_eq!(host.conflict(), None);

    host.sh("mkdir volumes/v");
    host.start("db", "");
    host.reboot();
    host.sh("umount --lazy volumes; rm -r volumes/v");
    assert!(host.conflict().is_some());
    host.volumes.check_unless_lost(&host.path).unwrap();
    assert_eq!(host.conflict(), None);
}

#[test]
fn a_sub_path_may_be_renamed_only_while_a_pod_can_do_that() {
    let rename = "mv volumes/v/sub volumes/v/old; mkdir volumes/v/sub";
    let mount = "mount -t tmpfs new volumes/v/sub";

    for (change, has_parent, is_conflict) in
        [(rename, true, false), (rename, false, true), (mount, true, true)]
    {
        let host = Host::new("shared");
        host.start("db", "sub");
        if has_parent {
            host.start("admin", "");
        }

        host.sh(change);
        host.stop("admin");
        assert_eq!(host.conflict().is_some(), is_conflict, "{change} {has_parent}");
    }
}

#[test]
fn a_damaged_record_blocks_only_its_volume() {
    let host = Host::new("shared");
    host.start("db", "");
    host.sh("truncate -s 9 volumes-in-use/*; mkdir volumes/other");

    assert!(matches!(host.volumes.check(&host.path), Err(InUseError::Record(_))));
    assert_eq!(host.volumes.conflicts().unwrap().len(), 1);
    host.volumes.acquire(&host.path.with_file_name("other"), Path::new(""), &pod("web"), None).unwrap();
}

#[test]
fn a_container_without_a_record_is_compared_by_its_mounts() {
    for sub in ["", "sub"] {
        for is_replaced in [false, true] {
            let host = Host::new("private");
            let mount_path = host.dir.path().join("container");
            layout::mirror(&host.path.join(sub), &mount_path).unwrap();
            if is_replaced {
                host.sh("mv volumes old; cp -a old volumes");
            }

            let volume = host.path.clone();
            let mount = RunningMount { pod: pod("db"), container_id: String::new(), volume, mount_path };
            let mut entry = Entry::lock(&host.volumes, &host.path).unwrap();
            adopt(&mut entry, &mount, &[std::process::id().to_string()]).unwrap();
            assert!(entry.is_used_by("db"));

            drop(entry);
            assert_eq!(host.conflict().is_some(), is_replaced, "{sub}");
        }
    }
}

#[test]
fn a_volume_may_be_replaced_while_an_earlier_release_runs() {
    let host = Host::new("private");
    host.start("db", "");
    host.start("db", "sub");

    host.sh("mv volumes/v volumes/aside; cp -a volumes/aside volumes/v");
    host.volumes.forget_directories().unwrap();
    host.start("db", "");
    host.stop("db");

    host.sh("mv volumes/v volumes/new; mv volumes/aside volumes/v");
    assert!(host.conflict().unwrap().contains("pods have since used"));
}

#[test]
fn a_return_to_an_earlier_copy_waits_for_the_later_one_or_a_choice() {
    for sub in ["", "sub"] {
        let host = Host::new("shared");
        host.start("db", sub);
        host.volumes.release_all().unwrap();
        host.sh(
            "truncate -s 8M disk; /sbin/mkfs.ext4 -q -I 256 -d volumes/v disk; mount -o loop disk volumes/v",
        );
        host.start("db", sub);
        host.volumes.release_all().unwrap();

        host.sh("umount volumes/v");
        host.reboot();
        assert!(host.conflict().unwrap().contains("pods have since used / on /dev/loop"));
        assert!(host.volumes.acquire(&host.path, Path::new("other"), &pod("db"), None).is_err());
        host.sh("mount -o loop disk volumes/v");
        assert_eq!(host.conflict(), None);

        host.sh("umount volumes/v");
        assert_eq!(host.volumes.accept(&host.path).unwrap().len(), 1);
        host.start("db", sub);
        host.sh("mount -o loop disk volumes/v");
        let remedy = &host.volumes.conflicts().unwrap()[0].remedy;
        assert!(remedy.contains("compare both") && !remedy.contains("latest files"), "{remedy}");
    }
}

#[test]
fn a_sub_path_whose_new_disk_is_missing_waits_for_it_or_a_choice() {
    for sub in ["sub", "sub/below"] {
        let host = Host::new("shared");
        host.sh("mkdir volumes/v/sub/below volumes/v/other");
        host.start("db", sub);
        host.volumes.release_all().unwrap();
        host.sh("truncate -s 8M disk; /sbin/mkfs.ext4 -q -I 256 -d volumes/v/sub disk");
        host.sh("rmdir volumes/v/sub/below; mount -o loop disk volumes/v/sub");
        host.start("db", sub);
        host.volumes.release_all().unwrap();

        host.sh("umount volumes/v/sub");
        host.reboot();
        assert!(host.conflict().unwrap().contains("volumes/v/sub leads to an earlier copy"));
        assert!(host.volumes.acquire(&host.path, Path::new(sub), &pod("db"), None).is_err());
        host.start("web", "other");
        host.sh("mount -o loop disk volumes/v/sub");
        assert_eq!(host.conflict(), None);

        host.sh("umount volumes/v/sub");
        assert_eq!(host.volumes.accept(&host.path).unwrap().len(), 1);
        assert_eq!(host.conflict(), None);
    }
}

#[test]
fn a_pod_may_rename_an_earlier_sub_path_back() {
    let host = Host::new("shared");
    host.start("admin", "");
    host.start("web", "sub");
    host.sh("cd volumes/v; mv sub old; mkdir sub");
    host.start("web", "sub");

    host.sh("cd volumes/v; mv sub new; mv old sub");
    host.stop("admin");
    assert_eq!(host.conflict(), None);
}

#[test]
fn the_history_of_a_deleted_sub_path_is_dropped() {
    let host = Host::with_disk();
    host.sh("mkdir -p volumes/v/job-1/logs");
    host.start("job", "job-1/logs");
    host.stop("job");

    host.sh("umount volumes");
    assert_eq!(host.conflict(), None);
    host.sh("grep -q job-1 volumes-in-use/*.json; mount -o loop disk volumes; rm -r volumes/v/job-1");
    assert_eq!(host.conflict(), None);
    host.sh("! grep job-1 volumes-in-use/*.json");
}

#[test]
fn a_deleted_directory_is_a_conflict_only_if_a_copy_takes_its_place() {
    let host = Host::with_disk();
    host.start("cache", "sub");
    host.sh("rm -r volumes/v/sub");
    assert_eq!(host.conflict(), None);

    host.sh("mkdir volumes/v/sub");
    host.start("cache", "sub");
    host.sh("touch volumes/v/sub/f");
    assert_eq!(host.conflict(), None);

    host.sh("cp -a volumes/v/sub copy; rm -r volumes/v/sub");
    assert_eq!(host.conflict(), None);
    host.sh("mv copy volumes/v/sub");
    assert!(host.conflict().is_some());
}

#[test]
fn a_directory_that_is_removed_at_boot_is_no_conflict() {
    let host = Host::with_disk();
    host.start("db", "");
    host.reboot();

    host.sh("rm -r volumes/v");
    assert_eq!(host.conflict(), None);
}

#[test]
fn a_conflict_blocks_only_the_directory_that_has_two_copies() {
    for (directory, is_blocked) in [("volumes/v/sub", false), ("volumes/v", true)] {
        let host = Host::new("shared");
        host.start("web", "sub");
        host.sh(&format!("mv {directory} old; cp -a old {directory}"));

        let fails = |sub: &str| host.volumes.check_sub_path(&host.path, Path::new(sub)).is_err();
        assert!(fails("") && fails("./sub") && fails("sub/f"));
        assert_eq!(fails("db"), is_blocked);
    }
}

#[test]
fn a_stopped_node_reports_no_mount_of_the_other_copy() {
    let host = Host::new("shared");
    host.start("db", "");
    host.sh("mv volumes old; cp -a old volumes");

    let cause = &host.volumes.release_all().unwrap()[0].cause;
    assert!(cause.contains("/old/v on tmpfs, which you can mount"), "{cause}");
}

#[test]
fn format_1_is_read() {
    let text = r#"{"format": 1, "path": "/v", "bootId": "b", "directories": {"": {
        "inode": {"number": 12, "created": {"secs_since_epoch": 1, "nanos_since_epoch": 2}},
        "isPersistent": true, "isAmbiguous": false, "location": {"source": "/dev/a", "path": "/v"},
        "pods": {"uid": "shop/db"}}}}"#;
    let record = VolumeRecord::decode(text.as_bytes(), Path::new("record")).unwrap();
    assert_eq!(record.directories[Path::new("")].location.to_string(), "/v on /dev/a");
}
