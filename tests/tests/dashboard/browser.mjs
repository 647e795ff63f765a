// What the scripts share: a browser, the programs, and the checks of each page that is looked at.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { createHash, X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { Agent, request } from "node:https";
import { createRequire } from "node:module";
import { promisify } from "node:util";
import { gunzipSync } from "node:zlib";

const { WEB, ORLOP_BIN, SCREENSHOTS, PAGES_FROM_DIST } = process.env;
const require = createRequire(`${WEB}/`);
const PATIENCE = Number(process.env.PATIENCE ?? 60_000);

export const server = process.env.SERVER;
export const dashboard = `${server}/dashboard/`;

export async function run(program, args, input = "") {
  const running = promisify(execFile)(program, args);
  running.child.stdin.on("error", () => {}).end(input);
  return (await running).stdout.trim();
}

export const kubectl = (line, input) => run("kubectl", line.split(" "), input);
export const orlop = (line) => run(ORLOP_BIN, line.split(" "));

/** Creates many objects, faster than kubectl. */
export async function create(path, objects) {
  const config = readFileSync(process.env.KUBECONFIG, "utf8");
  const [ca, cert, key] = ["authority", "certificate", "key"].map((name) =>
    Buffer.from(config.match(`${name}-data: (.*)`)[1], "base64"),
  );
  const agent = new Agent({ keepAlive: true, maxSockets: 16, ca, cert, key });
  const options = { agent, method: "POST", headers: { "Content-Type": "application/json" } };
  const post = (object) =>
    new Promise((done, fail) => {
      const answered = async (response) => {
        const body = (await response.toArray()).join("");
        response.statusCode === 201 ? done() : fail(new Error(body));
      };
      request(server + path, options, answered)
        .on("error", fail)
        .end(JSON.stringify(object));
    });
  await Promise.all(objects.map(post));
}

export async function eventually(what, probe) {
  for (const end = Date.now() + PATIENCE; !(await probe()); await new Promise((done) => setTimeout(done, 200)))
    assert(Date.now() < end, `timed out waiting for ${what}`);
}

// The user trusts the master's certificate.
const { publicKey } = new X509Certificate(readFileSync("data/pki/apiserver.crt"));
const trusted = createHash("sha256")
  .update(publicKey.export({ type: "spki", format: "der" }))
  .digest("base64");
const quiet = ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update"];

export const browser = await require("playwright-core").chromium.launch({
  executablePath: process.env.CHROMIUM ?? (await run("sh", ["-c", "command -v chromium"])),
  args: [...quiet, `--ignore-certificate-errors-spki-list=${trusted}`],
});

/** Shows the pages as they were last built, without a new binary. */
async function fromDist(route) {
  const name =
    route
      .request()
      .url()
      .match(/(editor|terminal|queues|devices)\.js$/)?.[0] ?? "index.html";
  const body = gunzipSync(readFileSync(`${WEB}/../dist/${name}.gz`)).toString();
  const response = await route.fetch();
  const headers = {
    ...response.headers(),
    "content-encoding": "identity",
    "content-length": `${Buffer.byteLength(body)}`,
  };
  const digest = createHash("sha256")
    .update(body.match(/<script>(.*)<\/script>/s)?.[1] ?? "")
    .digest("base64");
  headers["content-security-policy"] &&= headers["content-security-policy"].replace(/sha256-[^']+/, `sha256-${digest}`);
  await route.fulfill({ headers, body });
}

const pages = [];
const faults = [];
const logged = [];

/** A tab of a browser that knows nothing yet. */
export async function visit(address, options = {}) {
  const context = await browser.newContext({
    ignoreHTTPSErrors: true,
    viewport: { width: 1360, height: 860 },
    ...options,
  });
  context.setDefaultTimeout(PATIENCE);
  if (PAGES_FROM_DIST) {
    await context.route(/\/dashboard\/(\w+\.js|\?.*)?$/, fromDist);
    // Such a page came from no address, so that the browser would ask the user.
    await context.grantPermissions(["local-network-access"]);
  }
  return newTab(context, address);
}

export async function newTab(context, address) {
  const page = await context.newPage();
  pages.push(page);
  page.on("pageerror", (error) => faults.push(error.stack));
  page.on("console", (message) => /Content Security Policy/.test(message.text()) && faults.push(message.text()));
  page.on("console", (message) => logged.push(message.text()));
  page.on("dialog", (dialog) => dialog.accept());
  await page.goto(address);
  const role = (role, name) => page.getByRole(role, { name, exact: true });
  return Object.assign(page, {
    role,
    sees: (text) => page.getByText(text).filter({ visible: true }).first().waitFor(),
    presses: (name) => role("button", name).last().click(),
    follows: (name) => role("link", name).first().click(),
    goes: (hash) => page.evaluate((hash) => (location.hash = hash), hash),
  });
}

/** The rows of a table, each as an object with the text of its cells by column. */
export const rowsOf = (page, label) =>
  page.role("group", label).evaluate((table) => {
    const texts = (row) => [...row.cells].map((cell) => cell.textContent.trim());
    const [heads, ...rows] = [...table.querySelectorAll("tr")].map(texts);
    return rows.map((cells) => Object.fromEntries(cells.map((text, at) => [heads[at], text])));
  });

/** Waits for a row whose cells equal or match those in `wanted`. */
export async function seesRow(page, label, wanted) {
  const is = (row) => Object.entries(wanted).every(([head, text]) => text.test?.(row[head]) ?? row[head] === text);
  await eventually(`${label} to have ${Object.entries(wanted).join("; ")}`, async () =>
    (await rowsOf(page, label)).some(is),
  );
}

export async function logsIn(token, hash) {
  const page = await visit(dashboard + hash);
  await page.getByLabel("Or paste a token").fill(token);
  await page.presses("Log in");
  return page;
}

/** Holds what is shown to the rules of accessibility, and to the width of the window. */
export async function look(page, name) {
  if (SCREENSHOTS) await page.screenshot({ path: `${SCREENSHOTS}/${name}.png` });
  if (!(await page.evaluate("!!window.axe"))) await page.evaluate(require("axe-core").source);
  const { violations } = await page.evaluate("axe.run({ resultTypes: ['violations'], preload: false })");
  for (const { id, nodes } of violations) faults.push(`${name}: ${id}: ${nodes[0].html} ${nodes[0].failureSummary}`);
  if (await page.evaluate("document.documentElement.scrollWidth > innerWidth")) faults.push(`${name} is too wide`);
}

export async function scenario(steps) {
  try {
    await steps();
    assert.deepEqual(faults, []);
  } catch (error) {
    const page = pages.findLast((page) => !page.isClosed());
    console.error(
      error,
      faults,
      logged.slice(-5),
      page?.url(),
      (await page?.locator("main, dialog").allInnerTexts())?.join("\n"),
    );
    if (SCREENSHOTS) await page?.screenshot({ path: `${SCREENSHOTS}/failure.png` });
    process.exitCode = 1;
  }
  await browser.close();
  process.exit();
}
