// An operator looks at resources, quotas, Jobs and long lists, and drains a node.
import assert from "node:assert/strict";
import { create, eventually, kubectl, logsIn, look, orlop, rowsOf, scenario, seesRow, visit } from "./browser.mjs";

const GPU = "nvidia.com/gpu";
const NODE = await kubectl("get nodes -o jsonpath={.items[0].metadata.name}");
const apply = (...items) => kubectl("apply -f -", JSON.stringify({ apiVersion: "v1", kind: "List", items }));
const object = (apiVersion, kind, name, rest) => ({ apiVersion, kind, metadata: { name, namespace: "lab" }, ...rest });
const podSpec = (script, container, more) => ({
  terminationGracePeriodSeconds: 0,
  containers: [
    { name: "main", image: "busybox", imagePullPolicy: "Never", command: ["sh", "-c", script], ...container },
  ],
  ...more,
});
const pod = (name, spec) => object("v1", "Pod", name, { spec });
const workload = (kind, app, more) =>
  object("apps/v1", kind, app, {
    spec: {
      selector: { matchLabels: { app } },
      template: {
        metadata: { labels: { app } },
        spec: podSpec("sleep 9999", {}, { nodeSelector: { "kubernetes.io/hostname": NODE } }),
      },
      ...more,
    },
  });

const startsWith = (page, label, ...names) =>
  eventually(
    `${label} to start with ${names}`,
    async () =>
      (await rowsOf(page, label))
        .slice(0, names.length)
        .map(({ Name }) => Name)
        .join() === names.join(),
  );

async function tokenOf(name, ...grants) {
  await kubectl(`create serviceaccount ${name} -n lab`);
  for (const [at, grant] of grants.entries()) {
    await kubectl(`create clusterrole ${name}-${at} ${grant}`);
    await kubectl(`create clusterrolebinding ${name}-${at} --clusterrole=${name}-${at} --serviceaccount=lab:${name}`);
  }
  return kubectl(`create token ${name} -n lab`);
}

async function prepare() {
  await eventually("the built-in plugins", () => kubectl("get plugin node-lifecycle --ignore-not-found"));
  await kubectl('patch plugin node-lifecycle --type=merge -p {"spec":{"enabled":false}}');
  await kubectl("create namespace lab");
  await eventually("a service account", () => kubectl("get serviceaccount default -n lab --ignore-not-found"));
  const allocatable = { cpu: "64", memory: "512Gi", pods: "110", [GPU]: "8" };
  const status = { allocatable, capacity: allocatable, conditions: [{ type: "Ready", status: "True" }] };
  // These nodes have no agent, so a taint keeps away the pods that have to run.
  const spec = { taints: [{ key: GPU, effect: "NoSchedule" }] };
  const node = (name) => ({ apiVersion: "v1", kind: "Node", metadata: { name }, spec, status });
  const asks = (requests, limits) => ({ resources: { requests, limits } });
  const init = (name, cpu, restartPolicy) => ({ name, image: "busybox", restartPolicy, ...asks({ cpu }) });
  const job = (name, script, more) =>
    object("batch/v1", "Job", name, {
      spec: { backoffLimit: 0, template: { spec: podSpec(script, {}, { restartPolicy: "Never" }) }, ...more },
    });
  const colours = String.raw`printf '\033[1;31mERROR\033[0m plain \033[38;2;0;200;255mtrue\033[38;5;208m orange\nstill orange\033[m\n\033[30;8mblack\033[0m \033[7minverse\033[27m \033[37;47mpale\033[0m\033[2K \033]8;;https://example.com\033\\<b>link</b>\033]8;;\033\\\n'; sleep 9999`;
  await apply(
    node("gpu-1"),
    node("gpu-2"),
    object("v1", "ResourceQuota", "team", {
      spec: { hard: { [`requests.${GPU}`]: "7", pods: "20", "requests.storage": "1Ti" } },
    }),
    object("v1", "LimitRange", "disks", {
      spec: { limits: [{ type: "PersistentVolumeClaim", max: { storage: "50Gi" } }] },
    }),
  );
  await eventually("the quota's status", () => kubectl("get quota team -n lab -o jsonpath={.status.used.pods}"));
  await apply(
    // The sidecar runs together with the init container after it: 2 + 10 cores.
    pod(
      "train",
      podSpec("", asks({ cpu: "4", memory: "96Gi" }, { [GPU]: 6 }), {
        nodeName: "gpu-2",
        initContainers: [init("proxy", "2", "Always"), init("fetch", "10")],
      }),
    ),
    pod("infer", podSpec("", asks({ cpu: "500m", memory: "900Mi" }, { [GPU]: 1 }), { nodeName: "gpu-1" })),
    pod("busy", podSpec("while :; do :; done", asks({ cpu: "20m", memory: "16Mi" }, { cpu: "50m", memory: "64Mi" }))),
    pod("colours", podSpec(colours, {}, { volumes: [{ name: "scratch", emptyDir: {} }] })),
    pod(
      "a-pod-with-a-rather-long-name-7d9f8b6c5d-x2x4z",
      podSpec(
        "",
        {},
        {
          initContainers: [
            { name: "setup", image: "busybox", imagePullPolicy: "Never", envFrom: [{ secretRef: { name: "absent" } }] },
          ],
        },
      ),
    ),
    job("passes", "true"),
    job("fails", "false"),
    job("held", "true", { suspend: true }),
    workload("Deployment", "web", { replicas: 2 }),
    workload("DaemonSet", "agent"),
    object("policy/v1", "PodDisruptionBudget", "web", {
      spec: { minAvailable: 2, selector: { matchLabels: { app: "web" } } },
    }),
  );
}

async function seesJobsAndQuotas(page) {
  await page.getByRole("link", { name: /^Jobs 3 .*1 suspended.*1 complete.*1 failed/ }).waitFor();
  await page
    .getByRole("listitem")
    .filter({ hasText: /Job.*lab\/fails.*backoff limit/ })
    .waitFor();
  await page.getByRole("link", { name: /^Quotas 1 1 full/ }).waitFor();
  await look(page, "overview-jobs");
  await page.follows("Quotas");
  await seesRow(page, "Quotas", { Name: "team", Used: /requests.nvidia.com\/gpu7 \/ 7.*requests.storage0 \/ 1Ti/ });
  await look(page, "quotas");
  await page.follows("team");
  await page.role("heading", "Used").waitFor();
  await page.sees("7 / 7");
  await page.goes("#/core/namespaces/-/lab");
  await page.sees("7 / 7");
  await seesRow(page, "Limit ranges", { Resource: "storage", Maximum: "50Gi" });
  await look(page, "namespace");
}

async function seesResources(page) {
  await page.follows("Nodes");
  const requested = { "CPU requested": "12 / 64", "Memory requested": "96Gi / 512Gi", [GPU]: "6 / 8", Pods: "1 / 110" };
  await seesRow(page, "Nodes", { Name: "gpu-2", "CPU used": "–", ...requested });
  await seesRow(page, "Nodes", { Name: NODE, "CPU used": /^\d/, "Memory used": /^\d.*i$/, [GPU]: "–" });
  await page.role("region", "Requested on all nodes").getByText("7 / 16").waitFor();
  await page.presses(GPU);
  await startsWith(page, "Nodes", "gpu-2", "gpu-1", NODE);
  await look(page, "nodes");
  await page.follows("gpu-2");
  await seesRow(page, "Resources", { Resource: GPU, Requested: "6 / 8", Limits: "6", Allocatable: "8" });
  await seesRow(page, "Pods", { Name: "train", "CPU requested": "12", [GPU]: "6" });
  await look(page, "node");
  await page.follows("train");
  await seesRow(page, "Resources", { Resource: "CPU", Requested: "12", Limit: "–", "Allocatable on the node": "64" });
  await page.goes("#/core/pods/lab/busy");
  await seesRow(page, "Resources", { Resource: "Memory", Requested: "16Mi", Used: /^\d.* \/ 64Mi$/, Limit: "64Mi" });
  await seesRow(page, "Containers", { Name: "main", Used: /cpu=\d+m/ });
  await look(page, "pod-resources");

  await page.follows("Pods");
  await page.presses("Memory requested");
  await startsWith(page, "Pods", "train", "infer", "busy");
  await page.presses("CPU used");
  await startsWith(page, "Pods", "busy");
  await look(page, "pods");
  await page.goes("#/core/nodes");
  await kubectl("delete pod infer -n lab --grace-period=0 --force");
  await seesRow(page, "Nodes", { Name: "gpu-1", [GPU]: "0 / 8" });
  const shared = pod("shared", podSpec("", {}, { nodeName: "gpu-1" }));
  await apply({ ...shared, metadata: { ...shared.metadata, labels: { "orlop.dev/gpu-fraction": "0.125" } } });
  await seesRow(page, "Nodes", { Name: "gpu-1", "GPU fractions": "0.125" });
  await page.follows("gpu-1");
  await seesRow(page, "Pods", { Name: "shared", "GPU fractions": "0.125" });
  await kubectl("delete pod shared -n lab --grace-period=0 --force");

  // The sums of pods are shown only to those who can list the pods.
  const other = await logsIn(await tokenOf("nodes", "--verb=get,list,watch --resource=nodes"), "#/core/nodes");
  await seesRow(other, "Nodes", { Name: "gpu-2", "CPU allocatable": "64", [`${GPU} allocatable`]: "8" });
  await other.sees("you need permission to read metrics.k8s.io");
  const sums = (token) =>
    other.evaluate(
      async (token) => (await fetch("api/overview?nodes=*", { headers: { Authorization: `Bearer ${token}` } })).json(),
      token,
    );
  assert.doesNotMatch(JSON.stringify(await sums(await other.evaluate("sessionStorage.token"))), /requests|limits/);
  assert.deepEqual(await sums(await tokenOf("pods", "--verb=list --resource=pods")), {
    total: {},
    nodes: {},
    seesPods: false,
  });
  await other.context().close();
}

async function asksWhyAsAnEditor(page) {
  await kubectl("create serviceaccount editor -n lab");
  await kubectl("create rolebinding editor -n lab --clusterrole=edit --serviceaccount=lab:editor");
  await kubectl("delete quota team -n lab");
  const tolerations = [{ operator: "Exists" }];
  await apply(pod("large", podSpec("", { resources: { limits: { [GPU]: 9 } } }, { tolerations })));
  const editor = await logsIn(await kubectl("create token editor -n lab"), "#/core/pods/lab/large/why");
  await seesRow(editor, "Reasons", { Reason: /needs 9 GPUs.*8/, Plugin: "NodeResourcesFit" });
  assert.doesNotMatch(await editor.getByRole("main").innerText(), /gpu-[12]/);
  await look(editor, "why-editor");
  await page.goes("#/core/pods/lab/large/why");
  await seesRow(page, "Closest nodes", { "Closest nodes": "gpu-2", Reasons: /needs 9 GPUs.* 2 free/ });
  await look(page, "why-numbers");

  // Pair holds the first of two pods in Permit.
  await orlop("plugin apply pair.wasm");
  await orlop("plugin enable pair --profile pairs");
  const paired = (name) => pod(name, podSpec("sleep 9999", {}, { schedulerName: "pairs" }));
  await apply(paired("first"));
  await editor.goes("#/core/pods/lab/first/why");
  await editor.role("heading", "Waiting for a plugin").waitFor();
  await editor.sees(/Pair .* in Permit/);
  await editor.sees("is reserved; the pod is not placed yet");
  assert.doesNotMatch(await editor.getByRole("main").innerText(), /Placed on/);
  await look(editor, "why-permit");
  await apply(paired("second"));
  await editor.sees(`Placed on ${NODE}`);
  await look(editor, "why-editor-placed");
  await editor.context().close();
  await kubectl("delete pods -n lab large first second");
}

async function readsColours(page) {
  await page.goes("#/core/pods?filter=olour");
  await page.follows("Follow logs");
  const log = page.getByRole("log");
  const style = (text) =>
    log
      .getByText(text, { exact: true })
      .last()
      .evaluate((piece) => {
        const { color, fontWeight } = getComputedStyle(piece);
        return `${color} ${fontWeight}`;
      });
  assert.equal(await style("ERROR"), "rgb(242, 104, 108) 700");
  assert.equal(await style("true"), "rgb(0, 200, 255) 400");
  assert.equal(await style("still orange"), "rgb(255, 135, 0) 400");
  await page.sees("<b>link</b>");
  assert.equal(await log.innerText(), "ERROR plain true orange\nstill orange\nblack inverse pale <b>link</b>");
  // This also checks the contrast of each piece.
  await look(page, "colours");
  await page.getByLabel("Filter lines").fill("error plain");
  await eventually("the filter to ignore colours", async () => (await log.innerText()) === "ERROR plain true orange");
}

async function findsAndSortsCustomResources(page) {
  const column = (name, type, jsonPath, priority) => ({ name, type, jsonPath, priority });
  const version = {
    name: "v1",
    served: true,
    storage: true,
    schema: { openAPIV3Schema: { type: "object", "x-kubernetes-preserve-unknown-fields": true } },
    additionalPrinterColumns: [
      column("Shards", "integer", ".spec.shards"),
      column("Size", "string", ".spec.size"),
      column("Phase", "string", ".status.phase"),
      column("Engine", "string", ".spec.engine", 1),
    ],
  };
  const spec = {
    group: "example.com",
    scope: "Namespaced",
    names: { kind: "Database", plural: "databases" },
    versions: [version],
  };
  await apply({
    apiVersion: "apiextensions.k8s.io/v1",
    kind: "CustomResourceDefinition",
    metadata: { name: "databases.example.com" },
    spec,
  });
  const status = () => kubectl("get crd/databases.example.com --output=jsonpath={.status.conditions}");
  await eventually("the CRD to be established", async () => (await status()).includes("InitialNamesAccepted"));
  const database = (name, spec, labels) => ({
    apiVersion: "example.com/v1",
    kind: "Database",
    metadata: { name, labels },
    spec,
    status: { phase: "Ready", conditions: [{ type: "Synced", status: "True" }] },
  });
  const path = "/apis/example.com/v1/namespaces/lab/databases";
  // More than one request's worth, with the interesting ones last.
  await create(
    path,
    [...Array(1100).keys()].map((i) => database(`db-${i}`, { shards: 9, size: "900Mi" })),
  );
  const backup = {
    schedule: "<i>daily</i>",
    zones: ["a", "b"],
    targets: [{ s3: { bucket: "deep-bucket", policy: "x".repeat(1000) } }],
  };
  await create(path, [
    database("zeta-orders-eu", { shards: 100, size: "2Gi", engine: "postgres", backup }, { tier: "gold" }),
    database("zeta-orders-us", { shards: 10, size: "1Ti" }),
    database("zeta-unset", {}),
  ]);

  await page.goes("#/example.com/databases");
  await page.sees("1,053 more");
  await page.presses("Shards");
  await startsWith(page, "Databases", "db-0");
  await page.keyboard.press("Enter");
  await startsWith(page, "Databases", "zeta-orders-eu", "zeta-orders-us", "db-0");
  await page.presses("Size");
  await page.locator("[aria-sort=ascending]").getByText("Size").waitFor();
  await page.presses("Size");
  await startsWith(page, "Databases", "zeta-orders-us", "zeta-orders-eu", "db-0");
  await page.presses("Next");
  await page.sees("Page 2 · 1,003 more");
  assert.equal((await rowsOf(page, "Databases")).length, 50);

  const filter = page.getByLabel("Filter by name, labels and fields");
  await filter.pressSequentially("ORDERS");
  await page.sees("2 of 1,103 match");
  await create(path, [database("new-orders", { size: "3Ti" })]);
  await startsWith(page, "Databases", "new-orders", "zeta-orders-us", "zeta-orders-eu");
  await page.reload();
  await startsWith(page, "Databases", "new-orders", "zeta-orders-us", "zeta-orders-eu");
  await page.getByLabel("More columns").check();
  await seesRow(page, "Databases", { Name: "zeta-orders-eu", Engine: "postgres", Phase: "Ready" });
  await look(page, "custom-list");
  await filter.fill("absent");
  await page.sees("No Databases match the filter.");
  for (const text of ["zeta tier = gold", "tier in (gold, silver), ord", "tier=*"]) {
    await page.goes("#/example.com/databases");
    await startsWith(page, "Databases", "db-0");
    await filter.fill(text);
    await filter.press("Enter");
    await startsWith(page, "Databases", "zeta-orders-eu");
    assert.equal((await rowsOf(page, "Databases")).length, 1, text);
  }

  await page.follows("zeta-orders-eu");
  const fact = (name, value) =>
    page.locator(`div:has(> dt:text-is("${name}")) > dd`).getByText(value, { exact: true }).waitFor();
  await fact("Engine", "postgres");
  await fact("schedule", "<i>daily</i>");
  await page.presses("Show 1 more");
  await fact("bucket", "deep-bucket");
  await seesRow(page, "Conditions", { Type: "Synced" });
  await kubectl('patch database zeta-orders-eu -n lab --type=merge -p {"spec":{"shards":101}}');
  await fact("Shards", "101");
  await look(page, "custom-object");
}

async function seesStatesOnAPhone(page) {
  const size = page.viewportSize();
  await page.setViewportSize({ width: 360, height: 740 });
  await kubectl("cordon gpu-1");
  for (const [type, state] of [
    ["pods", "Init:CreateContainerConfigError"],
    ["nodes", "Ready,SchedulingDisabled"],
  ]) {
    await page.goes(`#/core/${type}`);
    await page.sees(state);
    const isCut = await page
      .locator(".scrolls")
      .evaluate((box) =>
        [...box.querySelectorAll(".badge")].some(
          (badge) => badge.getBoundingClientRect().right > box.getBoundingClientRect().right,
        ),
      );
    await look(page, `phone-${type}`);
    assert(!isCut, `the status of ${type} is cut off`);
  }
  await page.goes("#/example.com/databases/lab/zeta-orders-eu");
  await page.sees("schedule");
  await look(page, "phone-custom-object");
  await page.setViewportSize(size);
}

async function drains(page) {
  const left = async () =>
    (await kubectl(`get pods -n lab --field-selector=spec.nodeName=${NODE} -o name`))
      .replace(/pod\/|-\S+/g, "")
      .split("\n");
  const isCordoned = async () => !!(await kubectl(`get node ${NODE} -o jsonpath={.spec.unschedulable}`));
  const allow = async (page) => {
    await page.getByLabel("Evict pods that no controller will replace").check();
    await page.getByLabel("Delete the data in emptyDir volumes").check();
  };
  const steps = "Pods to drain";
  await page.goes(`#/core/nodes/-/${NODE}`);
  await page.presses("Drain");
  await seesRow(page, steps, { Pod: /agent/, State: "Stays" });
  await seesRow(page, steps, { Pod: "lab/colours", Message: /No controller.*emptyDir/ });
  await look(page, "drain-plan");
  const before = await left();
  await page.presses("Drain");
  await page.locator("input:invalid:focus").waitFor();
  await page.presses("Cancel");
  assert(!(await isCordoned()), "nothing happens without consent");

  const token = await tokenOf("cordons", "--verb=get,list,watch,patch --resource=nodes", "--verb=list --resource=pods");
  const other = await logsIn(token, `#/core/nodes/-/${NODE}`);
  await other.presses("Drain");
  await allow(other);
  await other.presses("Drain");
  await other.sees(/is cordoned, but \d+ pods could not be evicted/);
  await seesRow(other, steps, { Pod: "lab/busy", State: "Failed", Message: /pods\/eviction/ });
  await other.context().close();
  assert.deepEqual(await left(), before);
  await kubectl(`uncordon ${NODE}`);

  await page.presses("Drain");
  await allow(page);
  await page.presses("Drain");
  await seesRow(page, steps, { Pod: /web/, State: "Blocked", Message: /budget web needs 2 healthy pods/ });
  await page.sees("5 of 7 pods evicted");
  assert.deepEqual([await left(), await isCordoned()], [["agent", "web", "web"], true]);
  await look(page, "drain-blocked");
  await page.presses("Stop");
  await page.sees(`The drain is stopped. ${NODE} stays cordoned.`);

  await page.presses("Drain");
  await page.sees("evicts 2 pods");
  await page.presses("Drain");
  await seesRow(page, steps, { Pod: /web/, State: "Blocked" });
  await kubectl("delete poddisruptionbudget web -n lab");
  await page.sees(`${NODE} is drained.`);
  assert.deepEqual(await left(), ["agent"]);
  await look(page, "drain-done");
}

await scenario(async () => {
  await prepare();
  const page = await visit(await orlop("dashboard --no-browser"));
  const steps = [
    seesJobsAndQuotas,
    seesResources,
    asksWhyAsAnEditor,
    readsColours,
    findsAndSortsCustomResources,
    seesStatesOnAPhone,
    drains,
  ];
  for (const step of steps) await step(page);
});
