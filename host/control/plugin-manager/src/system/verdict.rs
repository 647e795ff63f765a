//! The status of the PluginPolicy object.
//!
//! The leader writes its verdict, and the other masters follow that. Each has its own `plugins.yaml`, so one may be unable
//! to. It then adds a condition of its own, which the leader repeats in its message.

use crate::acceptance::{Acceptance, Watched, specs, status};
use crate::condition::Statement;
use orlop_apimachinery::Object;
use orlop_plugin_api::{ConditionReason, ConditionType};
use orlop_plugin_set::masters::Masters;
use orlop_types::ConditionStatus;
use serde_json::Value;

/// Follows the name of a master in the type of its condition.
const SUFFIX: &str = "/Accepted";

/// What the status says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Accepted,
    Overridden,
    Refused,
}

impl Verdict {
    /// Returns the latest verdict, which may be about an earlier spec.
    pub(super) fn latest(object: &Object) -> Option<Self> {
        match status(object).conditions.first()?.reason {
            ConditionReason::Overridden => Some(Self::Overridden),
            ConditionReason::Refused => Some(Self::Refused),
            _ => Some(Self::Accepted),
        }
    }

    /// Returns the verdict on the current spec.
    pub(super) fn current(object: &Object) -> Option<Self> {
        Self::latest(object).filter(|_| status(object).observed_generation == object.meta().generation)
    }
}

/// What this master has made of the object.
pub(super) struct Outcome<'a> {
    pub(super) acceptance: Acceptance,
    /// The spec that is in effect here.
    pub(super) in_effect: Option<&'a Value>,
}

impl Outcome<'_> {
    /// Describes how this master differs from a status which says that `claimed` is in effect.
    fn difference(&self, claimed: Option<&Value>) -> Option<String> {
        (self.in_effect != claimed).then(|| match &self.acceptance {
            Acceptance::Overridden(_) => "its plugins.yaml takes precedence".to_owned(),
            Acceptance::Refused(cause) if claimed.is_some() => format!("it keeps an earlier policy: {cause}"),
            _ => "it applies the object".to_owned(),
        })
    }

    pub(super) async fn report_as_leader(self, objects: &Watched, object: &Object, masters: &Masters) {
        let status = status(object);
        let members = masters.others();
        let of_members: Vec<_> = status
            .conditions
            .iter()
            .filter_map(|condition| Some((condition.type_.as_str().strip_suffix(SUFFIX)?, condition)))
            .filter(|(name, _)| members.iter().any(|member| member.name == *name))
            .collect();

        let is_refused = matches!(self.acceptance, Acceptance::Refused(_));
        let own = self.difference(specs(object).1.as_ref()).filter(|_| is_refused);
        let own = own.map(|_| format!("master {} cannot apply status.accepted either", masters.identity()));
        let current = of_members.iter().filter(|(_, it)| it.observed_generation == object.meta().generation);
        let others = current.map(|(name, condition)| format!("master {name} differs: {}", condition.message));

        let acceptance = self.acceptance.with_remarks(own.into_iter().chain(others));
        let conditions = of_members.into_iter().map(|(_, condition)| condition.clone()).collect();
        objects.tell(object, &acceptance, conditions).await;
    }

    pub(super) async fn report_as_follower(self, objects: &Watched, object: &Object, masters: &Masters) {
        // The leader would remove the condition of a master that has no Lease.
        let Some(verdict) = Verdict::current(object).filter(|_| masters.is_live()) else { return };
        let claimed = specs(object).1.filter(|_| verdict != Verdict::Overridden);
        let difference = self.difference(claimed.as_ref());

        let type_ = ConditionType::from(format!("{}{SUFFIX}", masters.identity()).as_str());
        let (own, mut conditions): (Vec<_>, Vec<_>) =
            status(object).conditions.into_iter().partition(|condition| condition.type_ == type_);
        let new = difference.map(|message| {
            let statement = Statement::new(type_, ConditionStatus::False, ConditionReason::Differs, &message);
            statement.into_condition(object.meta().generation, own.first())
        });

        if new.as_ref() != own.first() {
            conditions.extend(new);
            objects.set_conditions(object, &conditions).await;
        }
    }
}
