//! Fuzzes the watch decoder, which parses input from any server.

use anyhow::{Result, ensure};
use orlop_client::ApiError;
use orlop_client::https::WatchDecoder;
use serde_json::json;
use std::collections::VecDeque;

/// Watch streams with every kind of event.
///
/// # Errors
/// Never; the signature matches the other seed functions.
pub fn seeds() -> Result<Vec<Vec<u8>>> {
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "resourceVersion": "7", "uid": "u"}});
    let bookmark =
        json!({"metadata": {"resourceVersion": "9", "annotations": {"k8s.io/initial-events-end": "true"}}});
    let status = json!({"kind": "Status", "status": "Failure", "reason": "Expired", "code": 410});
    let event = |kind: &str, object| format!("{}\n", json!({"type": kind, "object": object}));
    // The way Go serializes structs.
    let foreign =
        r#"{"type":"MODIFIED","object":{"kind":"Pod","apiVersion":"v1","metadata":{"uid":"u","name":"a"}}}"#;
    let changes = ["ADDED", "MODIFIED", "DELETED"].map(|kind| event(kind, &pod)).concat();
    Ok(vec![
        [changes.as_str(), &event("BOOKMARK", &bookmark), &event("ERROR", &status)].concat().into_bytes(),
        [foreign, "\r\n\n", &changes].concat().into_bytes(),
    ])
}

/// The result does not depend on chunk boundaries, and rejected input gets an error message.
pub(crate) fn decode(input: &[u8]) -> Result<()> {
    let (whole, fault) = events(&[input]);
    if let Some(fault) = &fault {
        ensure!(!fault.to_string().is_empty(), "the error message is empty");
    }
    let (begin, end) =
        input.split_at(input.iter().map(|b| usize::from(*b)).sum::<usize>() % (input.len() + 1));
    let (cut, other) = events(&[begin, end]);
    ensure!(whole == cut && fault.is_some() == other.is_some(), "the result depends on the chunk boundary");
    Ok(())
}

fn events(pieces: &[&[u8]]) -> (Vec<String>, Option<ApiError>) {
    let (mut decoder, mut events) = (WatchDecoder::with_deltas(&[]), VecDeque::new());
    let fault = pieces.iter().find_map(|piece| decoder.feed(piece, &mut events).err());
    (events.iter().map(|event| format!("{event:?}")).collect(), fault)
}
