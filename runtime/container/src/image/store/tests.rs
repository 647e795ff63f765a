//! Tests loading the store from disk and tracking image use.

use super::*;

/// Creates a store with one layer that has no lease.
fn store(root: &Path) -> (ImageStore, Vec<u8>) {
    let store = ImageStore::open(root).unwrap();
    let layer = digest_of(b"layer");
    fs::create_dir(store.layers_dir().join(short(&layer))).unwrap();
    let config = serde_json::json!({"rootfs": {"diff_ids": [layer]}}).to_string().into_bytes();
    (store, config)
}

fn image<'a>(config: &'a [u8], tag: &str, imported: bool) -> NewImage<'a> {
    let digests = vec![format!("example.org/{tag}@{}", digest_of(config))];
    NewImage {
        config,
        manifest: None,
        tags: vec![format!("example.org/{tag}:1")],
        digests,
        size: 1,
        imported,
    }
}

/// `index-1.json` was written before images had an origin.
#[test]
fn an_index_of_the_first_release_is_read() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("index.json"), include_bytes!("index-1.json")).unwrap();
    assert!(ImageStore::open(dir.path()).unwrap().list().is_empty(), "its layer is missing");
    let index: IndexFile = serde_json::from_slice(include_bytes!("index-1.json")).unwrap();
    fs::create_dir(dir.path().join("layers").join(short(&index.images[0].layers[0]))).unwrap();
    let store = ImageStore::open(dir.path()).unwrap();
    let found = store.find("busybox").unwrap().unwrap();
    assert_eq!(found.layers.len(), 1);
    assert_eq!(found.config.cmd, ["sh"]);
    let seen = store.to_cri(&found);
    assert_eq!((seen.pinned, seen.used_at), (true, 0), "it may have been imported");
    let (store, config) = self::store(dir.path());
    store.commit(image(&config, "app", false)).unwrap();
    let written: serde_json::Value =
        serde_json::from_slice(&fs::read(dir.path().join("index.json")).unwrap()).unwrap();
    let before: serde_json::Value = serde_json::from_slice(include_bytes!("index-1.json")).unwrap();
    assert_eq!(written["version"], before["version"]);
    let images = written["images"].as_array().unwrap();
    assert!(images.contains(&before["images"][0]), "an older program reads it as it was");
}

#[test]
fn records_uses_and_pins_imported_images() {
    let dir = tempfile::tempdir().unwrap();
    let (store, config) = store(dir.path());
    let pulled = store.commit(image(&config, "app", false)).unwrap();
    assert!(!store.to_cri(&pulled).pinned);
    let age = std::time::SystemTime::now() - std::time::Duration::from_secs(3600);
    let set_back = || File::open(store.blob_path(&pulled.id)).unwrap().set_modified(age).unwrap();
    let used = || store.to_cri(&pulled).used_at;
    set_back();
    let before = used();
    let (_, lease) = store.acquire("example.org/app:1").unwrap();
    assert!(used() > before + 3_500_000_000_000, "a container was made from it");
    drop(lease);
    set_back();
    let imported = store.commit(image(&config, "app", true)).unwrap();
    assert!(used() > before + 3_500_000_000_000, "it was brought again");
    assert_eq!(imported.id, pulled.id);
    assert!(store.to_cri(&imported).pinned);
    let reopened = ImageStore::open(dir.path()).unwrap();
    let again = reopened.commit(image(&config, "app", false)).unwrap();
    assert!(reopened.to_cri(&again).pinned, "a pull later does not say that there will be another");
}

#[test]
fn a_cleanup_keeps_only_the_imported_images() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("root");
    let (store, config) = store(&root.join("images"));
    let other_config = [&config[..], b"\n"].concat();
    let imported = store.commit(image(&config, "imported", true)).unwrap();
    store.commit(image(&other_config, "pulled", false)).unwrap();
    fs::write(root.join("cgroup-parent"), "/orlop").unwrap();
    let cleanup = || crate::cleanup_except_imported(&root, &dir.path().join("run")).unwrap();

    assert_eq!(cleanup(), 1);
    assert_eq!(fs::read_dir(&root).unwrap().count(), 1);
    let store = ImageStore::open(&root.join("images")).unwrap();
    assert_eq!(Vec::from_iter(store.list().iter().map(|image| &image.id)), [&imported.id]);

    store.remove(&imported.id).unwrap();
    assert_eq!(cleanup(), 0);
    assert!(!root.exists());
}

#[test]
fn a_damaged_index_or_blob_is_replaced_by_the_next_pull() {
    let dir = tempfile::tempdir().unwrap();
    let (store, config) = store(dir.path());
    let id = store.commit(image(&config, "app", false)).unwrap().id.clone();
    fs::write(dir.path().join("index.json"), "").unwrap();
    fs::write(store.blob_path(&id), "").unwrap();
    let store = ImageStore::open(dir.path()).unwrap();
    assert!(store.list().is_empty());
    store.commit(image(&config, "app", false)).unwrap();
    assert_eq!(store.blob(&id), Some(config));
    assert_eq!(ImageStore::open(dir.path()).unwrap().list().len(), 1);
}

#[test]
fn an_image_cannot_name_a_directory_as_its_layer() {
    let dir = tempfile::tempdir().unwrap();
    let store = ImageStore::open(&dir.path().join("images")).unwrap();
    for layer in [dir.path().to_str().unwrap(), "../..", "sha256:.././././././././././././"] {
        let config = serde_json::json!({"rootfs": {"diff_ids": [layer]}}).to_string().into_bytes();
        assert!(store.commit(image(&config, "app", false)).is_err(), "{layer}");
    }
}

#[test]
fn a_tag_is_imported_only_if_an_archive_had_it() {
    let dir = tempfile::tempdir().unwrap();
    let (store, config) = store(dir.path());
    for (tag, imported) in [("before", false), ("archive", true), ("after", false), ("archive", false)] {
        store.commit(image(&config, tag, imported)).unwrap();
    }

    let record = ImageStore::open(dir.path()).unwrap().list().remove(0);
    let is_imported = |tag| record.is_imported_as(&format!("example.org/{tag}:1"));
    assert_eq!(["before", "archive", "after"].map(is_imported), [false, true, false]);
}
