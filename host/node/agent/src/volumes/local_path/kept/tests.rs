use super::*;

fn config(root: &Path) -> NodeConfig {
    NodeConfig::new("node", [192, 0, 2, 1].into(), root)
}

fn volume(uid: &str, annotations: &Value) -> Object {
    let metadata = json!({"name": "pvc-1", "uid": uid, "annotations": annotations});
    Object::from_value(&json!({"metadata": metadata, "spec": {"claimRef": {"namespace": "a", "name": "b"}}}))
        .unwrap()
}

fn create(config: &NodeConfig) -> PathBuf {
    let path = config.local_path_dir.join("pvc-1");
    fs::create_dir_all(&path).unwrap();
    fs::write(path.join("rows"), "1000").unwrap();
    path
}

#[test]
fn a_deleted_directory_returns_only_to_the_same_volume() {
    let root = tempfile::tempdir().unwrap();
    let config = config(root.path());
    let path = create(&config);

    delete(&path, &volume("first", &json!({}))).unwrap();
    assert!(!path.exists());
    assert_eq!(deleted(&config).unwrap()[0].manifest["spec"]["claimRef"]["name"], "b");

    assert!(!recover(&config, &path, "second").unwrap());
    assert!(recover(&config, &path, "first").unwrap());
    assert_eq!(fs::read_to_string(path.join("rows")).unwrap(), "1000");
    assert!(deleted(&config).unwrap().is_empty());
}

#[test]
fn the_copy_that_a_move_has_left_never_returns_by_itself() {
    let root = tempfile::tempdir().unwrap();
    let config = config(root.path());
    let path = create(&config);
    let volume = volume("first", &json!({}));

    Owner::of(&volume, false).save(&path).unwrap();
    discard(&path).unwrap();
    assert!(!recover(&config, &path, "first").unwrap());
    assert_eq!(deleted(&config).unwrap()[0].state, KeptState::Discarded);
}

#[test]
fn a_deleted_volume_is_erased_after_a_week_or_at_once() {
    let root = tempfile::tempdir().unwrap();
    let config = config(root.path());
    let left =
        || Vec::from_iter(fs::read_dir(&config.local_path_dir).unwrap().map(|it| it.unwrap().file_name()));

    delete(&create(&config), &volume("first", &json!({}))).unwrap();
    let kept = expiring(&config).unwrap().remove(0);
    assert!(!kept.is_due(Timestamp::now() + SignedDuration::from_hours(7 * 24 - 1)));
    assert!(kept.is_due(Timestamp::now() + SignedDuration::from_hours(7 * 24 + 1)));
    kept.erase().unwrap();
    assert_eq!(left(), [RECORDS]);

    delete(&create(&config), &volume("second", &json!({KEEP_DELETED: "false"}))).unwrap();
    assert_eq!(left(), [RECORDS]);
    assert_eq!(fs::read_dir(config.local_path_dir.join(RECORDS)).unwrap().count(), 0);
}

#[test]
fn other_directories_never_expire() {
    for name in ["pvc-1", "pvc-1.until-20270101T000000.000Z", "notes.deleted-yesterday", ".restoring"] {
        assert!(Expiring::named(name.into()).is_none(), "{name}");
    }
}

#[test]
fn format_1_is_read() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/format-1/volume-owner.json");
    let owner = Owner::read_file(&file).unwrap().unwrap();

    assert_eq!(owner.volume().unwrap().claim().unwrap().to_string(), "shop/data");
    assert!(owner.is_released);
}
