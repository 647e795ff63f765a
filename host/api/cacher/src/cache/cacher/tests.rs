use super::*;
use crate::cache::{EventType, Scope};
use crate::selectors::FieldFilter;
use crate::storage;
use orlop_apimachinery::selector::Selector;
use orlop_registry::find;
use serde_json::json;

fn pods() -> Cacher {
    Cacher::new(find("", "v1", "pods").unwrap())
}

fn entry(name: &str, node: &str, revision: u64) -> Entry {
    let metadata = json!({"name": name, "namespace": "d", "labels": {"node": node}});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"nodeName": node}});
    Entry::decode(&storage::encode(&pod).unwrap(), revision).unwrap()
}

fn put(cacher: &Cacher, name: &str, node: &str, revision: u64) {
    let key = format!("d/{name}");
    cacher.apply([(key.as_str(), revision, Some(Arc::new(entry(name, node, revision))))].into_iter());
}

fn on_node(node: &str) -> Filter {
    let row = find("", "v1", "pods").unwrap();
    let fields = FieldFilter::parse(&format!("spec.nodeName={node}"), row, row).unwrap();
    Filter { scope: Scope::All, labels: Selector::everything(), fields }
}

fn everything() -> Filter {
    Filter { scope: Scope::All, labels: Selector::everything(), fields: FieldFilter::default() }
}

#[test]
fn a_pod_that_moves_leaves_one_watch_and_enters_another() {
    let cacher = pods();
    let (_, mut a) = cacher.watch_now(on_node("a"));
    let (_, mut b) = cacher.watch_now(on_node("b"));
    put(&cacher, "p", "a", 1);
    put(&cacher, "p", "b", 2);
    let kinds = |s: &mut Subscription| {
        let mut out = Vec::new();
        while let Ok(d) = s.changes.try_recv() {
            out.push((d.event, d.change.revision));
        }
        out
    };
    assert_eq!(kinds(&mut a), [(EventType::Added, 1), (EventType::Deleted, 2)]);
    assert_eq!(kinds(&mut b), [(EventType::Added, 2)]);
}

#[test]
fn a_slow_watcher_is_closed_and_the_others_continue() {
    let cacher = pods();
    let (_, mut slow) = cacher.watch_now(everything());
    let most = u64::try_from(crate::cache::queue::QUEUE).unwrap();
    for revision in 1..=most + 1 {
        put(&cacher, "p", "a", revision);
    }
    assert_eq!(cacher.watches(), 0);
    let mut seen = 0;
    while slow.changes.try_recv().is_ok() {
        seen += 1;
    }
    assert_eq!(seen, most);
    assert!(matches!(slow.changes.try_recv(), Err(tokio::sync::mpsc::error::TryRecvError::Disconnected)));
    let (missed, _later) = cacher.watch_since(everything(), most).unwrap();
    assert_eq!(missed.len(), 1);
}

#[test]
fn the_ring_is_bounded_and_reports_its_floor() {
    let cacher = pods();
    let capacity = u64::try_from(CAPACITY).unwrap();
    for revision in 1..=capacity + 10 {
        put(&cacher, "p", "a", revision);
    }
    assert_eq!(cacher.watch_since(everything(), 9).unwrap_err().floor, 10);
    let (missed, _watch) = cacher.watch_since(everything(), 10).unwrap();
    assert_eq!(missed.len(), CAPACITY);
    assert_eq!(missed[0].change.revision, 11);
}

#[test]
fn the_ring_grows_with_the_number_of_objects() {
    let cacher = pods();
    let mut revision = 0;
    let mut change = |objects: usize, times: usize| {
        for i in 0..times {
            revision += 1;
            put(&cacher, &format!("p{}", i % objects), "a", revision);
        }
        cacher.state.read().ring.len()
    };
    assert_eq!(change(1_000, 6_000), 1_000 * CAPACITY_PER_OBJECT);
    assert_eq!(change(MAX_CAPACITY, 2 * MAX_CAPACITY), MAX_CAPACITY);
}

#[test]
fn large_objects_do_not_fill_the_memory() {
    let cacher = pods();
    let put = |revision, length: usize| {
        let pod = json!({"apiVersion":"v1","kind":"Pod",
            "metadata":{"name":"p","namespace":"d","annotations":{"a":"x".repeat(length)}}});
        let entry = Entry::decode(&storage::encode(&pod).unwrap(), revision).unwrap();
        cacher.apply([("d/p", revision, Some(Arc::new(entry)))].into_iter());
        (cacher.state.read().ring.len(), cacher.state.read().bytes)
    };
    let mut revision = 0;
    for _ in 0..100 {
        revision += 1;
        let (count, bytes) = put(revision, 1 << 20);
        assert!(
            bytes <= MAX_HISTORY_BYTES && (count > 30 || count as u64 == revision),
            "{count} changes, {bytes} bytes"
        );
    }
    for _ in 0..CAPACITY {
        revision += 1;
        put(revision, 1);
    }
    let weighed: usize = cacher.state.read().ring.iter().map(|(_, c)| c.weight()).sum();
    assert_eq!(cacher.state.read().bytes, weighed);
    assert!(weighed < 1 << 20, "the large ones are gone: {weighed} bytes");
}

#[test]
fn old_changes_are_swept() {
    let cacher = pods();
    for revision in 1..=1_000 {
        put(&cacher, "p", "a", revision);
    }
    let mut state = cacher.state.write();
    state.trim(Instant::now());
    assert_eq!(state.ring.len(), 1_000);
    state.trim(Instant::now() + HISTORY_DURATION + Duration::from_secs(1));
    assert_eq!((state.ring.len(), state.floor), (MIN_CAPACITY, 1_000 - MIN_CAPACITY as u64));
}

#[test]
fn disconnected_watchers_are_swept() {
    let cacher = pods();
    let (_, gone) = cacher.watch_now(on_node("a"));
    let (_, _stays) = cacher.watch_now(everything());
    assert_eq!(cacher.watches(), 2);
    drop(gone);
    cacher.sweep();
    assert_eq!(cacher.watches(), 1);
}

#[test]
fn pages_at_earlier_revisions_match_the_lists_at_that_time() {
    let cacher = pods();
    let in_scope = |scope| Filter { scope, ..everything() };
    let labelled = |selector| Filter { labels: Selector::parse(selector).unwrap(), ..everything() };
    let filters = [
        everything(),
        on_node("a"),
        on_node(""),
        in_scope(Scope::Namespace("d".into())),
        in_scope(Scope::Key("d/3".into())),
        labelled("node=a"),
        labelled("node="),
        labelled("node in (a,b)"),
        labelled("node!=a"),
    ];
    let revisions = |entries: &[Arc<Entry>]| {
        entries.iter().map(|e| e.object().meta().resource_version).collect::<Vec<_>>()
    };
    let mut lists = Vec::new();
    for revision in 1..80_u64 {
        let name = (revision * 5 % 11).to_string();
        match ["a", "b", ""].get(revision as usize % 4) {
            Some(node) => put(&cacher, &name, node, revision),
            None => cacher.apply([(format!("d/{name}").as_str(), revision, None)].into_iter()),
        }
        for filter in &filters {
            let mut all = cacher.all();
            all.retain(|e| {
                filter.scope.contains(&format!("d/{}", e.object().name()))
                    && filter.matches(e, cacher.fields())
            });
            lists.push((revision, filter, revisions(&all)));
        }
    }
    for (revision, filter, expected) in lists {
        let (mut found, mut after) = (Vec::new(), String::new());
        loop {
            let page = cacher.list_at(filter, &after, 2, revision).unwrap();
            found.extend(revisions(&page.entries));
            let Some(remaining) = page.remaining else { break };
            let is_counted = filter.fields.is_everything() && filter.labels.is_everything();
            assert!(!is_counted || found.len() + remaining as usize == expected.len());
            after = format!("d/{}", page.entries[1].object().name());
        }
        assert_eq!(found, expected, "{filter:?} at {revision}");
    }
    assert!(cacher.list(&filters[3], "e/x", 0).entries.is_empty());
    cacher.reset(Vec::new(), UnreadableByKey::new(), 90);
    assert!(cacher.list_at(&everything(), "", 0, 89).is_none());
}

#[test]
fn idle_objects_of_a_large_type_are_compressed_and_read_unchanged() {
    let (cacher, text) = (pods(), "long ".repeat(1_000));
    let pod = |number: u64| {
        let metadata = json!({"name": format!("p{number:05}"), "namespace": "d", "annotations": {"a": text}});
        let pod = json!({"metadata": metadata, "spec": {"nodeName": format!("n{}", number % 100)}});
        Entry::decode(&storage::encode(&pod).unwrap(), number).unwrap()
    };
    let all = 2 * LARGE_TYPE as u64;
    for number in 1..=all {
        cacher.apply([(&*format!("d/p{number:05}"), number, Some(Arc::new(pod(number))))].into_iter());
    }
    let is_packed = |number: u64| cacher.get(&format!("d/p{number:05}")).unwrap().object().is_packed();
    assert!(is_packed(9_007) && !is_packed(all));

    let (mut listed, mut wanted) = (Vec::new(), Vec::new());
    for (entry, number) in cacher.list(&on_node("n7"), "", 0).entries.iter().zip((7..=all).step_by(100)) {
        listed.extend([&entry.object().bytes()[..], b","].concat());
        wanted.extend([&pod(number).object().bytes()[..], b","].concat());
    }
    assert!(wanted.len() > 160 * text.len() && listed == wanted);

    let (_, mut watch) = cacher.watch_now(on_node("n7"));
    cacher.apply([("d/p09007", all + 1, None)].into_iter());
    let gone = watch.changes.try_recv().unwrap().change.object(EventType::Deleted).unwrap();
    assert_eq!((gone.name(), gone.meta().resource_version), ("p09007", all + 1));
    assert_eq!(cacher.list(&on_node("n7"), "", 0).entries.len(), 163);
}

/// Creates `count` similar objects, and returns which of them are compressed.
fn compressed_after_creating(cacher: &Cacher, count: usize) -> Vec<bool> {
    let text = "long ".repeat(200);
    for number in 1..=count as u64 {
        let name = format!("p{number:05}");
        let object = json!({"metadata": {"name": name, "namespace": "d", "annotations": {"a": text}}});
        let entry = Entry::decode(&storage::encode(&object).unwrap(), number).unwrap();
        cacher.apply([(&*format!("d/{name}"), number, Some(Arc::new(entry)))].into_iter());
    }
    cacher.all().iter().map(|entry| entry.object().is_packed()).collect()
}

#[test]
fn current_objects_are_compressed_while_their_changes_are_still_in_the_ring() {
    assert!(!compressed_after_creating(&pods(), COMPRESSION_THRESHOLD - 1).contains(&true));

    let (cacher, count) = (pods(), 2 * COMPRESSION_THRESHOLD);
    let compressed = compressed_after_creating(&cacher, count);
    assert_eq!(cacher.state.read().ring.len(), count);
    let (older, recent) = compressed.split_at(count - UNCOMPRESSED_CHANGES);
    // The first objects were old before the threshold was reached, and a few others are dictionaries.
    assert!(older.iter().filter(|is_packed| **is_packed).count() > COMPRESSION_THRESHOLD * 9 / 10);
    assert!(!recent.contains(&true));
}

#[test]
fn types_that_every_node_lists_stay_uncompressed_until_they_are_large() {
    for (group, resource) in [("", "services"), ("discovery.k8s.io", "endpointslices")] {
        let cacher = Cacher::new(find(group, "v1", resource).unwrap());
        assert!(!compressed_after_creating(&cacher, LARGE_TYPE - 1).contains(&true), "{resource}");
    }
}

#[test]
fn replaced_versions_are_compressed_and_replayed_unchanged() {
    let (cacher, node) = (pods(), "long".repeat(500));
    let changes = 2 * UNCOMPRESSED_CHANGES as u64;
    (1..=changes).for_each(|revision| put(&cacher, "p", &node, revision));
    let (missed, _) = cacher.watch_since(everything(), 0).unwrap();
    let objects: Vec<_> = missed.iter().map(|it| it.change.object(it.event).unwrap()).collect();
    assert!(objects[1].is_packed() && !objects[UNCOMPRESSED_CHANGES].is_packed());
    let expected = (1..=changes).map(|revision| entry("p", &node, revision).object().bytes());
    assert!(objects.iter().map(|object| object.bytes()).eq(expected));
}
