use super::*;
use bytes::Bytes;
use orlop_store::{Compare, MemoryStore, Op, Operand, Relation, Span, Store, StoreError, Txn};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const SECRET: &str = "/registry/secrets/default/a";
const OLD: &str = "{aesgcm: {keys: [{name: old, secret: b2xkb2xkb2xkb2xkb2xkbw==}]}}";
const NEW: &str = "{aesgcm: {keys: [{name: new, secret: bmV3bmV3bmV3bmV3bmV3bg==}]}}";

fn parse(resources: &str, providers: &str) -> Result<Keys, ConfigError> {
    let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration";
    Keys::parse(
        format!("{head}\nresources: [{{resources: [{resources}], providers: [{providers}]}}]").as_bytes(),
    )
}

fn keys(providers: &[&str]) -> Keys {
    parse("secrets", &providers.join(", ")).unwrap()
}

async fn read(store: &dyn Store, key: &'static str) -> Result<Bytes, StoreError> {
    Ok(store.range(Span::single(key.into()).into()).await?.kvs.remove(0).value)
}

#[tokio::test]
async fn keys_rotate_and_a_key_in_use_cannot_be_removed() {
    let below = MemoryStore::new(TaskTracker::new(), CancellationToken::new());
    let store = Encrypted::new(below.clone(), Keys::default(), TaskTracker::new());
    let mut watch = store.watch(SECRET.into(), Bytes::new(), 0).await.unwrap();
    let puts = [SECRET, "/registry/configmaps/default/a"]
        .map(|key| Op::Put { key: key.into(), value: "plain".into() });
    store.txn(Txn::of(puts)).await.unwrap();
    assert_eq!(watch.recv().await.unwrap().unwrap().events[0].kv.value, "plain");
    for (providers, name) in
        [(&[OLD][..], Some("old")), (&[NEW, OLD], Some("new")), (&["identity: {}", NEW], None)]
    {
        store.replace(keys(providers)).await.unwrap();
        assert_eq!(store.usage().await.unwrap().stale, 1);
        store.rewrite(Duration::from_secs(60)).await.unwrap();
        assert_eq!(
            store.usage().await.unwrap(),
            Usage { keys: name.map(|name| (name.to_owned(), 1)).into_iter().collect(), stale: 0 }
        );
        assert_eq!(
            read(&*below, SECRET).await.unwrap().windows(5).any(|part| part == b"plain"),
            name.is_none()
        );
        assert_eq!(read(&store, SECRET).await.unwrap(), "plain");
        assert_eq!(watch.recv().await.unwrap().unwrap().events[0].kv.value, "plain");
        assert_eq!(store.replace(Keys::default()).await.is_ok(), name.is_none());
    }
}

#[tokio::test]
async fn a_watch_continues_past_a_value_that_cannot_be_decrypted() {
    let below = MemoryStore::new(TaskTracker::new(), CancellationToken::new());
    let writer = Encrypted::new(below.clone(), keys(&[OLD]), TaskTracker::new());
    let reader = Encrypted::new(below, keys(&[NEW]), TaskTracker::new());
    let mut watch = reader.watch(SECRET.into(), Bytes::new(), 0).await.unwrap();
    let put = || Txn::of([Op::Put { key: SECRET.into(), value: "plain".into() }]);
    writer.txn(put()).await.unwrap();
    assert!(watch.recv().await.unwrap().unwrap().events[0].kv.value.starts_with(b"orl:enc:1:old:"));
    assert!(matches!(read(&reader, SECRET).await, Err(StoreError::Undecryptable { .. })));
    let found = reader.range_with_unreadable(Span::single(SECRET.into()).into()).await.unwrap();
    assert!(found.kvs[0].value.starts_with(b"orl:enc:1:old:"));
    reader.txn(put()).await.unwrap();
    assert_eq!(watch.recv().await.unwrap().unwrap().events[0].kv.value, "plain");
}

#[tokio::test]
async fn a_compared_value_does_not_reach_the_store_as_plaintext() {
    let below = MemoryStore::new(TaskTracker::new(), CancellationToken::new());
    let store = Encrypted::new(below.clone(), keys(&[OLD]), TaskTracker::new());
    for (key, is_plain) in [(SECRET, false), ("/registry/configmaps/default/a", true)] {
        below.txn(Txn::of([Op::Put { key: key.into(), value: "plain".into() }])).await.unwrap();
        let (span, operand) = (Span::single(key.into()), Operand::Value("plain".into()));
        let compares = vec![Compare::Field { span, relation: Relation::Equal, operand }];
        assert_eq!(store.txn(Txn { compares, ..Txn::default() }).await.unwrap().succeeded, is_plain);
    }
}

#[test]
fn value_is_bound_to_its_store_key_and_secret() {
    let mut sealed = Bytes::from("plain");
    keys(&[OLD]).encrypt(SECRET.as_bytes(), &mut sealed).unwrap();
    let opens = |keys: Keys, key: &str, value: &[u8]| {
        let mut value = Bytes::copy_from_slice(value);
        keys.decrypt(key.as_bytes(), &mut value).map(|()| value == "plain")
    };
    assert_eq!(opens(keys(&[NEW, OLD]), SECRET, &sealed), Ok(true));
    assert!(opens(keys(&[OLD]), "/registry/secrets/default/b", &sealed).is_err());
    let error = opens(keys(&[&NEW.replace("new", "old")]), SECRET, &sealed).unwrap_err();
    assert!(error.to_string().contains("another secret"), "{error}");
    for end in 0..sealed.len() {
        assert_ne!(opens(keys(&[OLD]), SECRET, &sealed[..end]), Ok(true));
    }
}

#[test]
fn resources_are_named_as_in_kubernetes() {
    for (resource, key, is_encrypted) in [
        ("deployments.apps", "/registry/deployments/default/a", true),
        ("'*.apps'", SECRET, false),
        ("'*.'", SECRET, true),
        ("'*.*'", "/registry/custom/example.com/tools/a", true),
        ("tools.example.com", "/registry/custom/example.com/tools/a", true),
        ("tools.example.com", "/registry/custom/example.com/toolsets/a", false),
    ] {
        assert_eq!(
            parse(resource, OLD).unwrap().writer(key.as_bytes()).is_some(),
            is_encrypted,
            "{resource}"
        );
    }
}

#[test]
fn errors_name_the_mistake_but_not_the_secret() {
    for (resources, providers, said) in [
        ("secret", OLD, "resources[0]: there is no resource `secret`"),
        ("secrets", "", "no providers"),
        ("secrets", &OLD.replace("aesgcm", "aescbc"), "aescbc is not supported"),
        ("secrets", &OLD.replace("bw==", "bw"), "/dev/urandom"),
        ("secrets", "{aesgcm: {keys: [b2xkb2xkb2xkb2xkb2xkbw==]}}", "line 3"),
        ("secrets", &OLD.replace("secret: ", "secret:"), "line 3"),
    ] {
        let error = parse(resources, providers).err().unwrap().to_string();
        assert!(error.contains(said) && !error.contains("b2xk"), "{error}");
    }
}

proptest::proptest! {
    #[test]
    fn parser_never_panics(resources in "[a-z*., ']{0,12}", cut in 0..OLD.len(), noise in "[ -~]{0,3}") {
        let _ = parse(&resources, &format!("{}{noise}{}", &OLD[..cut], &OLD[cut..]));
    }
}

#[test]
fn an_empty_section_does_not_turn_encryption_off() {
    let file = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n";
    assert!(matches!(Keys::parse(file.as_bytes()), Err(ConfigError::Syntax { .. })));
}
