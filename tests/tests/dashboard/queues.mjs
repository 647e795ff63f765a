// An administrator and a tenant follow the batch queue, in the dashboard and with `orlop queue`.
import assert from "node:assert/strict";
import { copyFileSync } from "node:fs";
import { eventually, kubectl, logsIn, look, orlop, scenario, seesRow, visit } from "./browser.mjs";

const GPU = "nvidia.com/gpu";
const apply = (...items) => kubectl("apply -f -", JSON.stringify({ apiVersion: "v1", kind: "List", items }));
const ours = (kind, name, rest) => ({ apiVersion: "orlop.dev/v1", kind, metadata: { name }, ...rest });
const inHours = (hours) => new Date(Date.now() + hours * 3600e3).toISOString().replace(/\.\d+/, "");
const queued = (name, namespace, queue, limit) => ({
  name,
  namespace,
  labels: { "orlop.dev/queue": queue },
  annotations: { "orlop.dev/time-limit": limit },
});
const podSpec = (gpus) => ({
  restartPolicy: "Never",
  terminationGracePeriodSeconds: 0,
  containers: [{ name: "main", image: "none", resources: { requests: { cpu: "4" }, limits: { [GPU]: gpus } } }],
});
const job = (metadata, pods, gpus) => ({
  apiVersion: "batch/v1",
  kind: "Job",
  metadata,
  spec: { parallelism: pods, completions: pods, template: { spec: podSpec(gpus) } },
});
const jobs = async () => JSON.parse(await orlop("queue list -A -o json")).jobs;
const becomes = (owner, is) =>
  eventually(`${owner}: ${is}`, async () => is((await jobs()).find((job) => job.owner.name === owner && job.phase !== "Finished") ?? {}));
const isGone = ({ phase }) => !phase;
const rowOf = (page, name) => page.role("group", "Jobs").getByRole("row").filter({ hasText: name });

async function prepare() {
  await eventually("the built-in plugins", () => kubectl("get plugin node-lifecycle --ignore-not-found"));
  // The nodes have no agent, so their pods keep their places until they are deleted.
  await kubectl('patch plugin node-lifecycle --type=merge -p {"spec":{"enabled":false}}');
  const allocatable = { cpu: "64", memory: "512Gi", pods: "110", [GPU]: "8" };
  const status = { allocatable, capacity: allocatable, conditions: [{ type: "Ready", status: "True" }] };
  const budgets = [{ resource: GPU, hours: 5000, period: "Month" }];
  const days = [{ date: inHours(0).slice(0, 10), hours: { cpu: 400, [GPU]: 100 } }];
  await apply(
    ...["research", "other"].map((name) => ({ apiVersion: "v1", kind: "Namespace", metadata: { name } })),
    ...["gpu-1", "gpu-2"].map((name) => ({ apiVersion: "v1", kind: "Node", metadata: { name }, status })),
    ours("BatchQueue", "lab", { spec: { limit: { [GPU]: "32" }, maxTimeLimit: "2d", budgets } }),
    ours("BatchQueue", "vision", { spec: { parent: "lab", namespaces: ["research"], guaranteed: { [GPU]: "12" } } }),
    ours("BatchQueue", "speech", { spec: { parent: "lab", namespaces: ["other"] } }),
    ours("BatchQueue", "stray", { spec: { parent: "gone" } }),
    ours("AdvanceReservation", "firmware", { spec: { nodeSelector: {}, windows: [{ start: inHours(9), end: inHours(10) }] } }),
  );
  await kubectl('patch node gpu-1 gpu-2 --type=merge -p {"spec":{"taints":null}}');
  const usage = { queue: "vision", user: "=cmd()", asOf: inHours(0), days };
  await kubectl("create --as=system:kube-scheduler --as-group=system:masters -f -", JSON.stringify(ours("QueueUsage", "old", { usage })));
  await apply(job(queued("pretrain", "research", "vision", "2h"), 2, 6));
  await becomes("pretrain", ({ phase }) => phase === "Running");
  await apply(job(queued("finetune", "research", "vision", "3h"), 2, 8));
  await becomes("finetune", ({ reserved }) => reserved);
  await apply(
    job(queued("evaluate", "research", "vision", "4h"), 1, 8),
    job(queued("huge", "research", "vision", "1h"), 1, 9),
    { apiVersion: "v1", kind: "Pod", metadata: queued("probe", "research", "vision", "5h"), spec: podSpec(3) },
    job(queued("transcribe", "other", "speech", "1h"), 1, 2),
  );
  await becomes("huge", ({ phase }) => phase === "Blocked");
  await becomes("transcribe", ({ phase }) => phase === "Running");
  await kubectl("create serviceaccount ann -n research");
  await kubectl("create rolebinding ann -n research --clusterrole=edit --serviceaccount=research:ann");
  const token = await kubectl("create token ann -n research");
  copyFileSync(process.env.KUBECONFIG, "ann.kubeconfig");
  await kubectl(`--kubeconfig ann.kubeconfig config set-credentials ann --token=${token}`);
  await kubectl("--kubeconfig ann.kubeconfig config set-context --current --user=ann --namespace=research");
  return token;
}

async function administrator() {
  assert.match(await orlop("queue tree"), /^ {2}vision +Ready[^]*stray is not ready[^]* 5000 +10\d\.\d\d \(2%\)/m);
  assert.match(await orlop("queue usage --by user -o csv"), /^"'=cmd\(\)",400\.0+,100\.0+/m);
  const { findings } = JSON.parse(await orlop("doctor --json").catch(({ stdout }) => stdout));
  const codes = findings.map(({ code }) => code).filter((code) => /^(queue|job|pod-unschedulable)/.test(code));
  assert.deepEqual(codes, ["queue-not-ready", "job-blocked"]);

  const page = await visit(await orlop("dashboard --no-browser"));
  await page.follows("Queues");
  await seesRow(page, "Queues", { Queue: "lab", State: "Ready", [GPU]: "14 / 32" });
  await seesRow(page, "Queues", { Queue: "stray", State: /^UnknownParent/ });
  await seesRow(page, "Jobs", { Job: /^research\/job-finetune/, Phase: "Waiting", Position: "1", Reason: "Reserved" });
  const bar = (name, label) =>
    page.role("list", "Timeline").getByRole("listitem").filter({ hasText: name }).getByLabel(label).boundingBox();
  const [running, reserved] = [await bar("pretrain", /^Running/), await bar("finetune", /^Reserved/)];
  assert(Math.abs(running.x + running.width - reserved.x) < 3, "the reservation follows the running job");
  assert(Math.abs(reserved.width / running.width - 3 / 2) < 0.05, "the bars are as long as the time limits");
  await look(page, "queues");
  await page.presses("Day");
  await bar("firmware", /^Advance reservation/);
  await page.role("group", "Queues").getByRole("link", { name: "speech" }).click();
  await page.sees("Jobs in queue speech");
  await seesRow(page, "Jobs", { Job: /^other\/job-transcribe/ });
  assert.equal(await rowOf(page, "research/").count(), 0);
  await page.goes("#/batch/jobs/research/finetune");
  await page.follows("Show in the plan");
  await page.sees(/It has a reservation on gpu-1, gpu-2/);
  await look(page, "queues-job");
  await page.goes("#/core/pods/research/probe/why");
  await page.sees("Waiting in a queue");
  await page.follows("Show in the plan");
  await page.sees(/^research\/pod-probe/);
  await page.goes("#/orlop.dev/plugins/-/batch-planner");
  await page.follows("Simulate");
  await page.sees("this planner for the queued pods");
}

async function tenant(token) {
  const ann = (line) => orlop(`${line} --kubeconfig ann.kubeconfig`);
  assert.match(await ann("queue list"), /^NAME .*\njob-pretrain.* Running .*\njob-finetune.* Waiting +1 +in \d/);
  assert.match(await ann("queue tree"), /^nvidia.com\/gpu +16 +2 +2$[^]*<all> +5000 +10\d\.\d\d \(2%\)/m);
  assert.match(await ann("queue explain job/huge"), /CannotFit[^]*orlop queue cancel/);
  assert.match(await ann("why probe"), /InBatchQueue\nThe job waits in the queue vision/);
  assert.deepEqual(JSON.parse(await ann("queue usage -o json")).rows, []);
  await assert.rejects(ann("queue usage --user bob"), /ask an administrator/);
  await assert.rejects(ann("queue extend pretrain +1h"), /forbidden/i);
  await assert.rejects(ann("queue cancel transcribe -n other"), /forbidden/);
  await assert.rejects(ann("queue cancel huge missing"), /there is no job missing/);
  assert.match(await ann("queue cancel huge probe"), /deleted Job\/huge\n.*deleted Pod\/probe$/);
  await ann("queue hold evaluate");

  const page = await logsIn(token, "#/queues");
  await page.setViewportSize({ width: 390, height: 844 });
  await page.sees("You may not list the jobs of all namespaces");
  await page.getByLabel("Namespace").fill("research");
  await page.getByLabel("Namespace").press("Enter");
  await seesRow(page, "Jobs", { Job: /^job-evaluate/, Phase: "Held" });
  assert.equal(await page.getByText("transcribe").count(), 0);
  await look(page, "queues-phone");
  await rowOf(page, "evaluate").getByRole("button", { name: "Release" }).click();
  await becomes("evaluate", ({ phase }) => phase === "Waiting");
  await rowOf(page, "pretrain").getByRole("button", { name: "Cancel job" }).click();
  await page.sees("the Job pretrain");
  await look(page, "queues-cancel");
  await page.getByRole("dialog").getByRole("button", { name: "Cancel job" }).click();
  for (const name of ["pretrain", "huge", "probe"]) await becomes(name, isGone);
  await page.role("group", "Phase").getByRole("button", { name: "Finished" }).click();
  await seesRow(page, "Jobs", { Job: /^job-pretrain/, Outcome: "Cancelled" });
}

await scenario(async () => {
  const token = await prepare();
  await administrator();
  await tenant(token);
});
