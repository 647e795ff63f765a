use super::*;
use serde_json::json;
use std::collections::BTreeSet;

const LONG: Duration = Duration::from_secs(60);

fn level(seats: usize, queues: i64, length: i64) -> Arc<Level> {
    let queuing = json!({"queues": queues, "handSize": 1, "queueLengthLimit": length});
    let object = json!({"spec": {"type": "Limited", "limited": {"nominalConcurrencyShares": 1,
        "limitResponse": {"type": "Queue", "queuing": queuing}}}});
    let level = Arc::new(Level::default());
    level.configure(&object, seats, 1);
    level
}

#[test]
fn a_hand_has_no_duplicate_queues() {
    for flow in [0, 1, 77, u64::MAX, 0x1234_5678_9abc_def0] {
        let hand = deal(flow, 64, 6);
        assert_eq!(hand.iter().collect::<BTreeSet<_>>().len(), 6, "{hand:?}");
        assert!(hand.iter().all(|card| *card < 64), "{hand:?}");
    }
    assert_ne!(deal(1, 64, 6), deal(2, 64, 6));
    assert!(deal(1, 0, 6).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_flooding_flow_only_delays_itself() {
    let level = level(1, 2, 100);
    let first = Level::enter(&level, 0, 1, LONG).await.unwrap();
    let order = Arc::new(Mutex::new(Vec::new()));
    let mut tasks = Vec::new();
    // Nine requests of one flow, then one of another.
    for flow in [0, 0, 0, 0, 0, 0, 0, 0, 0, 1] {
        let (level, order) = (level.clone(), order.clone());
        tasks.push(tokio::spawn(async move {
            let seat = Level::enter(&level, flow, 1, LONG).await.unwrap();
            order.lock().push(flow);
            drop(seat);
        }));
        tokio::task::yield_now().await;
    }
    drop(first);
    for task in tasks {
        task.await.unwrap();
    }
    let place = order.lock().iter().position(|flow| *flow == 1).unwrap();
    assert!(place <= 1, "{:?}", order.lock());
    level.with(|state| assert_eq!((state.taken, state.waiting), (0, 0)));
}

#[tokio::test(start_paused = true)]
async fn cancelled_requests_release_seats_and_queue_slots() {
    let level = level(2, 1, 2);
    let seats = Level::enter(&level, 0, 2, LONG).await.unwrap();
    let refused = Level::enter(&level, 0, 1, Duration::from_secs(1)).await;
    assert_eq!(refused.err(), Some(Rejection::TimeOut));
    let mut waiting = Box::pin(Level::enter(&level, 0, 1, LONG));
    assert!(futures::poll!(&mut waiting).is_pending());
    let other = Box::pin(Level::enter(&level, 0, 1, LONG));
    let mut other = other;
    assert!(futures::poll!(&mut other).is_pending());
    assert_eq!(Level::enter(&level, 0, 1, LONG).await.err(), Some(Rejection::QueueFull));
    drop(waiting);
    level.with(|state| assert_eq!((state.taken, state.waiting), (2, 1)));
    drop(seats);
    // The request has been granted a seat, and is cancelled before it notices.
    level.with(|state| assert_eq!((state.taken, state.waiting), (1, 0)));
    drop(other);
    level.with(|state| assert_eq!((state.taken, state.waiting), (0, 0)));
}

#[tokio::test]
async fn a_full_level_without_queues_rejects_requests() {
    let level = level(1, 0, 0);
    let seat = Level::enter(&level, 0, 5, LONG).await.unwrap();
    assert_eq!(Level::enter(&level, 0, 1, LONG).await.err(), Some(Rejection::ConcurrencyLimit));
    drop(seat);
    assert!(Level::enter(&level, 0, 1, LONG).await.is_ok());
}
