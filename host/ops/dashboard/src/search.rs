//! Finds objects of all kinds by name, namespace, kind and labels, among those that the user may list.

use crate::{UserRequest, status};
use orlop_apimachinery::{Object, Status};
use orlop_client::{ApiResource, DynamicApi, ListOptions};
use orlop_responses::search::{SearchMatch, SearchResults};

const MAX_TEXT: usize = 256;
const OF_ONE_KIND: usize = 8;
const MAX_RESULTS: usize = 60;
/// The number of objects to examine before yielding to other requests.
const CHUNK: usize = 2048;

/// Ranks a match; lower is better. Every word must match.
fn rank(words: &[&str], resource: &str, object: &Object) -> Option<u8> {
    let of = |word: &&str| match word.split_once('=') {
        Some((key, value)) => object.label(key).is_some_and(|has| has.starts_with(value)).then_some(2),
        None if object.name() == *word => Some(0),
        None if object.name().starts_with(word) => Some(1),
        None if object.name().contains(word) => Some(2),
        None => {
            (object.namespace() == *word || resource.starts_with(word) || object.uid() == *word).then_some(3)
        }
    };
    words.iter().map(of).try_fold(u8::MAX, |best, rank| Some(best.min(rank?)))
}

/// Skips Events, which are named after other objects, and metrics, which are not stored objects.
fn is_searched(resource: &ApiResource) -> bool {
    resource.preferred
        && !resource.aggregated
        && resource.verbs.iter().any(|verb| verb == "watch")
        && resource.gvr.resource != "events"
}

pub(crate) async fn answer(user_request: &UserRequest<'_>) -> Result<SearchResults, Status> {
    let text = user_request.text("q");
    let words: Vec<&str> = text.split_whitespace().take(8).collect();
    if words.is_empty() || text.len() > MAX_TEXT {
        return Err(Status::bad_request(format!("q: the search text must have 1 to {MAX_TEXT} characters")));
    }
    let client = user_request.client();
    let (mut found, mut total) = (Vec::new(), 0);
    for resource in client.resources().await.map_err(status)?.into_iter().filter(is_searched) {
        let (gvr, chosen) = (&resource.gvr, user_request.text("namespace"));
        let namespace = match user_request.may_list(gvr, "").await {
            true => "",
            false
                if resource.namespaced && !chosen.is_empty() && user_request.may_list(gvr, chosen).await =>
            {
                chosen
            }
            false => continue,
        };
        let options = ListOptions { resource_version: Some(0), ..ListOptions::default() };
        // A type that was just deleted, or whose conversion fails, must not fail the whole search.
        let Ok(list) = DynamicApi::dynamic(&*client, gvr, namespace).list_matching(&options).await else {
            continue;
        };
        let mut best: Vec<(u8, &Object)> = Vec::new();
        for piece in list.chunks(CHUNK) {
            let before = best.len();
            best.extend(piece.iter().filter_map(|o| Some((rank(&words, &gvr.resource, o)?, &**o))));
            total += best.len() - before;
            best.sort_by_key(|(rank, _)| *rank);
            best.truncate(OF_ONE_KIND);
            tokio::task::yield_now().await;
        }
        found.extend(best.into_iter().map(|(rank, object)| {
            let shown = SearchMatch {
                group: gvr.group.to_string(),
                resource: gvr.resource.to_string(),
                kind: resource.gvk.kind.to_string(),
                namespace: object.namespace().to_owned(),
                name: object.name().to_owned(),
            };
            // Objects that users created rank before those that controllers created.
            ((rank, object.controller_ref().is_some()), shown)
        }));
    }
    found.sort_by_key(|(rank, _)| *rank);
    let items = found.into_iter().take(MAX_RESULTS).map(|(_, shown)| shown).collect();
    Ok(SearchResults { items, total })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn each_word_must_match() {
        let meta = json!({"name": "web-1", "namespace": "shop", "labels": {"app": "front"}});
        let object = Object::from_value(&json!({"metadata": meta})).unwrap();
        let rank = |text: &str| rank(&text.split(' ').collect::<Vec<_>>(), "pods", &object);
        assert_eq!(["web-1", "web", "eb", "shop"].map(rank), [Some(0), Some(1), Some(2), Some(3)]);
        assert_eq!(
            ["pod shop web", "app=fr", "app=back", "web db"].map(rank),
            [Some(1), Some(2), None, None]
        );
    }
}
