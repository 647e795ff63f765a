//! Runs a controller's handlers for a request, and builds the plans.

use super::{Children, Context, Controller, Primary};
use crate::access::Use;
use crate::round::{Answer, Interruption};
use crate::{Object, Reader, Result};
use jiff::Timestamp;
use orlop_sdk::controller::{Failure, Key, Plan};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Deserialize)]
struct Request {
    now: i64,
    items: Vec<Item>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Item {
    key: Key,
    object: Object,
    children: Vec<Object>,
    finalizing: bool,
    answers: Vec<Answer>,
    attempt: u32,
    failure: Option<Failure>,
    memo: Value,
}

#[derive(Serialize)]
struct FinalPlan {
    #[serde(flatten)]
    plan: Plan,
    children: Children,
    status: Value,
    conditions: Vec<Value>,
}

impl<C> Controller<C> {
    pub(super) fn serve(&self, config: &C, request: &[u8]) -> Result<Vec<u8>> {
        let request: Request = serde_json::from_slice(request)?;
        let now = Timestamp::from_millisecond(request.now)?;
        let plans = request.items.into_iter().map(|item| self.plan(config, item, now)).collect();
        Ok(serde_json::to_vec(&Value::from_iter([("plans", Value::Array(plans))]))?)
    }

    fn plan(&self, config: &C, item: Item, now: Timestamp) -> Value {
        let primary = self.primaries.iter().find(|Primary { resource, .. }| {
            resource.api_version == item.key.api_version && resource.plural == item.key.resource
        });
        let handler = match primary {
            None => self.timers.get(item.key.name.as_str()),
            Some(_) if item.object.is_null() => None,
            Some(primary) if item.finalizing => primary.finalize.as_ref(),
            Some(primary) => primary.reconcile.as_ref(),
        };
        let Some(handler) = handler else { return json!({}) };

        let had_memo = !item.memo.is_null();
        let mut ctx = Context {
            config,
            object: &item.object,
            children: &item.children,
            status: Value::Null,
            memo: item.memo,
            attempt: item.attempt,
            failure: item.failure,
            reader: Reader::new(&item.key.namespace, now, item.answers),
            access: &self.access,
            conditions: Vec::new(),
            plan: Plan::default(),
        };
        let result = handler(&mut ctx).and_then(|children| self.check_children(children));

        let Context { reader, mut plan, status, conditions, mut memo, .. } = ctx;
        let children = match reader.round.finish(result) {
            Ok(children) => children,
            Err(Interruption::Query(query)) => return json!({ "queries": [query] }),
            Err(Interruption::Error(error)) => {
                // After an error, the host keeps the previous memo unless the plan has one.
                if had_memo && memo.is_null() {
                    memo = json!({});
                }
                plan = Plan::error(error);
                None
            }
        };

        let sets_status = !status.is_null() || !conditions.is_empty();
        if sets_status && !primary.is_some_and(|primary| primary.has_status) {
            return json!(Plan::error("status and conditions require `reconcile(..).status()`"));
        }
        json!(FinalPlan { plan: Plan { memo, ..plan }, children, status, conditions })
    }

    fn check_children(&self, children: Children) -> Result<Children> {
        for child in children.iter().flatten() {
            self.access.find(Use::OWNS, child, "")?;
        }
        Ok(children)
    }
}
