//! The union of the server's own authorizer and additional ones. A request is allowed if any of them allows it.

use super::{Attributes, Authorizer, Decision, PeerView, Selection, forbidden};
use crate::audit::AuditTrail;
use async_trait::async_trait;
use orlop_apimachinery::{Status, UserInfo};
use parking_lot::RwLock;
use serde_json::Value;
use std::sync::Arc;

/// The server's authorizer, and those that were added to it.
pub struct UnionAuthorizer {
    first: Arc<dyn Authorizer>,
    others: RwLock<Arc<[Arc<dyn Authorizer>]>>,
}

impl UnionAuthorizer {
    pub fn new(first: Arc<dyn Authorizer>) -> Self {
        Self { first, others: RwLock::new(Arc::default()) }
    }

    pub fn join(&self, authorizer: Arc<dyn Authorizer>) {
        let mut others = self.others.write();
        *others = others.iter().cloned().chain([authorizer]).collect();
    }

    /// Authorizes a user. The error is a 403 with upstream's message.
    pub async fn require(&self, user: &UserInfo, attributes: &Attributes<'_>) -> Result<(), Status> {
        self.authorize_request(None, user, attributes).await
    }

    /// Authorizes a whole request, and records the decision in its audit record.
    pub async fn authorize_request(
        &self,
        record: Option<&dyn AuditTrail>,
        user: &UserInfo,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        self.authorize_selection(record, user, attributes, &Selection::default()).await.map(drop)
    }

    /// Authorizes a request that may be a list or a watch. Returns the reduced view if the user can read only that.
    pub async fn authorize_selection(
        &self,
        record: Option<&dyn AuditTrail>,
        user: &UserInfo,
        attributes: &Attributes<'_>,
        selection: &Selection<'_>,
    ) -> Result<Option<PeerView>, Status> {
        let (decision, view) = self.decide(user, attributes, selection).await;
        if let Some(record) = record {
            record.decided(&decision);
        }
        match decision {
            Decision::Allow(_) => Ok(view),
            Decision::Deny(reason) | Decision::NoOpinion(reason) => Err(forbidden(user, attributes, &reason)),
        }
    }

    /// The decision of the authorizers, extended by what nodes may read depending on their selectors.
    pub async fn decide(
        &self,
        user: &UserInfo,
        attributes: &Attributes<'_>,
        selection: &Selection<'_>,
    ) -> (Decision, Option<PeerView>) {
        if selection.is_of_own_pods(user, attributes) {
            return (Decision::Allow(String::new()), None);
        }
        match (self.authorize(user, attributes).await, selection.peer_view(user, attributes)) {
            (Decision::NoOpinion(_), Some(view)) => (
                Decision::Allow("a node agent may read the network fields of pods and Nodes".to_owned()),
                Some(view),
            ),
            (decision, _) => (decision, None),
        }
    }

    fn others(&self) -> Arc<[Arc<dyn Authorizer>]> {
        self.others.read().clone()
    }
}

#[async_trait]
impl Authorizer for UnionAuthorizer {
    async fn authorize(&self, user: &UserInfo, attributes: &Attributes<'_>) -> Decision {
        let decision = self.first.authorize(user, attributes).await;
        if !matches!(decision, Decision::NoOpinion(_)) {
            return decision;
        }
        for other in self.others().iter() {
            match other.authorize(user, attributes).await {
                Decision::NoOpinion(_) => {}
                decided => return decided,
            }
        }
        decision
    }

    async fn rules(&self, user: &UserInfo, namespace: &str) -> (Vec<Value>, Vec<Value>, bool) {
        let (mut resources, mut paths, mut incomplete) = self.first.rules(user, namespace).await;
        for other in self.others().iter() {
            let (more, further, partial) = other.rules(user, namespace).await;
            resources.extend(more);
            paths.extend(further);
            incomplete |= partial;
        }
        (resources, paths, incomplete)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Says(Decision);

    #[async_trait]
    impl Authorizer for Says {
        async fn authorize(&self, _user: &UserInfo, _attributes: &Attributes<'_>) -> Decision {
            self.0.clone()
        }

        async fn rules(&self, _user: &UserInfo, _namespace: &str) -> (Vec<Value>, Vec<Value>, bool) {
            (vec![Value::Null], Vec::new(), false)
        }
    }

    fn says(decision: fn(String) -> Decision) -> Arc<dyn Authorizer> {
        Arc::new(Says(decision(String::new())))
    }

    #[tokio::test]
    async fn one_allow_is_enough_and_a_deny_is_final() {
        let ask = async |joined: &UnionAuthorizer| {
            joined.authorize(&UserInfo::anonymous(), &Attributes::default()).await
        };
        let joined = UnionAuthorizer::new(says(Decision::NoOpinion));
        assert!(matches!(ask(&joined).await, Decision::NoOpinion(_)));
        joined.join(says(Decision::NoOpinion));
        joined.join(says(Decision::Allow));
        assert!(matches!(ask(&joined).await, Decision::Allow(_)));
        assert_eq!(joined.rules(&UserInfo::anonymous(), "").await.0.len(), 3);
        let joined = UnionAuthorizer::new(says(Decision::Deny));
        joined.join(says(Decision::Allow));
        assert!(matches!(ask(&joined).await, Decision::Deny(_)));
    }
}
