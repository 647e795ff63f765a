//! What all resources of the API share: errors, pages, names, labels and actions. A `kind` is the singular, such as `server`.

use crate::Hetzner;
use orlop_sdk::cloud::{Context, Outcome, Stop};
use serde_json::{Value, json};

/// Label of what a cluster has made.
const CLUSTER: &str = "orlop.dev/cluster";

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(crate) fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

pub(crate) fn id_of(resource: &Value) -> Outcome<u64> {
    resource["id"].as_u64().ok_or_else(|| "the API answers with something that has no id".into())
}

/// What actions change of a resource.
fn outline(resource: &Value) -> Vec<&Value> {
    let whole =
        ["server", "routes", "services", "private_net", "load_balancer_type"].map(|field| &resource[field]);
    whole.into_iter().chain(items(&resource["targets"]).map(|target| &target["server"])).collect()
}

pub(crate) struct Api<'a> {
    pub(crate) cx: &'a Context<'a>,
    pub(crate) config: &'a Hetzner,
}

impl Api<'_> {
    /// `None` where the API itself says that there is no such thing; a 404 of something else before it says nothing.
    fn request(&self, method: &str, path: &str, body: &Value) -> Outcome<Option<Value>> {
        let base = self.cx.endpoints.first().ok_or("the plugin has no endpoint")?;
        let response = self.cx.json(method, &format!("{base}/{path}"), body)?;
        let answer = response.json();
        let path = path.split('?').next().unwrap_or_default();
        // An action may have failed at once.
        let error = if response.is_success() { &answer["action"]["error"] } else { &answer["error"] };
        match error["code"].as_str() {
            None if response.is_success() => Ok(Some(answer)),
            None => {
                Err(format!("{method} {path}: status {}, from something else than the API", response.status)
                    .into())
            }
            Some("not_found") if method != "POST" => Ok(None),
            Some("locked" | "conflict") => Err(Stop::Wait(format!("{path}: another action runs"))),
            Some(code) => Err(format!("{method} {path}: {code}: {}", text(&error["message"])).into()),
        }
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> Outcome<Value> {
        self.request(method, path, body)?
            .ok_or_else(|| format!("{method} {path}: not found; see the endpoint's url").into())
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
        Ok((all.ok_or_else(|| format!("the API answers with no list of {kind}s"))?, next))
    }

    /// What `read` makes of each server.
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

    fn is_ours(&self, resource: &Value) -> bool {
        resource["labels"][CLUSTER] == self.cx.cluster
    }

    /// The one of this name, which is made as `new` says where there is none.
    pub(crate) fn ensure(
        &self,
        kind: &str,
        name: &str,
        new: impl FnOnce() -> Outcome<Value>,
    ) -> Outcome<Value> {
        match self.named(kind, name)? {
            Some(found) if self.is_ours(&found) => Ok(found),
            Some(_) => {
                Err(format!("the project has a {kind} named {name}, which this cluster has not made").into())
            }
            None => {
                let mut body = new()?;
                body["name"] = name.into();
                body["labels"] = json!({ CLUSTER: self.cx.cluster });
                Ok(self.call("POST", &format!("{kind}s"), &body)?[kind].take())
            }
        }
    }

    /// Done once it is not found any more. What another has made is left alone.
    pub(crate) fn delete(&self, kind: &str, name: &str, id: Option<u64>) -> Outcome<()> {
        let found = match id {
            Some(id) => self.get(kind, id)?,
            None => self.named(kind, name)?.filter(|found| self.is_ours(found)),
        };
        let Some(found) = found else { return Ok(()) };
        let id = id_of(&found)?;
        if !self.is_ours(&found) {
            return Err(format!("the {kind} {id} has lost its label {CLUSTER}: delete it yourself").into());
        }
        if found["status"] != "deleting" {
            self.request("DELETE", &format!("{kind}s/{id}"), &Value::Null)?;
        }
        self.get(kind, id)?.map_or(Ok(()), |_| Err(Stop::Wait(format!("the {kind} is being deleted"))))
    }

    /// Starts actions, one after the other. Done only where there is none: whether they have worked shows at the next look.
    pub(crate) fn act(&self, kind: &str, found: &Value, actions: &[(&str, Value)]) -> Outcome<()> {
        if actions.is_empty() {
            return Ok(());
        }
        let id = id_of(found)?;
        let latest =
            self.call("GET", &format!("{kind}s/{id}/actions?sort=id:desc&per_page=1"), &Value::Null)?;
        let under_way = Stop::Wait(format!("changes of the {kind} that are under way: {}", actions.len()));
        // One that runs, or has ended since the resource was read, may be one of these.
        if latest["actions"][0]["status"] == "running"
            || self.get(kind, id)?.is_none_or(|now| outline(&now) != outline(found))
        {
            return Err(under_way);
        }
        let mut refused = None;
        for (action, body) in actions {
            match self.call("POST", &format!("{kind}s/{id}/actions/{action}"), body) {
                Ok(answer) if answer["action"]["status"] == "success" => {}
                // The resource takes no other one until it has ended.
                Ok(_) | Err(Stop::Wait(_)) => break,
                // One target or route that is refused does not keep the others out; more are taken as a sign to pause.
                Err(stop) if refused.is_none() => refused = Some(stop),
                Err(_) => break,
            }
        }
        // What failed after it had begun is tried again, but not in silence.
        let failed = latest["actions"][0]["error"]["message"]
            .as_str()
            .map(|why| format!("an action of the {kind} failed: {why}"));
        Err(refused.or(failed.map(Stop::Error)).unwrap_or(under_way))
    }
}
