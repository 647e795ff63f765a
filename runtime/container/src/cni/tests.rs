//! The protocol, with plugins that are shell scripts. The tests of the binary use Debian's plugins.

use super::*;
use serde_json::json;
use std::os::unix::fs::PermissionsExt;

/// Logs each call, and fails while a file `NAME.COMMAND` exists.
const PLUGIN: &str = r#"#!/bin/sh
echo "{\"call\": \"${0##*/} $CNI_COMMAND $CNI_CONTAINERID\", \"input\": $(cat)}" >> "$CNI_PATH/calls"
[ ! -e "$0.$CNI_COMMAND" ] || { echo '{"code": 11, "msg": "not now"}'; exit 1; }
echo '{"interfaces": [{"name": "br"}, {"name": "eth0"}], "ips": [{"address": "10.0.0.1/24", "interface": 0},
  {"address": "fd00::2/64", "interface": 1}, {"address": "10.0.0.2/24", "interface": 1}]}'
"#;

struct Node(tempfile::TempDir);

impl Node {
    fn new() -> Self {
        let node = Self(tempfile::tempdir().unwrap());
        for name in ["first", "second"] {
            node.write(name, PLUGIN);
            fs::set_permissions(node.path(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
        node
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: impl ToString) {
        fs::write(self.path(name), text.to_string()).unwrap();
    }

    fn configure(&self) {
        let second = json!({"type": "second", "capabilities": {"portMappings": true, "bandwidth": true}});
        self.write(
            "10.conflist",
            json!({"name": "n", "cniVersion": "1.0.0", "plugins": [{"type": "first"}, second]}),
        );
    }

    fn open(&self) -> CniNetwork {
        let directory = self.0.path().to_owned();
        let config = CniConfig {
            bin_dirs: vec![directory.clone()],
            conf_dir: directory,
            state_dir: self.path("state"),
        };
        CniNetwork::open(config).unwrap()
    }

    /// Returns the calls since the previous check, and their inputs.
    fn calls(&self) -> (Vec<String>, Vec<Value>) {
        let text = fs::read_to_string(self.path("calls")).unwrap_or_default();
        self.write("calls", "");
        let calls = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        calls.map(|call| (call["call"].as_str().unwrap().to_owned(), call["input"].clone())).unzip()
    }
}

fn pod(sandbox: &str) -> PodKey {
    PodKey { namespace: "ns".into(), name: "p".into(), uid: "u".into(), sandbox_id: sandbox.into() }
}

#[tokio::test]
async fn a_chain_is_undone_with_its_own_configuration_after_a_crash() {
    let node = Node::new();
    let network = node.open();
    assert!(network.ready().await.unwrap_err().message.contains("no network configuration"));
    node.write("20.conf", json!({"name": "other", "type": "missing"}));
    assert!(network.ready().await.unwrap_err().message.contains("\"missing\" is not in"));
    node.configure();
    network.ready().await.unwrap();
    let config = PodSandboxConfig {
        port_mappings: vec![PortMapping { host_port: 8080, container_port: 80, ..PortMapping::default() }],
        annotations: [("kubernetes.io/egress-bandwidth".to_owned(), "1M".to_owned())].into(),
        ..PodSandboxConfig::default()
    };
    let addresses = network.attach_sandbox(&pod("a"), node.0.path(), &config).await.unwrap();
    assert_eq!(json!(addresses), json!(["10.0.0.2", "fd00::2"]));
    let (calls, inputs) = node.calls();
    assert_eq!(calls, ["first ADD a", "second ADD a"]);
    assert_eq!(inputs[0], json!({"name": "n", "cniVersion": "1.0.0", "type": "first"}));
    assert_eq!(inputs[1]["runtimeConfig"]["portMappings"][0]["hostPort"], 8080);
    assert_eq!(inputs[1]["runtimeConfig"]["bandwidth"]["egressRate"], 1_000_000);
    assert!(inputs[1]["prevResult"].is_object());

    fs::remove_file(node.path("10.conflist")).unwrap();
    node.open().detach(&pod("a"), node.0.path()).await.unwrap();
    node.open().detach(&pod("a"), node.0.path()).await.unwrap();
    let (calls, undone) = node.calls();
    assert_eq!(calls, ["second DEL a", "first DEL a"]);
    assert_eq!(undone[0], inputs[1]);
}

#[tokio::test]
async fn a_failed_attempt_is_released_before_the_next_one() {
    let (node, gone) = (Node::new(), Path::new("/nonexistent"));
    node.configure();
    node.write("second.ADD", "");
    node.write("second.DEL", "");
    let network = node.open();
    let error = network.attach(&pod("a"), gone, &[]).await.unwrap_err();
    assert_eq!(error.message, "CNI plugin \"second\" failed (ADD): not now");
    network.attach(&pod("b"), gone, &[]).await.unwrap_err();
    assert_eq!(node.calls().0, ["first ADD a", "second ADD a", "second DEL a", "first DEL a"]);
    // The administrator corrects the configuration.
    node.write("10.conflist", json!({"name": "n", "cniVersion": "1.0.0", "plugins": [{"type": "first"}]}));
    network.attach(&pod("c"), gone, &[]).await.unwrap();
    assert_eq!(node.calls().0[2..], ["first DEL a", "first ADD c"]);
    node.open().cleanup_all().await.unwrap();
    assert_eq!(fs::read_dir(node.path("state")).unwrap().count(), 0);
}

#[test]
fn format_1_is_read() {
    let node = Node::new();
    fs::create_dir(node.path("state")).unwrap();
    let record = r#"{"version":1,"pod":{"namespace":"n","name":"p","uid":"u","sandbox_id":"a"},"netns":"/run/n",
        "network":{"name":"n","cniVersion":"1.0.0","plugins":[{"type":"t"}]},"bin_dirs":[],"capabilities":{},"result":null}"#;
    node.write("state/a.json", record);
    assert!(node.open().attachments.lock().contains_key("a"));
}
