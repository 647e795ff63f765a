// An administrator's day.
import assert from "node:assert/strict";
import { dashboard, eventually, kubectl, look, newTab, orlop, scenario, visit } from "./browser.mjs";

const WEB = `apiVersion: apps/v1
kind: Deployment
metadata: { name: web }
spec:
  replicas: 2
  selector: { matchLabels: { app: web } }
  template:
    metadata: { labels: { app: web } }
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: web
          image: busybox
          command: [sh, -c, 'while echo "<b>hello</b> from $HOSTNAME"; do sleep 1; done']
          resources: { requests: { cpu: 10m } }
`;
const field = (object, path) => kubectl(`get ${object} -o jsonpath={${path}}`);
const pod = (name) => kubectl(`run ${name} --image=busybox --image-pull-policy=Never -- sleep 999`);

/** A suggestion that is being looked up again takes no click. */
const takes = (page, name) =>
  eventually(`${name} to be written`, async () => {
    await page.getByRole("option", { name }).click();
    return (await page.role("textbox", "YAML").innerText()).includes(name);
  });

async function creates(page) {
  await page.keyboard.type("gc");
  const editor = page.role("textbox", "YAML");
  await editor.fill(WEB.replace("replicas: 2", "replicas: two\n  replica: 2"));
  await page.sees("Line 5: integer expected, not string");
  await page.sees("Line 6: unknown field “replica”");
  await page.presses("Review changes");
  await page.getByRole("alert").waitFor();

  await editor.fill(`${WEB}          `);
  await page.keyboard.type("imageP");
  await page.getByRole("option", { name: "imagePullPolicy" }).waitFor();
  await look(page, "editor");
  await takes(page, "imagePullPolicy");
  await page.keyboard.type("Never");
  await page.keyboard.press("Control+Enter");
  await page.sees(/\+ +imagePullPolicy: Never/);
  assert.equal(await kubectl("get deployments -o name"), "", "nothing is written before it is reviewed");
  await page.presses("Apply");
  await page.sees("2 of 2 ready");
  await eventually("two pods to run", async () => (await page.role("cell", "Running").count()) === 2);
  await look(page, "deployment");
}

async function operates(page) {
  const names = (await field("pods", ".items[*].metadata.name")).split(" ");
  await page.follows("Logs");
  for (const name of names) await page.sees(`${name} <b>hello</b> from ${name}`);
  await page.presses("Scale");
  await page.getByLabel("Replicas").fill("3");
  await page.keyboard.press("Enter");
  const speakers = async () => new Set((await page.getByRole("log").innerText()).match(/from \S+/g)).size;
  await eventually("the new pod to join the log", async () => (await speakers()) === 3);
  await look(page, "logs");

  await page.keyboard.press("Control+k");
  await page.keyboard.type(`pod ${names[0]}`);
  await page.getByRole("option", { name: names[0] }).waitFor();
  await look(page, "search");
  await page.keyboard.press("Enter");
  await page.sees("Forward a port");
  await look(page, "pod");
  await page.follows("Terminal");
  await page.presses("Connect");
  await page.sees("Connected.");
  await page.keyboard.type("echo $((6 * 7)) on $HOSTNAME\n");
  await page.sees(`42 on ${names[0]}`);
  await look(page, "terminal");
  await page.keyboard.type("exit\n");
  await page.sees("The command exited.");

  await page.goes("#/apps/deployments/default/web/yaml");
  await page.role("textbox", "YAML").focus();
  await page.keyboard.press("Control+End");
  await page.keyboard.insertText("  minReadySeconds: 1\n");
  await kubectl("scale deployment web --replicas=1");
  await page.presses("Review changes");
  await page.sees(/\+ +minReadySeconds: 1/);
  await look(page, "diff");
  await page.presses("Apply");
  await page.sees("Applied: Deployment web.");
  assert.equal(
    await field("deployment web", ".spec['minReadySeconds','replicas']"),
    "1 1",
    "what another changed stays",
  );

  const restarted = () => field("deployment web", ".spec.template.metadata.annotations");
  await page.presses("Restart");
  await page.presses("Restart");
  await page.sees("web restarts.");
  assert.match(await restarted(), /restartedAt/);
  await page.follows("History");
  await page.presses("Roll back");
  await page.sees(/- +kubectl.kubernetes.io\/restartedAt/);
  await page.presses("Roll back");
  await page.sees("web is rolling back to revision 1.");
  assert.equal(await restarted(), "");
}

async function defines(page) {
  const spec = { type: "object", properties: { rig: { type: "string", enum: ["sloop", "ketch"] } } };
  const version = {
    name: "v1",
    served: true,
    storage: true,
    schema: { openAPIV3Schema: { type: "object", properties: { spec } } },
  };
  const type = {
    group: "example.com",
    scope: "Namespaced",
    names: { kind: "Boat", plural: "boats" },
    versions: [version],
  };
  await page.goes("#/create");
  const editor = page.role("textbox", "YAML");
  await editor.fill(`apiVersion: v1\nkind: Namespace\nmetadata: { name: port }\n---
apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\nmetadata: { name: boats.example.com }\nspec: ${JSON.stringify(type)}`);
  await page.presses("Review changes");
  await page.presses("Apply");
  await page.role("rowheader", "Established").waitFor();
  await page.goes("#/create");
  await editor.fill("apiVersion: example.com/v1\nkind: Boat\nmetadata: { name: b, namespace: port }\nspec:\n  rig: k");
  await page.sees("Line 5: one of sloop, ketch expected");
  await page.keyboard.press("Control+Space");
  await takes(page, "ketch");
  await page.presses("Review changes");
  await page.presses("Apply");
  await page.presses("Delete");
  assert.equal(await field("boat b -n port", ".spec.rig"), "ketch");
  await page.presses("Delete");
  await page.sees("No Boats here.");
}

/** The candidate revision rejects every node, and the active one passes every node. */
async function simulates(page) {
  await eventually("the first history", () => kubectl("get schedulinghistories -o name"));
  await page.follows("Simulate");
  assert.equal(await page.getByLabel("Change").inputValue(), "2");
  const neverStarted = () =>
    page
      .getByRole("row", { name: /^never started/ })
      .getByRole("cell")
      .allInnerTexts();
  const run = async (variant) => {
    await page.presses("Simulate");
    await page.role("columnheader", variant).or(page.getByRole("alert")).waitFor();
    assert.deepEqual(await page.getByRole("alert").allInnerTexts(), []);
  };
  await run("revision 2");
  const [baseline, candidate] = (await neverStarted()).map(Number);
  assert(candidate > baseline, `${candidate} pods never started, and ${baseline} in the baseline`);
  await page.sees("The rows that differ are highlighted.");
  await look(page, "simulate");
  await page.getByLabel("Change").selectOption("Disable the plugin");
  await run("without");
  assert.equal(new Set(await neverStarted()).size, 1);
  assert.equal(await field("plugin guard", ".status.activeRevision"), "1", "a simulation changes nothing");
}

async function promotes(page) {
  for (const line of ["apply passes.wasm", "enable guard", "apply --shadow rejects.wasm"])
    await orlop(`plugin ${line}`);
  await page.goes("#/orlop.dev/plugins");
  await page.role("cell", "Shadow").waitFor();
  await look(page, "plugins");
  await page.follows("guard");
  await page.follows("Replay");
  await page.presses("Record");
  await page.sees("recorded");
  let made = 0;
  const differs = async () => (
    await pod(`tried-${made++}`),
    (await field("plugin guard", ".status.shadow.differences")) > 0
  );
  await eventually(
    "the shadow to differ",
    async () => (await differs()) && /^[1-9]/.test(await page.getByText("recorded").innerText()),
  );
  await page.presses("Stop");
  await page.getByLabel("Revision").selectOption("guard-1");
  await page.presses("Replay");
  await page.sees("guard-1 responds identically");
  await page.getByLabel("Revision").selectOption("guard-2");
  await page.presses("Replay");
  await page.sees("guard-2 responds differently");
  await look(page, "replay");
  await simulates(page);
  await kubectl("delete pods -l run --grace-period=0 --force");

  await page.follows("Summary");
  await page.role("group", "Differences").waitFor();
  await look(page, "plugin");
  const rollout = { paused: false, shadow: null, canary: { percent: 25, minimumSeconds: 3600 } };
  await kubectl(`patch plugin guard --type=merge -p ${JSON.stringify({ spec: { rollout, shadowDigest: null } })}`);
  await page.sees("Canary: revision 2");
  await page.sees("25 %");
  await page.presses("Promote");
  await eventually("revision 2 to decide", async () => (await field("plugin guard", ".status.activeRevision")) === "2");
}

async function asksWhy(page) {
  const room = { cpu: "4", memory: "8Gi", pods: "9" };
  const node = {
    apiVersion: "v1",
    kind: "Node",
    metadata: { name: "far" },
    spec: { unschedulable: true },
    status: { allocatable: room },
  };
  await kubectl("create -f -", JSON.stringify(node));
  await pod("late");
  await page.goes("#/");
  await page.role("link", "default/late").waitFor();
  await look(page, "overview-trouble");
  await page.follows("default/late");
  await page.sees("No feasible node");
  const then = page.role("group", "Recorded results");
  await then.getByRole("columnheader", { name: /Guard.*rejects 2 of 2/ }).waitFor();
  await page.role("group", "Current results").getByText("were unschedulable").waitFor();
  await look(page, "why-nowhere");

  // A page that is open while the pod is bound keeps what the user has entered.
  const open = await newTab(page.context(), `${dashboard}#/core/pods/default/late/why`);
  await open.getByLabel("Filter nodes by name").fill("node");
  await page.goes("#/orlop.dev/plugins/-/guard");
  await page.presses("Roll back to 1");
  await open.role("link", "Why this node?").waitFor();
  await open.sees("Placed on node-1");
  assert.equal(await open.getByLabel("Filter nodes by name").inputValue(), "node");
  await open.close();

  await page.goes("#/core/pods/default/late/why");
  await page.sees("Placed on node-1");
  await then
    .first()
    .getByRole("row", { name: /node-1 chosen/ })
    .waitFor();
  await page.presses("Replay now");
  await page.sees("1 of 2 nodes fits now.");
  await page.presses("Toggle dark mode");
  await look(page, "why-dark");
}

async function pagesOnAPhone(page) {
  const map = (i) => ({
    apiVersion: "v1",
    kind: "ConfigMap",
    metadata: { name: `m${100 + i}`, labels: { many: "yes" } },
  });
  await kubectl(
    "create -f -",
    JSON.stringify({ apiVersion: "v1", kind: "List", items: [...Array(60).keys()].map(map) }),
  );
  await page.setViewportSize({ width: 360, height: 740 });
  await look(page, "phone-why");
  await page.presses("Menu");
  await page.follows("ConfigMaps");
  await page.getByLabel("Filter by name, labels and fields").fill("many=yes");
  await page.keyboard.press("Enter");
  await page.role("link", "m149").waitFor();
  assert.equal(await page.role("link", "m150").count(), 0);
  await page.presses("Next");
  await page.role("link", "m159").waitFor();
  await kubectl("delete configmap m159");
  await page.role("link", "m159").waitFor({ state: "detached" });
  await page.getByRole("heading").focus();
  await page.keyboard.type("jj\n");
  await page.role("heading", "m151").waitFor();
  await page.goes("#/kinds");
  await page.follows("Lease");
  await page.role("link", "kube-scheduler").waitFor();
  await look(page, "phone-list");
  await page.goes("#/");
  await page.sees("Warnings");
  await look(page, "phone-overview");
}

await scenario(async () => {
  const page = await visit(await orlop("dashboard --no-browser"));
  await page.sees("Healthy");
  assert(!page.url().includes("login"));
  await page.sees("History");
  await look(page, "overview");
  for (const step of [creates, operates, defines, promotes, asksWhy, pagesOnAPhone]) await step(page);
});
