//! PolicyExceptions in the published set.

use super::*;
use jiff::{SignedDuration, Timestamp};
use orlop_apimachinery::Status;
use orlop_types::resources::POLICY_EXCEPTIONS;

fn grant(api: &MemoryApi, duration: SignedDuration) {
    let expires = format!("{:.0}", Timestamp::now() + duration);
    let spec = json!({ "policies": ["good"], "namespaces": ["shop"], "reason": "old", "expires": expires });
    let object = json!({ "apiVersion": "orlop.dev/v1", "kind": "PolicyException", "metadata": { "name": "shop" }, "spec": spec });
    api.put(&POLICY_EXCEPTIONS, object).unwrap();
}

fn has_exception(cluster: &Cluster) -> bool {
    !cluster.manager.sets().borrow().exceptions.for_plugin("good").is_empty()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exception_is_published_until_it_expires_and_reloads_nothing() {
    let cluster = Cluster::restart(&used_api(), builtins()).await;
    let revision = cluster.active("good").unwrap().revision;

    grant(&cluster.api, SignedDuration::from_secs(4));
    eventually("the exception is published", || has_exception(&cluster)).await.unwrap();
    eventually("the exception expires", || !has_exception(&cluster)).await.unwrap();

    assert_eq!(cluster.active("good").unwrap().revision, revision);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exceptions_are_loaded_before_requests_are_admitted() {
    let api = used_api();
    grant(&api, SignedDuration::from_hours(1));

    let cluster = Cluster::start(api).await;
    cluster.manager.users_loaded().wait_for(|is_loaded| *is_loaded).await.unwrap();
    assert!(has_exception(&cluster));

    cluster.put("mine", &admission::plugin("Mine", admission::ALLOW));
    cluster.until("mine", "Active").await;
    assert!(has_exception(&cluster));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_that_may_not_read_exceptions_starts_without_them() {
    let api = used_api();
    grant(&api, SignedDuration::from_hours(1));
    api.intercept(|call| {
        if call.gvr == POLICY_EXCEPTIONS {
            Err(Status::forbidden(&call.gvr, "", "no role").into())
        } else {
            Ok(())
        }
    });

    let cluster = Cluster::restart(&api, builtins()).await;
    assert!(!has_exception(&cluster));
    cluster.stop().await;
}
