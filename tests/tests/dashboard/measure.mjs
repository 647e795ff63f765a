// How long the first view of a cluster with 5,000 nodes takes, for a browser that has nothing in its cache.
import { readFileSync } from "node:fs";
import { Agent, request } from "node:https";
import { connect, createServer } from "node:net";
import { kubectl, orlop, scenario, server, visit } from "./browser.mjs";

const NODES = 5000;
// What Lighthouse calls a slow 4G line.
const [ROUND_TRIP, BYTES_PER_MILLISECOND] = [150, 1600 / 8];

async function makeNodes() {
  const config = readFileSync(process.env.KUBECONFIG, "utf8");
  const data = (name) => Buffer.from(config.match(`${name}-data: (.*)`)[1], "base64");
  const agent = new Agent({ keepAlive: true, maxSockets: 16, ca: data("authority"), cert: data("certificate"), key: data("key") });
  await kubectl('patch plugin node-lifecycle --type=merge -p {"spec":{"enabled":false}}');
  await kubectl('patch plugin node-ipam --type=merge -p {"spec":{"enabled":false}}');
  const { metadata, status } = JSON.parse(await kubectl("get node node-1 -o json"));
  const make = (name) =>
    new Promise((done, fail) => {
      const body = { metadata: { name, labels: metadata.labels }, status: { ...status, addresses: [] } };
      const answered = (answer) => answer.resume().on("end", answer.statusCode === 201 ? done : () => fail(answer.statusCode));
      const options = { agent, method: "POST", headers: { "Content-Type": "application/json" } };
      request(`${server}/api/v1/nodes`, options, answered).on("error", fail).end(JSON.stringify(body));
    });
  await Promise.all([...Array(NODES - 1).keys()].map((i) => make(`worker-${i}`)));
}

/** A relay that holds bytes back, those of TLS' handshake too, and takes a round trip to connect as TCP does. */
function slowLine() {
  const [up, down] = [{ free: 0, bytes: 0 }, { free: 0, bytes: 0 }];
  const carry = (from, to, way, opens) => {
    let before = Promise.resolve();
    from.setNoDelay().on("error", () => {}).on("close", () => before.then(() => to.destroy()));
    from.on("data", (bytes) => {
      way.free = Math.max(way.free, performance.now()) + bytes.length / BYTES_PER_MILLISECOND;
      way.bytes += bytes.length;
      const due = Math.max(way.free, opens) + ROUND_TRIP / 2;
      before = before.then(() => new Promise((done) => setTimeout(done, due - performance.now()))).then(() => to.write(bytes));
    });
  };
  const { hostname, port } = new URL(server);
  createServer((near) => {
    const [far, opens] = [connect(port, hostname), performance.now() + ROUND_TRIP];
    carry(near, far, up, opens);
    carry(far, near, down, opens);
  }).listen(7443, "127.0.0.1");
  return down;
}

await scenario(async () => {
  await makeNodes();
  await kubectl("create serviceaccount viewer");
  await kubectl("create clusterrolebinding viewer --clusterrole=cluster-admin --serviceaccount=default:viewer");
  const [token, line] = [await kubectl("create token viewer"), slowLine()];
  const login = async () => `#${(await orlop("dashboard --no-browser")).split("#")[1]}`;
  for (const [what, hash, text] of [
    ["overview", "#/", "5,000 ready"],
    ["list of nodes", "#/core/nodes", "4,950 more"],
    ["overview by `orlop dashboard`", login, "5,000 ready"],
  ]) {
    const times = [];
    for (let round = 0; round < 6; round++) {
      const page = await visit("about:blank");
      await page.addInitScript(
        ([token, text]) => {
          sessionStorage.token = token;
          const seen = () => document.querySelector("main")?.textContent.includes(text);
          const drawn = () => requestAnimationFrame(() => setTimeout(() => (window.took ??= performance.now())));
          new MutationObserver(() => seen() && drawn()).observe(document, { childList: true, subtree: true, characterData: true });
        },
        [token, text],
      );
      line.bytes = 0;
      await page.goto(`https://127.0.0.1:7443/dashboard/${hash === login ? await login() : hash}`);
      times.push(Math.round(await (await page.waitForFunction("window.took", null, { polling: 500 })).jsonValue()));
      if (process.env.SCREENSHOTS) await page.screenshot({ path: `${process.env.SCREENSHOTS}/${what}.png` });
      await page.context().close();
    }
    console.log(`${what}: ${times.join(" ")} ms, ${Math.round(line.bytes / 1000)} kB`);
  }
});
