use super::*;
use std::fs;

const VOLUME: &str = "pvc-5d0c3a1e-8c55-4f0b-9d54-0a4f6f0f7a11";

/// Starts a node as far as its identity is concerned.
fn start(data: &Path, name: Option<&str>, volumes: Option<&Path>) -> Result<NodeConfig> {
    let layout = Layout::new(data)?;
    let mut identity = Identity::resume(&layout, name)?;

    let mut config = NodeConfig::new(&identity.name, [192, 0, 2, 1].into(), layout.node());
    config.local_path_dir = volumes.map_or_else(|| layout.data().join("volumes"), Path::to_owned);
    identity.locate_volumes(&mut config);

    fs::create_dir_all(layout.node())?;
    identity.store_or_warn(&layout);
    Ok(config)
}

fn warnings(config: &NodeConfig) -> String {
    config.warnings.borrow().iter().cloned().collect()
}

#[test]
fn a_node_keeps_its_name_until_it_is_reset() {
    let data = tempfile::tempdir().unwrap();
    let name =
        |flag| start(data.path(), flag, None).map(|config| config.node_name).map_err(|e| e.to_string());

    assert_eq!(name(Some("first")).unwrap(), "first");
    assert_eq!(name(None).unwrap(), "first", "the hostname does not count");
    assert!(name(Some("second")).unwrap_err().contains("this is the node first"));

    fs::remove_dir(data.path().join("node")).unwrap();
    let volume = data.path().join("volumes").join(VOLUME);
    fs::create_dir_all(&volume).unwrap();
    let renamed = start(data.path(), Some("second"), None).unwrap();
    assert_eq!(renamed.node_name, "second");
    assert_eq!(warnings(&renamed), "");
    assert!(volume.exists());
}

#[test]
fn volumes_follow_a_data_directory_that_was_reset() {
    let dir = tempfile::tempdir().unwrap();
    let old = dir.path().join("old");
    let new = dir.path().join("new");
    start(&old, Some("a"), None).unwrap();
    fs::rename(&old, &new).unwrap();
    fs::create_dir_all(old.join("volumes").join(VOLUME)).unwrap();

    let error = start(&new, None, None).err().unwrap().to_string();
    assert!(error.contains("orlop reset --keep-images"), "{error}");

    fs::remove_dir(new.join("node")).unwrap();
    let config = start(&new, None, None).unwrap();
    assert_eq!(config.moved_volume_dirs, [old.join("volumes")]);
    assert!(warnings(&config).contains("old/volumes still holds"));

    fs::create_dir_all(new.join("volumes").join(VOLUME)).unwrap();
    assert_eq!(warnings(&start(&new, None, None).unwrap()), "");

    fs::remove_dir(new.join("volumes").join(VOLUME)).unwrap();
    assert_eq!(warnings(&start(&new, None, None).unwrap()), "", "its PVC was deleted");
}

#[test]
fn the_original_does_not_start_after_its_copy() {
    let dir = tempfile::tempdir().unwrap();
    let old = dir.path().join("old");
    let new = dir.path().join("new");
    start(&old, Some("a"), None).unwrap();

    fs::create_dir(&new).unwrap();
    fs::copy(old.join("identity.json"), new.join("identity.json")).unwrap();
    start(&new, None, None).unwrap();

    let error = start(&old, None, None).err().unwrap().to_string();
    assert!(error.contains("which has newer data"), "{error}");
}

#[test]
fn volumes_in_an_earlier_directory_are_reported_even_if_they_were_copied() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let disk = dir.path().join("disk");
    start(&data, Some("a"), None).unwrap();
    for directory in [&data.join("volumes"), &disk] {
        fs::create_dir_all(directory.join(VOLUME)).unwrap();
    }

    let config = start(&data, None, Some(&disk)).unwrap();
    assert!(config.moved_volume_dirs.is_empty());
    assert!(warnings(&config).contains("data/volumes still holds"));
}
