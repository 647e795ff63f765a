//! Behaviour of watches, locks and elections that etcdctl does not show.

use super::servers::{TIMEOUT, call, orlop, put};
use crate::wire::*;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use orlop_grpc::{Client, Status};

struct Watches(UnboundedSender<WatchRequest>, BoxStream<'static, Result<WatchResponse, Status>>);

async fn next<T>(stream: &mut BoxStream<'static, Result<T, Status>>) -> T {
    tokio::time::timeout(TIMEOUT, stream.next()).await.unwrap().unwrap().unwrap()
}

impl Watches {
    async fn new(client: &Client) -> Self {
        let (requests, sent) = unbounded();
        Self(requests, client.converse(method::WATCH, &[], sent).await.unwrap())
    }

    async fn ask(&mut self, request: WatchRequest) -> WatchResponse {
        self.0.unbounded_send(request).unwrap();
        next(&mut self.1).await
    }

    async fn create(&mut self, key: &'static str, create: WatchCreateRequest) -> WatchResponse {
        self.ask(WatchRequest {
            create: Some(WatchCreateRequest { key: key.into(), ..create }),
            ..Default::default()
        })
        .await
    }

    /// Returns the watch ID and the revisions of the next response's events.
    async fn events(&mut self) -> (i64, Vec<i64>) {
        let answer = next(&mut self.1).await;
        (answer.watch_id, answer.events.into_iter().map(|event| event.kv.unwrap().mod_revision).collect())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_start_end_and_report_progress() {
    let site = orlop(Default::default()).await;
    let client = site.client();
    let (mut watches, plain) = (Watches::new(&client).await, WatchCreateRequest::default);
    assert_eq!(
        watches.create("a", WatchCreateRequest { watch_id: 1, start_revision: 3, ..plain() }).await.watch_id,
        1
    );
    assert_eq!(
        [watches.create("x", plain()).await.watch_id, watches.create("x", plain()).await.watch_id],
        [0, 2]
    );
    for wrong in [
        WatchCreateRequest { watch_id: 1, ..plain() },
        WatchCreateRequest { range_end: "a".into(), ..plain() },
    ] {
        let answer = watches.create("b", wrong).await;
        assert!(
            answer.created && answer.canceled && answer.cancel_reason.starts_with("mvcc: "),
            "{answer:?}"
        );
    }
    assert_eq!([put(&client, "a", "early").await, put(&client, "a", "").await], [2, 3]);
    assert_eq!(watches.events().await, (1, vec![3]));

    let now = put(&client, "other", "").await;
    let progress = watches.ask(WatchRequest { progress: Some(Empty {}), ..Default::default() }).await;
    assert_eq!((progress.watch_id, progress.header.unwrap().revision), (-1, now));
    assert!(watches.ask(WatchRequest { cancel: Some(Id { id: 1 }), ..Default::default() }).await.canceled);
    put(&client, "a", "").await;

    call::<Done>(&client, method::COMPACT, &AtRevision { revision: 3 }).await.unwrap();
    watches.create("a", WatchCreateRequest { start_revision: 2, ..plain() }).await;
    let ended = next(&mut watches.1).await;
    assert_eq!((ended.canceled, ended.compact_revision), (true, 3));
    let id = watches
        .create("a", WatchCreateRequest { start_revision: 3, progress_notify: true, ..plain() })
        .await
        .watch_id;
    assert_eq!(watches.events().await, (id, vec![3, 5]));
    assert_eq!(watches.events().await, (id, vec![]), "nothing happens, and it is told so");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revision_is_split_only_for_clients_that_accept_fragments() {
    let site = orlop(Default::default()).await;
    let client = site.client();
    for key in ["a", "b", "c"] {
        put(&client, key, vec![0; 700_000]).await;
    }
    let all = DeleteRangeRequest { key: "a".into(), range_end: "z".into(), prev_kv: false };
    call::<DeleteRangeResponse>(&client, "/etcdserverpb.KV/DeleteRange", &all).await.unwrap();
    for (fragment, expected) in [(true, &[(2, true), (1, false)][..]), (false, &[(3, false)])] {
        let mut watches = Watches::new(&client).await;
        let create = WatchCreateRequest {
            range_end: "z".into(),
            start_revision: 5,
            prev_kv: true,
            fragment,
            ..Default::default()
        };
        watches.create("a", create).await;
        for expected in expected {
            let answer = next(&mut watches.1).await;
            assert_eq!((answer.events.len(), answer.fragment), *expected);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_and_holders_take_turns() {
    let site = orlop(Default::default()).await;
    let client = site.client();
    for id in 1..=3 {
        call::<LeaseResponse>(&client, "/etcdserverpb.Lease/LeaseGrant", &LeaseGrantRequest { ttl: 900, id })
            .await
            .unwrap();
    }
    let election = |method| format!("/v3electionpb.Election/{method}");
    let of = |lease, value: &'static str| CampaignRequest { name: "e".into(), lease, value: value.into() };
    let campaign = |request| {
        let client = client.clone();
        tokio::spawn(async move {
            call::<CampaignResponse>(&client, "/v3electionpb.Election/Campaign", &request)
                .await
                .unwrap()
                .leader
        })
    };
    let mut leaders = client.watch::<LeaderResponse>(&election("Observe"), &of(0, "")).await.unwrap();
    let mut places = Watches::new(&client).await;
    let leader = campaign(of(1, "one")).await.unwrap();
    places.create("e/", WatchCreateRequest { range_end: "e0".into(), ..Default::default() }).await;
    let impatient = campaign(of(3, "never"));
    places.events().await;
    let mut second = campaign(of(2, "two"));
    places.events().await;
    impatient.abort();
    assert_eq!(next(&mut places.1).await.events[0].kind, DELETE, "who goes gives up his place");

    let proclaim = ProclaimRequest { leader, value: "still one".into() };
    call::<Done>(&client, &election("Proclaim"), &proclaim).await.unwrap();
    assert!((&mut second).now_or_never().is_none());
    call::<Done>(&client, &election("Resign"), &proclaim).await.unwrap();
    assert_eq!(second.await.unwrap().unwrap().key, "e/2");
    assert_eq!(
        call::<Done>(&client, &election("Proclaim"), &proclaim).await.unwrap_err().message(),
        "election: not leader"
    );
    for value in ["one", "still one", "two"] {
        assert_eq!(next(&mut leaders).await.kv.unwrap().value, value);
    }

    let (request, revoke) = (of(1, ""), Id { id: 2 });
    let lock = call::<LockResponse>(&client, "/v3lockpb.Lock/Lock", &request);
    let (held, _) = tokio::join!(lock, call::<Done>(&client, "/etcdserverpb.Lease/LeaseRevoke", &revoke));
    call::<Done>(&client, "/v3lockpb.Lock/Unlock", &CampaignRequest { name: held.unwrap().key, ..of(0, "") })
        .await
        .unwrap();
    assert_eq!(
        call::<LeaderResponse>(&client, &election("Leader"), &request).await.unwrap_err().message(),
        "election: no leader"
    );
}
