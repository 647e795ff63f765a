use super::*;
use orlop_apimachinery::Object;
use serde_json::json;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const LIMIT: u64 = 4096;

/// A frame with a pod and a node of each name.
fn frame(kind: EntryKind, until: Millis, names: &[&str]) -> Frame {
    let mut history = History::default();
    for name in names {
        let object =
            Object::from_value(&json!({ "metadata": { "name": name, "uid": name }, "spec": {} })).unwrap();
        history.add_pod(&object);
        history.add_node(&object, false, until);
    }
    Frame::encode(&Entry { kind, until, history }).unwrap()
}

fn append(writer: &mut Writer, kind: EntryKind, until: Millis, names: &[&str]) -> usize {
    writer.enqueue(frame(kind, until, names)).unwrap();
    writer.flush().unwrap();
    writer.size() as usize
}

fn read(path: &Path) -> Recording {
    Recording::decode(&fs::read(path).unwrap()).unwrap()
}

#[test]
fn a_torn_write_loses_only_its_entry_and_a_second_run_reports_the_gap() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("history");
    let mut writer = Writer::open(&path, "c", LIMIT).unwrap();
    append(&mut writer, EntryKind::Start, 10, &["stays"]);
    let intact = append(&mut writer, EntryKind::Changes, 20, &["vanishes"]);
    append(&mut writer, EntryKind::Changes, 30, &["torn"]);
    drop(writer);

    let mut bytes = fs::read(&path).unwrap();
    for length in intact..bytes.len() {
        assert_eq!(Recording::decode(&bytes[..length]).unwrap().until, 20);
    }
    let mut flipped = bytes.clone();
    flipped[intact - 10] ^= 1;
    assert!(Recording::decode(&flipped).unwrap().notes()[1].contains("damaged"));

    // After a power failure, the last blocks can read as zeros.
    bytes[intact + 20..].fill(0);
    fs::write(&path, bytes).unwrap();
    append(&mut Writer::open(&path, "c", LIMIT).unwrap(), EntryKind::Start, 90, &["stays"]);

    let Recording { history, gaps, .. } = read(&path);
    assert_eq!((gaps.len(), &gaps[0]), (1, &(20..90)));
    let ends: Vec<_> = history.pods.iter().map(|pod| (pod.name.as_str(), pod.ended)).collect();
    assert_eq!(ends, [("stays", None), ("vanishes", Some(20))]);
    assert!(history.nodes.iter().any(|node| node.name == "vanishes" && node.state.is_none()));
}

#[test]
fn a_full_file_drops_the_oldest_changes_but_keeps_running_pods_and_its_lock() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("history");
    let mut writer = Writer::open(&path, "c", LIMIT).unwrap();
    for at in 0..40 {
        if let Some(kind) = writer.due_checkpoint() {
            append(&mut writer, kind, at, &["old"]);
        }
        append(&mut writer, EntryKind::Changes, at, &[&format!("p{at}")]);
        assert!(fs::metadata(&path).unwrap().len() <= LIMIT);
    }

    let recording = read(&path);
    assert!(recording.from > 0 && recording.until == 39 && recording.gaps.is_empty());
    assert_eq!(recording.history.pods[0].name, "old");
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(matches!(Writer::open(&path, "c", LIMIT), Err(FileError::Locked)));

    // While nothing can be written, memory is bounded too.
    (40..60).for_each(|at| writer.enqueue(frame(EntryKind::Changes, at, &["p"])).unwrap());
    assert_eq!(writer.due_checkpoint(), Some(EntryKind::Start));
}

#[test]
fn a_refused_file_is_not_changed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("history");
    let header = |format, cluster: &str| {
        compress(&Header { kind: KIND.into(), format, cluster: cluster.into() }).unwrap()
    };
    for (contents, message) in [
        (b"notes".to_vec(), "was not written by"),
        (header(1, "other"), "another cluster"),
        (header(2, "c"), "later release"),
        (header(1, "c").repeat(2), "damaged"),
        (header(1, "c").repeat(100), "--max-size"),
    ] {
        fs::write(&path, &contents).unwrap();
        let error = Writer::open(&path, "c", LIMIT).err().unwrap();
        assert!(error.to_string().contains(message), "{error}");
        assert_eq!(fs::read(&path).unwrap(), contents);
    }
}
