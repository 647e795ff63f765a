//! Shows users their own usage. RBAC cannot select QueueUsages by user, so the server reads them with its own identity.
//!
//! Invariant: of other users' usage, a response has only the total of each budget that the user shares with them.

use super::{QueueTree, budgets, list};
use crate::{UserRequest, internal, status};
use jiff::Timestamp;
use orlop_apimachinery::{Object, Status};
use orlop_batch::{QUEUE_LABEL, QueueUsage, UsageRecord};
use orlop_client::{Api, ApiClient};
use orlop_responses::queues::{BudgetUse, OwnUsage};
use orlop_types::Decode;
use orlop_types::core::v1::Namespace;
use orlop_types::decode_or_warn;
use orlop_types::resources::{BATCH_QUEUES, QUEUE_USAGES, QUEUED_JOBS};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The usage of all users.
#[derive(Default)]
pub(crate) struct Accounts {
    tree: QueueTree,
    budgets: Vec<BudgetUse>,
    by_user: BTreeMap<String, Vec<UsageRecord>>,
}

impl Accounts {
    pub(crate) async fn read(client: Arc<dyn ApiClient>) -> Result<Self, Status> {
        let queues = list(&*client, &BATCH_QUEUES, "", "").await?;
        let usages = list(&*client, &QUEUE_USAGES, "", "").await?;

        let build = move || {
            let records = parse::<QueueUsage>(&usages)?.into_iter().map(|object| object.usage).collect();
            Self::new(QueueTree::new(parse(&queues)?), records, Timestamp::now())
        };
        tokio::task::spawn_blocking(build).await.map_err(internal)?
    }

    fn new(tree: QueueTree, records: Vec<UsageRecord>, now: Timestamp) -> Result<Self, Status> {
        let budgets = budgets(&tree, Some(&records), now).map_err(internal)?;

        let mut by_user = BTreeMap::<_, Vec<_>>::new();
        for record in records {
            by_user.entry(record.user.clone()).or_default().push(record);
        }
        Ok(Self { tree, budgets, by_user })
    }

    /// `?namespace` adds the shared budgets of that namespace's queues, if the user may list its jobs.
    pub(crate) async fn answer(&self, user_request: &UserRequest<'_>) -> Result<OwnUsage, Status> {
        let name = user_request.text("namespace");
        let mut namespace = None;
        if !name.is_empty() && user_request.may_list(&QUEUED_JOBS, name).await {
            let client = user_request.own_client();
            namespace = Api::<Namespace>::all(&*client).undecoded().get_opt(name).await.map_err(status)?;
        }

        Ok(self.visible_to(&user_request.request.user.name, namespace.as_deref()))
    }

    fn visible_to(&self, user: &str, namespace: Option<&Object>) -> OwnUsage {
        let records = self.by_user.get(user).cloned().unwrap_or_default();

        let open = self.tree.queues().iter().filter(|queue| {
            namespace.is_some_and(|namespace| match namespace.label(QUEUE_LABEL) {
                Some(mandatory) => queue.name == mandatory,
                None => queue.spec.admits(namespace.name()),
            })
        });
        let own = open.map(|queue| &queue.name).chain(records.iter().map(|record| &record.queue));
        let shared: BTreeSet<&String> =
            own.flat_map(|name| self.tree.ancestry(name)).map(|queue| &queue.name).collect();

        let redact = |full: &BudgetUse| BudgetUse {
            queue: full.queue.clone(),
            budget: full.budget.clone(),
            renews: full.renews,
            used: match full.budget.per_user {
                true => full.used_by_user.as_ref().map(|users| users.get(user).copied().unwrap_or(0.0)),
                false => full.used.filter(|_| shared.contains(&full.queue)),
            },
            used_by_user: None,
        };
        let budgets = self.budgets.iter().map(redact).collect();
        OwnUsage { user: user.to_owned(), records, budgets }
    }
}

/// Fails if any object is unreadable, because the use of a budget would then seem too low.
fn parse<T: Decode>(objects: &[Arc<Object>]) -> Result<Vec<T>, Status> {
    // The parser's message could quote another user's record.
    let parse = |object: &Arc<Object>| {
        decode_or_warn(object)
            .ok_or_else(|| internal(format!("cannot parse the BatchQueue or QueueUsage {}", object.name())))
    };
    objects.iter().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    fn accounts() -> Accounts {
        let shared = json!({"resource": "cpu", "hours": 100});
        let each = json!({"resource": "cpu", "hours": 40, "perUser": true});
        let queues = [
            ("lab", json!({"budgets": [shared, each]})),
            ("gpu", json!({"parent": "lab", "namespaces": ["research"]})),
            ("private", json!({"budgets": [shared]})),
        ]
        .map(|(name, spec)| from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap());

        let records =
            [("gpu", "ann", 5), ("gpu", "bob", 30), ("private", "bob", 7)].map(|(queue, user, cpu)| {
                let day = json!({"date": "1970-01-01", "hours": {"cpu": cpu}});
                from_value(json!({"queue": queue, "user": user, "days": [day]})).unwrap()
            });
        Accounts::new(QueueTree::new(queues), records.into(), Timestamp::UNIX_EPOCH).unwrap()
    }

    fn used(usage: &OwnUsage) -> Vec<Option<f64>> {
        usage.budgets.iter().map(|budget| budget.used).collect()
    }

    #[test]
    fn a_user_sees_only_their_records_and_the_budgets_that_they_share() {
        let response = json!(accounts().visible_to("ann", None));
        assert!(!response.to_string().contains("bob"));

        let usage: OwnUsage = from_value(response).unwrap();
        assert_eq!(usage.records.len(), 1);
        assert_eq!(used(&usage), [Some(35.0), Some(5.0), None]);
    }

    #[test]
    fn a_new_user_shares_the_budgets_of_their_namespace() {
        for (metadata, expected) in [
            (json!({"name": "other"}), [None, Some(0.0), None]),
            (json!({"name": "research"}), [Some(35.0), Some(0.0), None]),
            (json!({"name": "research", "labels": {QUEUE_LABEL: "private"}}), [None, Some(0.0), Some(7.0)]),
        ] {
            let namespace = Object::from_value(&json!({"metadata": metadata})).unwrap();
            assert_eq!(used(&accounts().visible_to("eve", Some(&namespace))), expected, "{metadata}");
        }
    }
}
