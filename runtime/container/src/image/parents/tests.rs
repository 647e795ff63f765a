use super::*;
use crate::image::store::{ImageStore, NewImage, digest_of};

/// Entries are separated by spaces. `PATH/=ID` is a directory of that owner with mode 1770; the rest are files.
fn layer(entries: &str) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for entry in entries.split(' ') {
        let (path, owner) = entry.split_once('=').unwrap_or((entry, "0"));
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(if path.ends_with('/') {
            tar::EntryType::Directory
        } else {
            tar::EntryType::Regular
        });
        header.set_uid(owner.parse().unwrap());
        header.set_mode(0o1770);
        header.set_size(0);
        builder.append_pax_extensions([("SCHILY.xattr.user.owner", owner.as_bytes())]).unwrap();
        builder.append_data(&mut header, path, io::empty()).unwrap();
    }
    builder.into_inner().unwrap()
}

/// The extra layer of an image with these layers, the lowest first.
fn extra_layer(store: &ImageStore, layers: &[&str]) -> Option<PathBuf> {
    let add = |entries: &&str| {
        let bytes = layer(entries);
        store.add_layer(&digest_of(&bytes), bytes.as_slice(), &store.space_limit()).unwrap();
        digest_of(&bytes)
    };
    let diff_ids: Vec<String> = layers.iter().map(add).collect();
    let config = serde_json::json!({"rootfs": {"diff_ids": diff_ids}}).to_string().into_bytes();
    let image =
        NewImage { config: &config, manifest: None, tags: vec![], digests: vec![], size: 1, imported: false };
    let image = store.commit(image).unwrap();
    store.collect().unwrap();
    (image.layers != diff_ids).then(|| store.layers_dir().join(&ImageStore::lower_dirs(&image.layers)[0]))
}

fn describe(root: &Path, path: &str) -> String {
    let metadata = fs::metadata(root.join(path)).unwrap();
    let attribute = xattr::get(root.join(path), "user.owner").unwrap().unwrap_or_default();
    format!("{} {:o} {}", metadata.uid(), metadata.mode() & 0o7777, String::from_utf8(attribute).unwrap())
}

#[test]
fn a_shared_layer_inherits_from_the_layers_of_each_image() {
    let directory = tempfile::tempdir().unwrap();
    let store = ImageStore::open(directory.path()).unwrap();
    let first = extra_layer(&store, &["a/=1 a/b/=2", "a/b/middle", "a/=3 a/b/top"]).unwrap();
    let second = extra_layer(&store, &["a/=1 a/b/=4", "a/=3 a/b/top"]).unwrap();
    assert_eq!(describe(&first, "a"), "3 1770 3");
    assert_eq!(describe(&first, "a/b"), "2 1770 2");
    assert_eq!(describe(&second, "a/b"), "4 1770 4");
    let emptied = extra_layer(&store, &["a/=5", "a/.wh..wh..opq"]).unwrap();
    assert_eq!(describe(&emptied, "a"), "5 1770 5");
    store.list().iter().for_each(|image| store.remove(&image.id).unwrap());
    assert!(!first.exists());
}

#[test]
fn listed_new_and_hidden_directories_need_no_layer() {
    let directory = tempfile::tempdir().unwrap();
    let store = ImageStore::open(directory.path()).unwrap();
    for layers in [
        &["a/=1", "a/=2 a/file"][..],
        &["a/=1", "a/file a/=2"],
        &["a/=1", "new/file"],
        &["a/=1", ".wh.a", "a/file"],
        &["a/=1", "a/file", ".wh.a"],
        &["a/=1", "a/file", "a"],
        &["a/=1 a/b/=1", "a/=1 a/b/file", "a/=1 a/.wh..wh..opq"],
    ] {
        assert_eq!(extra_layer(&store, layers), None, "{layers:?}");
    }
}
