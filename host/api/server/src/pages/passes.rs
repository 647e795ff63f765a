//! Passes: expiring secrets that are kept in the store, so that every master can verify and revoke them.
//!
//! The store holds only a digest of the secret, and the payload encrypted with the secret. A copy of the store
//! therefore cannot be used to log in.

use bytes::Bytes;
use orlop_apimachinery::Status;
use orlop_cacher::status;
use orlop_cacher::storage::prefix_end;
use orlop_store::{Detail, Op, OpResult, Range, Store, Txn};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use sha2::{Digest, Sha256};

const ROOT: &str = "/orlop/logins/";
/// The limit on passes per user and purpose. The one that expires first is evicted.
const MAX_PER_USER: usize = 32;
/// How many expired passes are deleted whenever one is issued.
const SWEEP_BATCH: usize = 64;

/// What a pass can be used for. A lookup with another purpose does not find it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Code,
    Session,
    Link,
}

pub(super) fn now() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_second()).unwrap_or(0)
}

/// `OWNER.UNTIL.SECRET`
pub(super) struct Pass<'a> {
    text: &'a str,
    purpose: Purpose,
    owner: &'a str,
    until: u64,
}

impl<'a> Pass<'a> {
    /// Returns `None` if the text is malformed or the pass has expired.
    pub(super) fn parse(purpose: Purpose, text: &'a str) -> Option<Self> {
        let (owner, rest) = text.split_once('.')?;
        let (until, secret) = rest.split_once('.')?;
        let is_hex = |text: &str, length| text.len() == length && text.bytes().all(|b| b.is_ascii_hexdigit());
        let until = until.parse().ok().filter(|until| *until > now())?;
        (is_hex(owner, 16) && is_hex(secret, 48)).then_some(Self { text, purpose, owner, until })
    }

    fn digest(&self, what: &str) -> [u8; 32] {
        Sha256::digest(format!("{what} {} {}", self.purpose as u8, self.text)).into()
    }

    fn key(&self) -> Bytes {
        format!("{ROOT}{}/{:012}/{}", self.owner, self.until, hex::encode(self.digest("name"))).into()
    }

    /// Each key encrypts only once, so a fixed nonce is safe.
    fn cipher(&self) -> Option<(LessSafeKey, Nonce)> {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &self.digest("key")).ok()?;
        Some((LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12])))
    }

    fn open(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (key, nonce) = self.cipher()?;
        key.open_in_place(nonce, Aad::empty(), &mut sealed.to_vec()).ok().map(|plain| plain.to_vec())
    }

    /// Returns the payload.
    pub(super) async fn read(&self, store: &dyn Store) -> Result<Option<Vec<u8>>, Status> {
        let found = store.range(Range { start: self.key(), ..Range::default() }).await;
        Ok(found.map_err(|e| status::from_store(&e))?.kvs.first().and_then(|kv| self.open(&kv.value)))
    }

    /// Returns the payload and deletes the pass. Only one concurrent caller gets it.
    pub(super) async fn take(&self, store: &dyn Store) -> Result<Option<Vec<u8>>, Status> {
        // Check first, so that an invalid guess does not cause a write.
        if self.read(store).await?.is_none() {
            return Ok(None);
        }
        let done = store.urgent_txn(Txn::of([Op::Delete { key: self.key() }])).await;
        Ok(match done.map_err(|e| status::from_store(&e))?.results.first() {
            Some(OpResult::Delete(Some(kv))) => self.open(&kv.value),
            _ => None,
        })
    }
}

/// Issues a pass for `user` with the payload `meaning` and an expiry in Unix seconds.
pub(super) async fn issue(
    store: &dyn Store,
    (purpose, user): (Purpose, &str),
    until: u64,
    mut meaning: Vec<u8>,
) -> Result<String, Status> {
    let owner = hex::encode(&Sha256::digest(format!("{} {user}", purpose as u8))[..8]);
    let text = format!("{owner}.{until}.{}", hex::encode(rand::random::<[u8; 24]>()));
    let pass = Pass::parse(purpose, &text).ok_or_else(status::unauthorized)?;
    pass.cipher()
        .and_then(|(key, nonce)| key.seal_in_place_append_tag(nonce, Aad::empty(), &mut meaning).ok())
        .ok_or_else(|| Status::internal("failed to encrypt the login"))?;
    let (start, end) = (Bytes::from_static(ROOT.as_bytes()), prefix_end(ROOT.as_bytes()));
    let all = store.range(Range { start, end, detail: Detail::Keys, ..Range::default() }).await;
    let keys = all.map_err(|e| status::from_store(&e))?.kvs.into_iter().map(|kv| kv.key);
    let part = |key: &Bytes, at| String::from_utf8_lossy(key).split('/').nth(at).map(str::to_owned);
    let has_ended = |key: &Bytes| part(key, 4).and_then(|until| until.parse::<u64>().ok()) <= Some(now());
    let (ended, mut own): (Vec<Bytes>, Vec<Bytes>) = keys.partition(has_ended);
    own.retain(|key| part(key, 3).as_ref() == Some(&owner));
    own.truncate((own.len() + 1).saturating_sub(MAX_PER_USER));
    let mut steps: Vec<Op> =
        ended.into_iter().take(SWEEP_BATCH).chain(own).map(|key| Op::Delete { key }).collect();
    steps.push(Op::Put { key: pass.key(), value: meaning.into() });
    // Administrators must be able to log in to free up space on a full disk.
    store.urgent_txn(Txn::of(steps)).await.map_err(|e| status::from_store(&e))?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use orlop_store::MemoryStore;
    use tokio_util::sync::CancellationToken;
    use tokio_util::task::TaskTracker;

    #[tokio::test]
    async fn the_store_keeps_few_passes_and_no_secret() {
        let store = MemoryStore::new(TaskTracker::new(), CancellationToken::new());
        let ended = Bytes::from(format!("{ROOT}0123456789abcdef/000000000007/00"));
        store.txn(Txn::of([Op::Put { key: ended, value: Bytes::new() }])).await.unwrap();
        let mut texts = Vec::new();
        for (user, life) in [("bob", 999)].into_iter().chain((0..40).map(|i| ("ada", 1000 + i))) {
            texts.push(
                issue(&*store, (Purpose::Link, user), now() + life, b"a token".to_vec()).await.unwrap(),
            );
        }
        let read =
            async |purpose, at: usize| Pass::parse(purpose, &texts[at]).unwrap().read(&*store).await.unwrap();
        for (at, is_kept) in [(0, true), (8, false), (9, true), (40, true)] {
            assert_eq!(read(Purpose::Link, at).await, is_kept.then(|| b"a token".to_vec()), "{at}");
        }
        assert_eq!(read(Purpose::Session, 40).await, None);
        let all = Range { start: ROOT.into(), end: prefix_end(ROOT.as_bytes()), ..Range::default() };
        let kept = store.range(all).await.unwrap().kvs;
        assert_eq!(kept.len(), MAX_PER_USER + 1);
        let (kept, secret) = (format!("{kept:?}"), texts[40].rsplit('.').next().unwrap());
        assert!(!kept.contains(secret) && !kept.contains("a token"));

        // Every corrupted pass is either malformed or unknown.
        let signs: Vec<char> = "09afF./+- é\0".chars().collect();
        for _ in 0..5000 {
            let mut text: Vec<char> = texts[40].chars().collect();
            let at = rand::random_range(0..text.len());
            let new = (0..rand::random_range(0..3)).map(|_| signs[rand::random_range(0..signs.len())]);
            text.splice(at..rand::random_range(at..=text.len().min(at + 2)), new);
            let text: String = text.into_iter().collect();
            if let Some(pass) = Pass::parse(Purpose::Link, &text) {
                assert_eq!(pass.read(&*store).await.unwrap().is_some(), text == texts[40], "{text}");
            }
        }
    }
}
