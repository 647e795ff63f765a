//! A bare-metal host that is powered on and off through a mock Redfish BMC.

use crate::cloud::https::{self, Answer, Request};
use crate::cloud::{becomes, hurry_autoscaler, kubectl, none_left, revisions, says};
use anyhow::Result;
use base64::Engine as _;
use orlop_tests::{Machines, Running, binary};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::process::Command;
use std::sync::Arc;

const SYSTEM: &str = "/redfish/v1/Systems/437XR1138R2";
const RESET: &str = "/redfish/v1/Systems/437XR1138R2/Actions/ComputerSystem.Reset";

/// The BMC. A change of the power state completes after one poll.
struct Controller {
    power: &'static str,
    boot: Command,
    agent: Option<Running>,
    resets: Vec<Value>,
}

fn error(status: u16, message: &str) -> Answer {
    let more = json!([{ "MessageId": "Base.1.8.GeneralError", "Message": message }]);
    Some((
        status,
        json!({ "error": { "code": "Base.1.8.GeneralError", "message": "See ExtendedInfo.", "@Message.ExtendedInfo": more } }),
    ))
}

impl Controller {
    fn handle(&mut self, request: &Request) -> Answer {
        let expected = base64::engine::general_purpose::STANDARD.encode("operator:open-sesame");
        if request.header("authorization") != format!("Basic {expected}") {
            // Some servers echo the credentials in errors.
            return error(401, &format!("{} is not valid", request.header("authorization")));
        }
        match (request.method.as_str(), request.path.as_str()) {
            ("GET", SYSTEM) => {
                let reset = json!({ "target": RESET, "ResetType@Redfish.AllowableValues": ["On", "ForceOff", "GracefulShutdown"] });
                let system = json!({ "@odata.id": SYSTEM, "PowerState": self.power, "Actions": { "#ComputerSystem.Reset": reset } });
                (self.power, self.agent) = match self.power {
                    "PoweringOn" => ("On", self.boot.spawn().ok().map(Running)),
                    "PoweringOff" => ("Off", None),
                    power => (power, self.agent.take()),
                };
                Some((200, system))
            }
            ("POST", RESET) => {
                self.resets.push(request.body["ResetType"].clone());
                self.power = match (request.body["ResetType"].as_str(), self.power) {
                    (Some("On"), "Off") => "PoweringOn",
                    (Some("GracefulShutdown"), "On") => "PoweringOff",
                    _ => return error(409, "not in this state"),
                };
                Some((204, Value::Null))
            }
            _ => error(404, "there is no such resource"),
        }
    }
}

const WORK: &str = "
apiVersion: orlop.dev/v1
kind: NodeGroup
metadata: {name: rack}
spec: {maxSize: 2, allocatable: {cpu: 2, memory: 4Gi}, scaleDownUnneededSeconds: 1, template: {cloud: redfish}}
---
apiVersion: v1
kind: Pod
metadata: {name: work}
spec:
  terminationGracePeriodSeconds: 1
  nodeSelector: {orlop.dev/node-group: rack}
  containers: [{name: c, image: busybox, imagePullPolicy: Never, command: [sleep, '1000']}]
";

/// Stops the agent before the hosts are removed.
struct Rack(Arc<Mutex<Controller>>);

impl Drop for Rack {
    fn drop(&mut self) {
        self.0.lock().agent = None;
    }
}

#[test]
fn a_bare_metal_host_is_powered_on_while_it_is_needed() -> Result<()> {
    let mut machines = Machines::start(1, 1)?;
    machines.power_off(1)?;
    machines.import(1)?;
    kubectl(&machines, "delete node worker-1")?;
    let mut boot = machines.lan().command(1, binary()?);
    boot.args([
        "agent",
        "--runtime=runc",
        orlop_tests::ANY_DISK,
        "--node-name=worker-1",
        "--node-ip",
        &machines.address(1).to_string(),
    ]);
    boot.arg("--data-dir").arg(machines.data(1));
    boot.stderr(std::fs::File::options().append(true).open(machines.data(1).with_file_name("log"))?);
    let rack = Rack(Arc::new(Mutex::new(Controller { power: "Off", boot, agent: None, resets: Vec::new() })));
    let served = rack.0.clone();
    let server =
        https::serve(&machines, 1, "as-it-left-the-factory", move |request| served.lock().handle(request))?;

    let secret = |password: &str| {
        let keys = json!({ "username": "operator", "password": password, "hosts": server.host, "plugins": "redfish" });
        let meta = json!({ "namespace": "kube-system", "name": "rack" });
        machines.apply(
            0,
            &json!({ "apiVersion": "v1", "kind": "Secret", "metadata": meta, "stringData": keys })
                .to_string(),
        )
    };
    secret("mistaken")?;
    let url = format!("https://{}", server.host);
    let endpoint = json!({ "url": format!("{url}/redfish/v1"), "secretName": "rack", "fingerprint": server.fingerprint });
    let plugin = json!({ "apiVersion": "orlop.dev/v1", "kind": "Plugin", "metadata": { "name": "redfish" }, "spec": {
        "source": { "builtin": "cloud-redfish" }, "endpoints": [endpoint],
        "config": { "machines": { "worker-1": format!("{url}{SYSTEM}") } } } });
    machines.apply(0, &plugin.to_string())?;
    says(&machines, "describe plugin redfish", "worker-1: status 401: Basic [redacted]")?;
    secret("open-sesame")?;

    machines.apply(0, WORK)?;
    hurry_autoscaler(&machines)?;
    becomes(&machines, "pod/work", "{.spec.nodeName} {.status.phase}", "worker-1 Running")?;
    becomes(&machines, "node/worker-1", "{.spec.providerID}", "redfish://worker-1")?;
    machines.apply(
        0,
        "---\n{apiVersion: orlop.dev/v1, kind: Instance, metadata: {name: more}, spec: {cloud: redfish}}",
    )?;
    says(&machines, "get instance more", "no machine is available")?;
    kubectl(&machines, "delete instance/more pod/work --timeout=60s")?;
    none_left(&machines, "instances")?;
    none_left(&machines, "nodes -l orlop.dev/cloud")?;
    let resets = rack.0.lock().resets.clone();
    let power = rack.0.lock().power;
    assert_eq!((power, resets), ("Off", vec![json!("On"), json!("GracefulShutdown")]));

    revisions::of(&machines, &url)
}
