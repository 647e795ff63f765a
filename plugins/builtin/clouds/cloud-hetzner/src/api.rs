//! The parts of the API that all resources share: errors, pagination, names, labels and actions. A `kind` is a singular
//! resource name, such as `server`.

use crate::Hetzner;
use orlop_sdk::apimachinery::json::{items, text};
use orlop_sdk::cloud::{Context, Outcome, Stop};
use serde_json::{Value, json};

/// The label that marks the resources which a cluster created.
const CLUSTER: &str = "orlop.dev/cluster";

pub(crate) fn id_of(resource: &Value) -> Outcome<u64> {
    resource["id"].as_u64().ok_or_else(|| "the API returned a resource without an ID".into())
}

/// Returns the parts of a resource that actions change.
fn outline(resource: &Value) -> Vec<&Value> {
    let whole =
        ["server", "routes", "services", "private_net", "load_balancer_type"].map(|field| &resource[field]);
    whole
        .into_iter()
        .chain([&resource["public_net"]["enabled"]])
        .chain(items(&resource["targets"]).map(|target| &target["server"]))
        .collect()
}

pub(crate) struct Api<'a> {
    pub(crate) cx: &'a Context<'a>,
    pub(crate) config: &'a Hetzner,
}

impl Api<'_> {
    /// Sends a request. Returns `None` only if the API itself reports that the resource does not exist. A 404 from a
    /// proxy in front of it is an error.
    fn request(&self, method: &str, path: &str, body: &Value) -> Outcome<Option<Value>> {
        let base = self.cx.endpoints.first().ok_or("the plugin has no endpoint")?;
        let response = self.cx.json(method, &format!("{base}/{path}"), body)?;
        let answer = response.json();
        let path = path.split('?').next().unwrap_or_default();
        // An action may have failed immediately.
        let error = if response.is_success() { &answer["action"]["error"] } else { &answer["error"] };
        match error["code"].as_str() {
            None if response.is_success() && (answer.is_object() || response.body.is_empty()) => {
                Ok(Some(answer))
            }
            None => Err(format!(
                "{method} {path}: status {}, but the response is not from the Hetzner API",
                response.status
            )
            .into()),
            Some("not_found") if method != "POST" => Ok(None),
            Some("locked" | "conflict") => Err(Stop::Wait(format!("{path}: another action is running"))),
            Some(code) => Err(format!("{method} {path}: {code}: {}", text(&error["message"])).into()),
        }
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> Outcome<Value> {
        self.request(method, path, body)?
            .ok_or_else(|| format!("{method} {path}: not found; check the endpoint's url").into())
    }

    pub(crate) fn get(&self, kind: &str, id: u64) -> Outcome<Option<Value>> {
        let Some(mut answer) = self.request("GET", &format!("{kind}s/{id}"), &Value::Null)? else {
            return Ok(None);
        };
        id_of(&answer[kind])?;
        Ok(Some(answer[kind].take()))
    }

    fn list(&self, kind: &str, query: &str) -> Outcome<(Vec<Value>, Option<u64>)> {
        let mut answer = self.call("GET", &format!("{kind}s?{query}"), &Value::Null)?;
        let next = answer["meta"]["pagination"]["next_page"].as_u64();
        let all = answer.get_mut(format!("{kind}s")).and_then(Value::as_array_mut).map(std::mem::take);
        Ok((all.ok_or_else(|| format!("the API response has no list of {kind}s"))?, next))
    }

    /// Lists all servers and converts each with `read`.
    pub(crate) fn servers<T>(&self, read: impl Fn(&Value) -> Outcome<T>) -> Outcome<Vec<T>> {
        let (mut all, mut next) = (Vec::new(), Some(1));
        while let Some(page) = next {
            let (servers, after) = self.list("server", &format!("per_page=50&page={page}"))?;
            all.extend(servers.iter().map(&read).collect::<Outcome<Vec<_>>>()?);
            next = after.filter(|after| *after > page);
        }
        Ok(all)
    }

    fn named(&self, kind: &str, name: &str) -> Outcome<Option<Value>> {
        Ok(self.list(kind, &format!("name={name}"))?.0.into_iter().find(|one| one["name"] == name))
    }

    /// Returns the resource with this name, if this cluster has created it.
    pub(crate) fn own(&self, kind: &str, name: &str) -> Outcome<Option<Value>> {
        Ok(self.named(kind, name)?.filter(|found| self.is_ours(found)))
    }

    fn is_ours(&self, resource: &Value) -> bool {
        resource["labels"][CLUSTER] == self.cx.cluster
    }

    /// Returns the resource with this name, creating it from `new` if it does not exist.
    pub(crate) fn ensure(
        &self,
        kind: &str,
        name: &str,
        new: impl FnOnce() -> Outcome<Value>,
    ) -> Outcome<Value> {
        match self.named(kind, name)? {
            Some(found) if self.is_ours(&found) => Ok(found),
            Some(_) => {
                Err(format!("the project has a {kind} named {name} that this cluster did not create").into())
            }
            None => {
                let mut body = new()?;
                body["name"] = name.into();
                body["labels"] = json!({ CLUSTER: self.cx.cluster });
                Ok(self.call("POST", &format!("{kind}s"), &body)?[kind].take())
            }
        }
    }

    /// Deletes a resource, and succeeds once it is no longer found. Resources that this cluster did not create are
    /// never deleted.
    pub(crate) fn delete(&self, kind: &str, name: &str, id: Option<u64>) -> Outcome<()> {
        let found = match id {
            Some(id) => self.get(kind, id)?,
            None => self.own(kind, name)?,
        };
        let Some(found) = found else { return Ok(()) };
        let id = id_of(&found)?;
        if !self.is_ours(&found) {
            return Err(format!("the {kind} {id} has lost its label {CLUSTER}: delete it manually").into());
        }
        if found["status"] != "deleting" {
            self.request("DELETE", &format!("{kind}s/{id}"), &Value::Null)?;
        }
        self.get(kind, id)?.map_or(Ok(()), |_| Err(Stop::Wait(format!("the {kind} is being deleted"))))
    }

    /// Starts actions in order. Succeeds only if there are none, because the next call reveals whether they worked.
    pub(crate) fn act(&self, kind: &str, found: &Value, actions: &[(&str, Value)]) -> Outcome<()> {
        if actions.is_empty() {
            return Ok(());
        }
        let id = id_of(found)?;
        let latest =
            self.call("GET", &format!("{kind}s/{id}/actions?sort=id:desc&per_page=1"), &Value::Null)?;
        let under_way = Stop::Wait(format!("pending changes to the {kind}: {}", actions.len()));
        // An action that is running, or that finished after the resource was read, may be one of these.
        if latest["actions"][0]["status"] == "running"
            || self.get(kind, id)?.is_none_or(|now| outline(&now) != outline(found))
        {
            return Err(under_way);
        }
        let mut refused = None;
        for (action, body) in actions {
            match self.call("POST", &format!("{kind}s/{id}/actions/{action}"), body) {
                Ok(answer) if answer["action"]["status"] == "success" => {}
                // The resource accepts no other action until this one has finished.
                Ok(_) | Err(Stop::Wait(_)) => break,
                // One rejected target or route must not block the others. A second rejection is a sign to back off.
                Err(stop) if refused.is_none() => refused = Some(stop),
                Err(_) => break,
            }
        }
        // An action that failed after it started is retried, but the failure is reported.
        let failed = latest["actions"][0]["error"]["message"]
            .as_str()
            .map(|why| format!("an action on the {kind} failed: {why}"));
        Err(refused.or(failed.map(Stop::Error)).unwrap_or(under_way))
    }
}
