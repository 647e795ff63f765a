use crate::wire::{Change, PATH};
use crate::{Keys, KeysError, Members, catch_up};
use async_trait::async_trait;
use http::Method;
use orlop_pki::{Kind, Names, Pki, shared_files, take_over};
use orlop_store::{MemoryStore, Span, Store};
use orlop_testkit::MemoryApi;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

struct Two;

#[async_trait]
impl Members for Two {
    async fn names(&self) -> Option<Vec<String>> {
        Some(vec!["a".into(), "b".into()])
    }
}

fn pki(directory: &Path, name: &str) -> Pki {
    let local = IpAddr::from([127, 0, 0, 1]);
    let (node_name, cluster_domain) = (name.into(), "cluster.local".into());
    let names =
        Names { aliases: Vec::new(), node_name, cluster_domain, addresses: vec![local], service_ip: local };
    Pki::load_or_create(&directory.join(name), &names).unwrap()
}

fn empty() -> Arc<MemoryStore> {
    MemoryStore::new(Default::default(), Default::default())
}

fn masters(directory: &Path, store: &Arc<MemoryStore>) -> [Arc<Keys>; 2] {
    pki(directory, "a");
    take_over(&directory.join("b"), &shared_files(&directory.join("a")).unwrap()).unwrap();
    ["a", "b"].map(|name| {
        let kubeconfig = (directory.join(format!("{name}.kubeconfig")), "https://127.0.0.1:6443".to_owned());
        Keys::new(
            pki(directory, name),
            store.clone(),
            Arc::new(MemoryApi::new()),
            Box::new(Two),
            name,
            kubeconfig,
        )
    })
}

async fn ask(keys: &Keys, change: Change) -> Result<(), orlop_apimachinery::Status> {
    let answer = keys.answer(&Method::POST, PATH, &serde_json::to_vec(&change).unwrap()).await.unwrap();
    answer.map(drop)
}

async fn turns(all: &[&Arc<Keys>]) {
    for keys in all.iter().cycle().take(all.len() * 5) {
        keys.reconcile(SystemTime::now()).await.unwrap();
    }
}

#[tokio::test]
async fn rotation_waits_for_each_master_and_the_store_holds_no_plaintext_key() {
    let (dir, store) = (tempfile::tempdir().unwrap(), empty());
    let [a, b] = masters(dir.path(), &store);
    let mut asleep = pki(dir.path(), "a");
    let first = a.current().await.unwrap();
    for kind in Kind::ALL {
        ask(&a, Change::Rotate { kind, key: None }).await.unwrap();
    }
    turns(&[&a]).await;
    assert!(
        ask(&a, Change::Rotate { kind: Kind::Ca, key: None }).await.unwrap_err().message.contains("waiting")
    );
    let waiting = a.current().await.unwrap();
    assert!(Kind::ALL.iter().all(|kind| waiting.slot(*kind).signing == first.slot(*kind).signing));

    turns(&[&b, &a]).await;
    let done = b.current().await.unwrap();
    assert!(
        Kind::ALL.iter().all(|kind| Some(&done.slot(*kind).signing) == waiting.slot(*kind).next.as_ref())
    );
    assert_eq!(Kind::ALL.map(|kind| done.slot(kind).former.len()), [1, 0, 0, 1]);
    assert_eq!(pki(dir.path(), "a").keyring(), &done);
    let all = store.range(Span::all().into()).await.unwrap().kvs;
    assert!(all.len() == 3 && all.iter().all(|kv| !String::from_utf8_lossy(&kv.value).contains("PRIVATE")));
    assert!(matches!(catch_up(&mut asleep, &*store).await, Err(KeysError::Sealed(_))));

    let retire = |kind, force| ask(&b, Change::Retire { kind, force });
    assert!(retire(Kind::TokenKey, false).await.unwrap_err().message.contains("24 more hours"));
    retire(Kind::TokenKey, true).await.unwrap();
    retire(Kind::Ca, false).await.unwrap();
    assert!(retire(Kind::Ca, false).await.unwrap_err().message.contains("no former ca"));
}

#[tokio::test]
async fn restored_store_does_not_roll_back_the_keys() {
    let (dir, store) = (tempfile::tempdir().unwrap(), empty());
    let [a, _] = masters(dir.path(), &store);
    let leaked = pki(dir.path(), "a").listing().remove(1).1;
    ask(&a, Change::Revoke(leaked.into())).await.unwrap();
    let restored = empty();
    catch_up(&mut pki(dir.path(), "a"), &*restored).await.unwrap();
    let mut other = pki(dir.path(), "b");
    catch_up(&mut other, &*restored).await.unwrap();
    assert_eq!(other.keyring().revoked[0].subject, "kubernetes-admin");
    // The objects of one cluster with the keys of another.
    let mut stranger = pki(dir.path(), "c");
    catch_up(&mut stranger, &*restored).await.unwrap();
    assert_eq!(stranger.keyring().generation, 0);
}

#[test]
fn modified_record_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let own = pki(dir.path(), "a").keyring().clone();
    let text = serde_json::to_vec(&crate::record::Record::seal(&own).unwrap()).unwrap();
    proptest::proptest!(|(at in 0..text.len(), byte: u8)| {
        let mut changed = text.clone();
        changed[at] = byte;
        let opened = serde_json::from_slice::<crate::record::Record>(&changed).ok().and_then(|it| it.open(&own));
        assert_eq!(opened.is_some(), changed == text);
    });
}

#[tokio::test]
async fn only_a_name_that_is_used_again_changes_the_keyring() {
    let (dir, store) = (tempfile::tempdir().unwrap(), empty());
    let [a, b] = masters(dir.path(), &store);
    let now = jiff::Timestamp::now().as_second();
    for keys in [&a, &b] {
        keys.node_joined("w", now).await.unwrap();
    }
    assert_eq!(b.current().await.unwrap().generation, 0);

    for (keys, time) in [(&a, now + 9), (&b, now + 9), (&b, now)] {
        keys.node_joined("w", time).await.unwrap();
    }
    let keyring = b.current().await.unwrap();
    assert_eq!((keyring.generation, keyring.revoked[0].subject.as_str()), (1, "system:node:w"));
    assert!(keyring.last_revocation >= Some(now));

    // All certificates of the name have expired.
    let later = now + 3 * 365 * 86_400;
    a.refresh_node_names(later).await.unwrap();
    a.node_joined("w", later).await.unwrap();
    assert_eq!(a.current().await.unwrap().generation, 1);
}
