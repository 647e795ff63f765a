// How long the first view of a cluster with 5,000 nodes takes: for a new browser, and for one that was there before.
import { connect, createServer } from "node:net";
import { create, kubectl, orlop, scenario, server, visit } from "./browser.mjs";

const NODES = 5000;
// What Lighthouse calls a slow 4G line.
const [ROUND_TRIP, BYTES_PER_MILLISECOND] = [150, 1600 / 8];

async function makeNodes() {
  await kubectl('patch plugin node-lifecycle --type=merge -p {"spec":{"enabled":false}}');
  await kubectl('patch plugin node-ipam --type=merge -p {"spec":{"enabled":false}}');
  const { metadata, status } = JSON.parse(await kubectl("get node node-1 -o json"));
  const node = (i) => ({
    metadata: { name: `worker-${i}`, labels: metadata.labels },
    status: { ...status, addresses: [] },
  });
  await create("/api/v1/nodes", [...Array(NODES - 1).keys()].map(node));
}

/** A relay that holds bytes back, those of TLS' handshake too, and takes a round trip to connect as TCP does. */
function slowLine() {
  const [up, down] = [{ free: 0 }, { free: 0, sockets: [] }];
  const carry = (from, to, way, opens) => {
    let before = Promise.resolve();
    from
      .setNoDelay()
      .on("error", () => {})
      .on("close", () => before.then(() => to.destroy()));
    from.on("data", (bytes) => {
      way.free = Math.max(way.free, performance.now()) + bytes.length / BYTES_PER_MILLISECOND;
      const due = Math.max(way.free, opens) + ROUND_TRIP / 2;
      before = before
        .then(() => new Promise((done) => setTimeout(done, due - performance.now())))
        .then(() => to.write(bytes));
    });
  };
  const { hostname, port } = new URL(server);
  createServer((near) => {
    down.sockets.push(near);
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
  /** Milliseconds until the text is drawn, over a connection that is yet to be made. */
  const view = async (page, hash, text) => {
    line.sockets.splice(0).forEach((socket) => socket.destroy());
    await page.addInitScript(
      ([token, text]) => {
        sessionStorage.token = token;
        const { promise, resolve } = Promise.withResolvers();
        const seen = () => document.querySelector("main")?.textContent.includes(text);
        const drawn = () => requestAnimationFrame(() => setTimeout(() => resolve(performance.now())));
        new MutationObserver(() => seen() && drawn()).observe(document, {
          childList: true,
          subtree: true,
          characterData: true,
        });
        window.took = promise;
      },
      [token, text],
    );
    await page.goto(`https://127.0.0.1:7443/dashboard/${hash === login ? await login() : hash}`);
    const took = await page.evaluate(() => window.took);
    await page.close();
    return Math.round(took);
  };
  console.log("milliseconds until it is drawn");
  for (const [what, hash, text] of [
    ["overview", "#/", "5,000 ready"],
    ["list of nodes", "#/core/nodes", "4,950 more"],
    ["overview by `orlop dashboard`", login, "5,000 ready"],
  ]) {
    const [first, later] = [[], []];
    for (let round = 0; round < 3; round++) {
      const page = await visit("about:blank");
      first.push(await view(page, hash, text));
      later.push(await view(await page.context().newPage(), hash, text));
      await page.context().close();
    }
    console.log(`${what}, first visit: ${first.join(", ")}; later: ${later.join(", ")}`);
  }
});
