//! Tests the settings of an [`Environment`].

use super::*;
use crate::{PrerequisiteError, Prerequisites, Revision};

pub(super) struct Missing;

#[async_trait::async_trait]
impl Prerequisites for Missing {
    async fn check(&self, _: &Revision<'_>) -> Result<(), PrerequisiteError> {
        Err(PrerequisiteError::Missing("a role is missing".to_owned()))
    }
}

/// Activates the policy `mine`, and restarts in `environment`.
async fn restart_in(environment: Environment) -> Cluster {
    let api = used_api();
    let first = Cluster::start(api.clone()).await;
    first.put("mine", &admission::plugin("Mine", admission::DENY));
    first.active_revision("mine", 1).await;
    first.stop().await;

    let access = Arc::new(orlop_plugin_set::access::GrantsOnly);
    Cluster::start_all("local", api, builtins(), access, ModuleStore::default(), environment).await
}

#[tokio::test]
async fn a_missing_prerequisite_does_not_relax_a_policy() {
    let cluster =
        restart_in(Environment { prerequisites: Some(Arc::new(Missing)), ..Environment::default() }).await;

    cluster.await_message("mine", "a role is missing").await;
    assert_eq!(cluster.status("mine", "activeRevision"), 1);
    assert!(cluster.manager.sets().borrow().awaited.contains_key("mine"));
    cluster.stop().await;
}

#[tokio::test]
async fn other_kinds_and_their_built_in_plugins_are_refused() {
    let environment = Environment {
        kinds: vec![Kind::Controller],
        builtin_filter: Some(|_, _| true),
        ..Environment::default()
    };
    let cluster = restart_in(environment).await;
    cluster.apply("copy", json!({ "source": { "builtin": "good" } }));

    cluster.await_message("copy", "does not run the built-in plugin").await;
    cluster.await_message("mine", "admission plugins are not enabled").await;
    assert_eq!(cluster.status("mine", "activeRevision"), 1);
    assert!(cluster.manager.sets().borrow().plugins.is_empty());
    cluster.stop().await;
}
