use super::*;

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("a typo")]
    Typo,
}

fn load(file: &PolicyFile) -> Result<String, Error> {
    file.load(|text| match text {
        Some("typo") => Err(Error::Typo),
        text => Ok(text.unwrap_or("built-in").to_owned()),
    })
}

/// Loads a change, which only the second poll may report.
fn reload(file: &PolicyFile) -> Result<String, Error> {
    let now = Instant::now();
    assert!(!file.has_changed_at(now) && file.has_changed_at(now + POLL_INTERVAL));
    let loaded = load(file);
    assert!(!file.has_changed_at(now + POLL_INTERVAL));
    loaded
}

#[test]
fn a_file_is_created_swapped_broken_and_removed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("policy.yaml");
    let file = PolicyFile::new(path.clone());
    assert_eq!(load(&file).unwrap(), "built-in");

    for text in ["ann", "bob"] {
        fs::write(&path, text).unwrap();
        fs::File::open(&path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        assert_eq!(reload(&file).unwrap(), text);
    }

    fs::write(&path, "typo").unwrap();
    assert!(reload(&file).is_err());
    assert!(file.problem().unwrap().ends_with("policy.yaml is rejected: a typo"));

    fs::remove_file(&path).unwrap();
    assert_eq!(reload(&file).unwrap(), "built-in");
    assert_eq!(file.problem(), None);

    std::os::unix::fs::symlink("unmounted", &path).unwrap();
    assert!(matches!(reload(&file), Err(Error::Read(_))));
}

#[test]
fn the_last_valid_version_applies_until_its_copy_is_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("policy.yaml");
    let copy = directory.path().join("copies/policy.yaml");
    let file = PolicyFile::with_copy(path.clone(), copy.clone());
    fs::write(&path, "strict").unwrap();
    load(&file).unwrap();
    fs::write(&path, "typo").unwrap();
    reload(&file).unwrap_err();

    fs::remove_file(&path).unwrap();
    assert_eq!(reload(&file).unwrap(), "strict");
    let restarted = PolicyFile::with_copy(path, copy.clone());
    assert_eq!(load(&restarted).unwrap(), "strict");
    assert!(restarted.problem().unwrap().contains("is missing"));

    fs::remove_file(copy).unwrap();
    assert_eq!(reload(&restarted).unwrap(), "built-in");
}

#[test]
fn a_version_that_cannot_be_copied_is_remembered() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("policy.yaml");
    let obstacle = directory.path().join("copies");
    let file = PolicyFile::with_copy(path.clone(), obstacle.join("policy.yaml"));
    fs::write(&obstacle, "").unwrap();
    fs::write(&path, "strict").unwrap();
    load(&file).unwrap();
    assert!(file.problem().unwrap().starts_with("cannot copy"));

    fs::remove_file(path).unwrap();
    fs::remove_file(obstacle).unwrap();
    assert_eq!(reload(&file).unwrap(), "strict");
    assert!(file.copy().unwrap().exists());
}

#[test]
fn a_file_is_not_loaded_until_its_writer_has_closed_it() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("policy.yaml");
    let file = PolicyFile::new(path.clone());

    let mut writer = fs::File::create(path).unwrap();
    io::Write::write_all(&mut writer, b"lax").unwrap();
    reload(&file).unwrap_err();
    assert!(file.problem().unwrap().contains("open for writing"));

    drop(writer);
    assert_eq!(reload(&file).unwrap(), "lax");
}

#[test]
fn an_aborted_copy_does_not_replace_the_last_valid_version() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("policy.yaml");
    let copy = directory.path().join("copy.yaml");
    let file = PolicyFile::with_copy(path.clone(), copy.clone());
    fs::write(&path, "lax\nstrict\n").unwrap();
    load(&file).unwrap();

    fs::write(&path, "lax\nstr").unwrap();
    reload(&file).unwrap_err();
    assert!(file.problem().unwrap().contains("cut off"));
    load(&PolicyFile::with_copy(path.clone(), copy)).unwrap_err();

    fs::remove_file(path).unwrap();
    assert_eq!(reload(&file).unwrap(), "lax\nstrict\n");
}

#[test]
fn a_file_with_the_other_extension_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let file = PolicyFile::new(directory.path().join("plugins.yaml"));
    assert_eq!(file.problem(), None);

    fs::write(directory.path().join("plugins.yml"), "").unwrap();
    assert!(file.problem().unwrap().contains("plugins.yml is ignored"));
}
