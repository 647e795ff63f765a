use super::*;
use tempfile::TempDir;

fn new(language: &str, kind: Kind) -> (TempDir, PathBuf) {
    let parent = tempfile::tempdir().unwrap();
    let origin = Origin::Template { language: language.to_owned(), kind };
    let new = New { name: "a".into(), origin, parent: parent.path().into(), sdk: None, reserved: Vec::new() };
    let (directory, _) = new.make().unwrap();
    (parent, directory)
}

fn read(path: PathBuf) -> String {
    fs::read_to_string(path).unwrap()
}

#[test]
fn an_edited_copy_is_replaced_and_kept() {
    for (language, entry, file) in [
        ("go", "sdk", "sdk/go.mod"),
        ("go", "wit", "wit/added.wit"),
        ("rust", "sdk", "sdk/src/lib.rs"),
        ("rust-handlers", "sdk", "sdk/handlers/src/added.rs"),
        ("c", "lifecycle.c", "lifecycle.c"),
    ] {
        let (_parent, directory) = new(language, Kind::Controller);
        assert_eq!(upgrade(&directory).unwrap().backup, None, "{language}");
        let original = fs::read(directory.join(file)).ok();

        for edit in ["first", "second"] {
            fs::write(directory.join(file), edit).unwrap();
            assert_eq!(upgrade(&directory).unwrap().changes, [Change::Replaced(entry.to_owned())]);
            assert_eq!(fs::read(directory.join(file)).ok(), original);
        }
        assert_eq!(read(directory.join(".orlop-backup/1").join(file)), "first");
        assert_eq!(read(directory.join(".orlop-backup/2").join(file)), "second");
        assert_eq!(upgrade(&directory).unwrap().changes, []);
    }
}

#[test]
fn an_interrupted_upgrade_is_completed() {
    let (_parent, directory) = new("go", Kind::Scheduler);
    let world = read(directory.join("wit/go.wit"));
    Backup::new(&directory).remove("wit").unwrap();

    upgrade(&directory).unwrap();
    assert_eq!(read(directory.join("wit/go.wit")), world);
}

#[test]
fn the_target_of_a_link_is_not_changed() {
    let (parent, directory) = new("go", Kind::Admission);
    let shared = parent.path().join("shared");
    fs::rename(directory.join("sdk"), &shared).unwrap();
    fs::write(shared.join("go.mod"), "edited").unwrap();
    std::os::unix::fs::symlink(&shared, directory.join("sdk")).unwrap();

    upgrade(&directory).unwrap();
    assert_eq!(read(shared.join("go.mod")), "edited");
    assert_ne!(read(directory.join("sdk/go.mod")), "edited");
}

#[test]
fn a_written_manifest_gets_the_version_of_the_world() {
    let (_parent, directory) = new("c", Kind::Admission);
    let current = read(directory.join(MANIFEST));
    fs::write(directory.join(MANIFEST), current.replace("admission@2.0.0", "admission@1.0.0")).unwrap();

    let changes = upgrade(&directory).unwrap().changes;
    assert!(matches!(changes[..], [Change::Replaced(_), Change::World { .. }]), "{changes:?}");
    assert_eq!(read(directory.join(MANIFEST)), current);
}
