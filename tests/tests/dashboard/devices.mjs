// An administrator and a tenant look at devices, in the dashboard and with `orlop why` and `orlop doctor`.
import assert from "node:assert/strict";
import { copyFileSync } from "node:fs";
import { eventually, kubectl, logsIn, look, orlop, rowsOf, scenario, seesRow, visit } from "./browser.mjs";

const [DRIVER, FPGA] = ["gpu.example.com", "example.com/fpga"];
const apply = (...items) => kubectl("apply -f -", JSON.stringify({ apiVersion: "v1", kind: "List", items }));
const dra = (kind, metadata, spec) => ({ apiVersion: "resource.k8s.io/v1", kind, metadata, spec });
const selecting = (test) => ({ selectors: [{ cel: { expression: `device.attributes["${DRIVER}"].${test}` } }] });
const device = (name, model, rest) => ({
  name,
  attributes: { model: { string: model } },
  capacity: { memory: { value: "80Gi" } },
  ...rest,
});
const slice = (name, devices, resourceSliceCount = 1) =>
  dra(
    "ResourceSlice",
    { name },
    { driver: DRIVER, nodeName: name, pool: { name, generation: 1, resourceSliceCount }, devices },
  );
const DEVICES = [
  device("gpu-0", "large"),
  device("gpu-1", "shared", { allowMultipleAllocations: true }),
  device("gpu-2", "hot", { taints: [{ key: "overheated", effect: "NoSchedule" }] }),
  device("gpu-3", "small"),
];

function pod(key, resourceClaims, resources = { claims: [{ name: "gpu" }] }) {
  const [namespace, name] = key.split("/");
  const containers = [{ name: "main", image: "none", resources }];
  return { apiVersion: "v1", kind: "Pod", metadata: { namespace, name }, spec: { containers, resourceClaims } };
}

/** A pod with a claim of the same name. */
function claiming(key, request) {
  const user = pod(key, [{ name: "gpu", resourceClaimName: key.split("/")[1] }]);
  const requests = [{ name: "gpu", exactly: { deviceClassName: "gpu", ...request } }];
  return [dra("ResourceClaim", user.metadata, { devices: { requests } }), user];
}

async function prints(line, pattern) {
  let text;
  await eventually(line, async () => pattern.test((text = await orlop(line)))).catch(() => assert.match(text, pattern));
  return text;
}

/** The doctor's findings about devices and pods, as `CODE SUBJECT`. */
async function findings() {
  const { findings } = JSON.parse(await orlop("doctor --json").catch(({ stdout }) => stdout));
  return findings.map(({ code, subject }) => `${code} ${subject}`).filter((it) => /^(device|pod)/.test(it));
}

async function prepare() {
  await eventually("the built-in plugins", () => kubectl("get plugin node-lifecycle --ignore-not-found"));
  // The nodes have no agent, so their pods need no driver.
  await kubectl('patch plugin node-lifecycle --type=merge -p {"spec":{"enabled":false}}');
  const node = (name, healthy) => {
    const [capacity, allocatable] = ["4", healthy].map((count) => ({
      cpu: "8",
      memory: "8Gi",
      pods: "110",
      [FPGA]: count,
    }));
    const status = { capacity, allocatable, conditions: [{ type: "Ready", status: "True" }] };
    return { apiVersion: "v1", kind: "Node", metadata: { name }, status };
  };
  await apply(
    ...["team", "rivals"].map((name) => ({ apiVersion: "v1", kind: "Namespace", metadata: { name } })),
    node("host-1", "4"),
    node("host-2", "1"),
    dra("DeviceClass", { name: "gpu" }, {}),
    slice("host-1", DEVICES),
    slice("host-2", [device("gpu-9", "small")], 2),
  );
  await kubectl('patch node host-1 host-2 --type=merge -p {"spec":{"taints":null}}');
  for (const name of ["team", "rivals"])
    await eventually(name, () => kubectl(`get sa default -n ${name} --ignore-not-found`));
  const share = (memory) => ({ ...selecting('model == "shared"'), capacity: { requests: { memory } } });
  await apply(
    ...claiming("rivals/secret-whole", selecting('model == "large"')),
    ...claiming("rivals/secret-share", share("30Gi")),
    pod("rivals/secret-fpga", [], { limits: { [FPGA]: "3" } }),
    ...claiming("team/notebook", share("20Gi")),
  );
  await kubectl("wait pods -A --all --for=condition=PodScheduled --timeout=60s");
  await apply(
    ...claiming("team/train", selecting('model == "large"')),
    ...claiming("team/typo", { deviceClassName: "gpus" }),
    ...claiming("team/picky", selecting("cores > 1")),
    pod("team/early", [{ name: "gpu", resourceClaimTemplateName: "absent" }]),
    pod("team/tpu", [], { limits: { "example.com/tpu": "1" } }),
  );
}

async function administrator() {
  const why = await prints("why train -n team", /the closest is host-1 \(request gpu: matching devices are in use\)/);
  assert.match(why, /gpu-0 +Allocated +rivals\/secret-whole[^]*memory 50Gi of 80Gi[^]*taint overheated[^]*gpu-3 +Free/);
  assert.doesNotMatch(why, /will not help/);
  await prints("why secret-fpga -n rivals", /fpga +host-1 +4 of 4 +1 +rivals\/secret-fpga \(3\)/);
  assert.deepEqual(await findings(), [
    `device-pool-unusable device pool ${DRIVER}/host-2`,
    "device-unhealthy node host-2",
    "device-claim-missing pod team/early",
    "device-class-missing pod team/typo",
    "device-driver-missing pod team/tpu",
    "device-selector-failing pod team/picky",
    "devices-in-use pod team/train",
  ]);

  const page = await visit(await orlop("dashboard --no-browser"), { viewport: { width: 1360, height: 1300 } });
  await page.follows("Devices");
  await seesRow(page, "DRA devices", {
    State: "Shared",
    Capacity: "memory 50Gi / 80Gi",
    "Held by": /secret-share \(memory 30Gi/,
  });
  await seesRow(page, "Extended resources", { Node: "host-1", Free: "1", "Held by": "rivals/secret-fpga (3)" });
  await look(page, "devices");
  await page.getByLabel("Filter devices").fill("tainted");
  await page.getByLabel("Filter devices").press("Enter");
  await eventually("one device", async () => (await rowsOf(page, "DRA devices")).length === 1);
  await page.follows("team/train");
  await page.sees("The pod cannot get its devices");
  await seesRow(page, "DRA devices", { Device: /^gpu-0/, State: "Allocated" });
  await look(page, "devices-why");
  await page.goes("#/core/nodes/-/host-2/devices");
  await page.sees(/^1 unavailable$/);
}

async function tenant() {
  await kubectl("create rolebinding ann -n team --clusterrole=edit --serviceaccount=team:default");
  const token = await kubectl("create token default -n team");
  copyFileSync(process.env.KUBECONFIG, "ann.kubeconfig");
  await kubectl(`--kubeconfig ann.kubeconfig config set-credentials ann --token=${token}`);
  await kubectl("--kubeconfig ann.kubeconfig config set-context --current --user=ann --namespace=team");
  const why = (line, pattern) => prints(`why ${line} --kubeconfig ann.kubeconfig`, pattern);
  const data = (namespace) =>
    kubectl(`--kubeconfig ann.kubeconfig get --raw /dashboard/api/devices?namespace=${namespace}`);
  const everything = async () =>
    (await Promise.all([why("train -o json", /./), why("notebook -o json", /./), data("team"), data("rivals")])).join();

  await why("train", /cannot get its devices: request gpu: matching devices are in use/);
  await why("typo", /cannot get its devices: request gpu: device class gpus does not exist/);
  await why("picky", /Fix or simplify the CEL selector/);
  await why("early", /the ResourceClaimTemplate absent does not exist/);
  await why("notebook", /gpu-1 +Shared +team\/notebook \(memory 20Gi\) +-/);
  assert.doesNotMatch(await everything(), /rivals|secret|Free|50Gi|gpu-2|host-2/);

  await kubectl("create clusterrole devices --verb=list --resource=resourceslices,deviceclasses,nodes");
  await kubectl("create clusterrolebinding devices --clusterrole=devices --serviceaccount=team:default");
  await why("train", /matching devices are in use[^]*gpu-0 +Unknown[^]*gpu-3 +Unknown/);
  assert.doesNotMatch(await everything(), /rivals|secret|Free|50Gi|"free": ?\d/);

  const page = await logsIn(token, "#/devices");
  await page.setViewportSize({ width: 390, height: 844 });
  await page.sees("You may not list all ResourceClaims");
  await page.getByLabel("Namespace").fill("team");
  await page.getByLabel("Namespace").press("Enter");
  await seesRow(page, "DRA devices", { Capacity: "memory 80Gi", "Held by": "team/notebook (memory 20Gi)" });
  await look(page, "devices-phone");
}

await scenario(async () => {
  await prepare();
  await administrator();
  await tenant();
  await apply(slice("host-1", DEVICES.slice(1)));
  await prints("why secret-whole -n rivals", /gpu-0 is no longer published[^]*gpu-0 +Missing/);
  await kubectl("delete resourceslice host-1");
  assert((await findings()).includes(`device-driver-down device pool ${DRIVER}/host-1`));
});
