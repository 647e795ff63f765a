//! A mock of a Hetzner Cloud project that follows the published API: request fields, pagination, errors, and actions
//! that take time and lock their resource.
//!
//! Its resources are real: a server runs its user data in a network namespace, a route is added to the link's router, a
//! volume is a loop device, and a load balancer forwards connections.

use crate::cloud::https::{Answer, Request};
use anyhow::{Context, Result, ensure};
use orlop_tests::{Running, succeed};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

pub(crate) const TOKEN: &str = "jEheVytlAoFl7F8MqUQ7jAo2hOXASztX";
pub(crate) const NETWORK: u64 = 7;
/// The address of every load balancer in that network.
pub(crate) const PRIVATE_IP: &str = "192.0.2.200";
/// How long an action takes.
const ACTION: Duration = Duration::from_millis(100);

/// The fields of each request body. `!` marks the required ones.
const FIELDS: [(&str, &str); 14] = [
    (
        "servers",
        "name! image! server_type! location networks ssh_keys firewalls placement_group user_data labels",
    ),
    ("load_balancers", "name! load_balancer_type! location network services labels public_interface"),
    ("disable_public_interface", ""),
    ("enable_public_interface", ""),
    ("volumes", "name! size! location labels"),
    ("add_service", "protocol! listen_port! destination_port! proxyprotocol! health_check!"),
    ("update_service", "protocol listen_port! destination_port proxyprotocol health_check"),
    ("delete_service", "listen_port!"),
    ("add_target", "type! server use_private_ip"),
    ("remove_target", "type! server"),
    ("add_route", "destination! gateway!"),
    ("delete_route", "destination! gateway!"),
    ("attach", "server! automount"),
    ("detach", ""),
];

/// A host that can become a server.
pub(crate) struct Hardware {
    pub(crate) address: Ipv4Addr,
    /// `sh -c` on that host; the script is appended.
    pub(crate) shell: Command,
    /// Stops whatever the host has left running.
    pub(crate) reset: Command,
}

pub(crate) struct Project {
    /// By plural and id.
    resources: BTreeMap<(String, u64), Value>,
    actions: Vec<(Instant, (String, u64), String, Value)>,
    last_id: u64,
    free: Vec<Hardware>,
    booted: BTreeMap<u64, (Option<Running>, Hardware)>,
    /// The network namespace and address of the router, which also runs the load balancers.
    router: (PathBuf, Ipv4Addr),
    directory: PathBuf,
    /// The next server is created, but the response is lost.
    pub(crate) loses_an_answer: bool,
    /// The next attachment starts, and then fails.
    pub(crate) fails_to_attach: bool,
    /// The last action of each resource.
    latest: BTreeMap<(String, u64), Value>,
    /// Requests that violate the documented API.
    pub(crate) faults: Vec<String>,
}

fn error(status: u16, code: &str, message: &str) -> Answer {
    Some((status, json!({ "error": { "code": code, "message": message, "details": null } })))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list<'v>(resource: &'v mut Value, field: &str) -> Result<&'v mut Vec<Value>> {
    resource[field].as_array_mut().context("this resource has no such action")
}

impl Project {
    pub(crate) fn new(free: Vec<Hardware>, router: (PathBuf, Ipv4Addr), directory: PathBuf) -> Self {
        let foreign = json!({ "destination": "192.0.2.0/24", "gateway": router.1 });
        let resources =
            [(("networks".to_owned(), NETWORK), json!({ "id": NETWORK, "routes": [foreign] }))].into();
        let (actions, booted, latest, faults, loses_an_answer, fails_to_attach) = Default::default();
        Self {
            resources,
            actions,
            last_id: 100,
            free,
            booted,
            router,
            directory,
            loses_an_answer,
            fails_to_attach,
            latest,
            faults,
        }
    }

    pub(crate) fn all(&self, kind: &str) -> Vec<Value> {
        self.resources.iter().filter(|((own, _), _)| own == kind).map(|(_, it)| it.clone()).collect()
    }

    fn insert(&mut self, kind: &str, mut resource: Value) -> u64 {
        self.last_id += 1;
        resource["id"] = self.last_id.into();
        self.resources.insert((kind.to_owned(), self.last_id), resource);
        self.last_id
    }

    /// Adds a server that was created outside the cluster.
    pub(crate) fn add_server(&mut self, name: &str, address: Ipv4Addr, status: &str) -> u64 {
        let server = json!({ "name": name, "status": status, "labels": {}, "server_type": { "name": "cx32" },
            "location": { "name": "fsn1" }, "private_net": [{ "network": NETWORK, "ip": address }] });
        self.insert("servers", server)
    }

    pub(crate) fn forget_server(&mut self, id: u64) {
        self.resources.remove(&("servers".to_owned(), id));
    }

    /// The backend to which the load balancer would forward a connection to this port.
    pub(crate) fn backend(&self, port: u16) -> Option<String> {
        let balancer = self.all("load_balancers").pop()?;
        let service = balancer["services"].as_array()?.iter().find(|it| it["listen_port"] == port)?;
        let server =
            self.resources.get(&("servers".to_owned(), balancer["targets"][0]["server"]["id"].as_u64()?))?;
        Some(format!("{}:{}", text(&server["private_net"][0]["ip"]), service["destination_port"]))
    }

    pub(crate) fn handle(&mut self, request: &Request) -> Answer {
        if request.header("authorization") != format!("Bearer {TOKEN}") {
            return error(401, "unauthorized", "unable to authenticate");
        }
        self.serve(request).unwrap_or_else(|fault| {
            self.faults.push(format!("{} {}: {fault:#}", request.method, request.path));
            error(400, "invalid_input", &fault.to_string())
        })
    }

    fn serve(&mut self, request: &Request) -> Result<Answer> {
        for (_, key, action, body) in
            self.actions.extract_if(.., |it| it.0.elapsed() > ACTION).collect::<Vec<_>>()
        {
            let mut end = json!({ "command": action, "status": "success", "error": null });
            if action == "attach" && std::mem::take(&mut self.fails_to_attach) {
                end["status"] = "error".into();
                end["error"] = json!({ "code": "action_failed", "message": "the storage is busy" });
            } else {
                self.finish(&key, &action, body).with_context(|| format!("{action} of {key:?}"))?;
            }
            self.latest.insert(key, end);
        }
        let path: Vec<&str> =
            request.path.strip_prefix("/v1/").context("no path of the API")?.split('/').collect();
        let (kind, body) = (path[0], &request.body);
        let one = kind.trim_end_matches('s');
        if request.method == "POST" {
            let (_, fields) =
                FIELDS.iter().find(|(name, _)| Some(name) == path.last()).context("no such operation")?;
            for field in fields.split(' ').filter_map(|field| field.strip_suffix('!')) {
                ensure!(!body[field].is_null(), "{field} is missing");
            }
            for field in body.as_object().into_iter().flat_map(|all| all.keys()) {
                ensure!(
                    fields.split(' ').any(|known| known.trim_end_matches('!') == field),
                    "{field} is unknown"
                );
            }
        }
        let Some(id) = path.get(1) else {
            return if request.method == "POST" {
                self.create(kind, body)
            } else {
                self.page(kind, &request.query)
            };
        };
        let key = (kind.to_owned(), id.parse()?);
        let Some(resource) = self.resources.get_mut(&key) else {
            return Ok(error(404, "not_found", "not found"));
        };
        if request.method == "GET" && path.get(2) == Some(&"actions") {
            ensure!(
                request.query.get("sort").is_some_and(|by| by == "id:desc"),
                "only the latest is kept here"
            );
            return Ok(Some((200, json!({ "actions": Vec::from_iter(self.latest.get(&key)) }))));
        }
        if request.method == "GET" {
            return Ok(Some((200, json!({ one: resource }))));
        }
        if self.actions.iter().any(|(_, busy, _, _)| *busy == key) {
            return Ok(if kind == "networks" {
                error(409, "conflict", "it has changed")
            } else {
                error(423, "locked", "an action runs")
            });
        }
        let action = *path.get(3).unwrap_or(&"delete");
        match (action, kind) {
            ("delete", "servers") => resource["status"] = "deleting".into(),
            ("delete", _) => {
                return self.finish(&key, action, Value::Null).map(|()| Some((204, Value::Null)));
            }
            _ => {}
        }
        self.latest.insert(key.clone(), json!({ "command": action, "status": "running", "error": null }));
        self.actions.push((Instant::now(), key, action.to_owned(), body.clone()));
        let running = json!({ "action": { "command": action, "status": "running", "error": null } });
        Ok(Some((if action == "delete" { 200 } else { 201 }, running)))
    }

    fn page(&self, kind: &str, query: &BTreeMap<String, String>) -> Result<Answer> {
        let number = |name: &str, default: usize| query.get(name).map_or(Ok(default), |it| it.parse());
        let (page, size, mut all) = (number("page", 1)?, number("per_page", 25)?.min(50), self.all(kind));
        all.retain(|it| query.get("name").is_none_or(|name| it["name"] == *name));
        let pagination = json!({ "page": page, "per_page": size, "next_page": (page * size < all.len()).then_some(page + 1) });
        let shown: Vec<_> = all.into_iter().skip((page - 1) * size).take(size).collect();
        Ok(Some((200, json!({ kind: shown, "meta": { "pagination": pagination } }))))
    }

    fn create(&mut self, kind: &str, body: &Value) -> Result<Answer> {
        ensure!(self.all(kind).iter().all(|it| it["name"] != body["name"]), "the name is taken");
        let mut new = json!({ "name": body["name"], "labels": body["labels"], "location": { "name": body["location"] } });
        let id = self.last_id + 1;
        let more = match kind {
            "servers" => {
                ensure!(
                    body["image"].is_string() && body["networks"] == json!([NETWORK]),
                    "image or networks"
                );
                let Some(hardware) = self.free.pop_if(|_| body["server_type"] == "cx22") else {
                    return Ok(error(412, "resource_unavailable", "this type of server is sold out"));
                };
                let network = json!({ "network": NETWORK, "ip": hardware.address });
                self.booted.insert(id, (None, hardware));
                json!({ "status": "initializing", "server_type": { "name": "cx22" }, "private_net": [network] })
            }
            "volumes" => {
                let size =
                    body["size"].as_u64().filter(|size| *size >= 10).context("the size is 10 at least")?;
                let file = self.directory.join(format!("volume-{id}"));
                std::fs::File::create(&file)?.set_len(size << 30)?;
                let device = succeed(Command::new("losetup").args(["--find", "--show"]).arg(file))?;
                json!({ "status": "creating", "size": size, "server": null, "linux_device": device.trim() })
            }
            _ => {
                json!({ "services": body["services"], "targets": [], "private_net": [{ "network": body["network"], "ip": PRIVATE_IP }],
                "load_balancer_type": { "name": body["load_balancer_type"] },
                "public_net": { "enabled": body["public_interface"] != false, "ipv4": { "ip": null }, "ipv6": { "ip": null } } })
            }
        };
        more.as_object().into_iter().flatten().for_each(|(field, value)| new[field] = value.clone());
        new["id"] = id.into();
        self.insert(kind, new.clone());
        self.actions.push((Instant::now(), (kind.to_owned(), id), "create".to_owned(), body.clone()));
        let is_lost = kind == "servers" && std::mem::take(&mut self.loses_an_answer);
        Ok((!is_lost).then(|| {
            (
                201,
                json!({ kind.trim_end_matches('s'): new, "action": { "status": "running", "error": null } }),
            )
        }))
    }

    fn finish(&mut self, key: &(String, u64), action: &str, body: Value) -> Result<()> {
        let resource = self.resources.get_mut(key).context("it is gone")?;
        let netns = format!("--net={}", self.router.0.display());
        let route = |verb: &str| {
            let way = [text(&body["destination"]), "via", text(&body["gateway"])];
            succeed(Command::new("nsenter").args([&netns, "ip", "route", verb]).args(way))
        };
        let is_same = |old: &Value| {
            ["listen_port", "server", "destination"].iter().all(|field| old[field] == body[field])
        };
        match (action, key.0.as_str()) {
            ("create", "servers") => {
                let (process, hardware) = self.booted.get_mut(&key.1).context("it has no hardware")?;
                *process = Some(Running(hardware.shell.arg(text(&body["user_data"])).spawn()?));
                resource["status"] = "running".into();
            }
            ("create", "volumes") => resource["status"] = "available".into(),
            ("create", _) => resource["public_net"]["ipv4"]["ip"] = json!(self.router.1),
            ("delete", _) => {
                ensure!(
                    resource["server"].is_null() && resource["labels"] != json!({}),
                    "it is attached, or another's"
                );
                if let Some((process, mut hardware)) = self.booted.remove(&key.1) {
                    drop(process);
                    succeed(&mut hardware.reset)?;
                }
                release(resource);
                self.resources.remove(key);
                // The provider removes a deleted server from its load balancers.
                for targets in
                    self.resources.values_mut().filter_map(|it| it.get_mut("targets")?.as_array_mut())
                {
                    targets.retain(|target| target["server"]["id"] != key.1);
                }
            }
            ("disable_public_interface" | "enable_public_interface", _) => {
                resource["public_net"]["enabled"] = action.starts_with("enable").into();
            }
            ("attach", _) => {
                ensure!(resource["server"].is_null(), "it is attached");
                resource["server"] = body["server"].clone();
            }
            ("detach", _) => {
                let mut alone = std::fs::File::options();
                alone
                    .read(true)
                    .custom_flags(nix::libc::O_EXCL)
                    .open(text(&resource["linux_device"]))
                    .context("it is mounted")?;
                resource["server"] = Value::Null;
            }
            _ => {
                let (verb, noun) = action.split_once('_').context("no such action")?;
                let all = list(resource, &format!("{noun}s"))?;
                ensure!(
                    verb == "remove" || all.iter().any(is_same) != (verb == "add"),
                    "it is there, or it is not"
                );
                if noun == "route" {
                    route(verb)?;
                }
                all.retain(|old| !is_same(old));
                all.extend(["add", "update"].contains(&verb).then(|| body.clone()));
            }
        }
        Ok(())
    }

    /// Stops everything that the mock has started.
    pub(crate) fn close(&mut self) {
        self.booted.clear();
        self.actions.clear();
        std::mem::take(&mut self.resources).values().for_each(release);
    }
}

fn release(resource: &Value) {
    if let Some(device) = resource["linux_device"].as_str() {
        let _ = Command::new("losetup").args(["-d", device]).status();
    }
}
