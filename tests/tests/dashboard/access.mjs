// Each way to log in gives its user's rights; the page of a pod, and another site, get none.
import assert from "node:assert/strict";
import { createHash, generateKeyPairSync, sign } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import { dashboard, eventually, kubectl, look, newTab, orlop, run, scenario, server, visit } from "./browser.mjs";

const ISSUER = "https://10.214.0.1:9443";
const PROXY = `${server}/api/v1/namespaces/team/pods/site:8080/proxy/`;

/** An issuer that logs everybody in as `ada`; it is the other site, too. */
function issuer() {
  const { privateKey, publicKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  const [cert, key] = ["crt", "key"].map((end) => readFileSync(`${process.env.ISSUER}/issuer.${end}`));
  const encoded = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
  const token = (nonce) => {
    const claims = { iss: ISSUER, aud: "orlop", sub: "ada", exp: Math.floor(Date.now() / 1000) + 900, nonce };
    const signed = `${encoded({ alg: "RS256" })}.${encoded(claims)}`;
    return `${signed}.${sign("sha256", Buffer.from(signed), privateKey).toString("base64url")}`;
  };
  let asked;
  createServer({ cert, key }, async (request, response) => {
    const { pathname, searchParams } = new URL(request.url, ISSUER);
    const json = (value, code = 200) =>
      response.writeHead(code, { "Access-Control-Allow-Origin": server }).end(JSON.stringify(value));
    if (pathname === "/.well-known/openid-configuration")
      return json({
        issuer: ISSUER,
        jwks_uri: `${ISSUER}/keys`,
        authorization_endpoint: `${ISSUER}/auth`,
        token_endpoint: `${ISSUER}/token`,
      });
    if (pathname === "/keys") return json({ keys: [{ ...publicKey.export({ format: "jwk" }), alg: "RS256" }] });
    if (pathname === "/auth") {
      asked = Object.fromEntries(searchParams);
      return response.writeHead(302, { Location: `${asked.redirect_uri}?code=c&state=${asked.state}` }).end();
    }
    if (pathname !== "/token")
      return response.writeHead(200, { "Content-Type": "text/html" }).end("<main>Elsewhere</main>");
    const verifier = new URLSearchParams((await request.toArray()).join("")).get("code_verifier");
    const isHis = createHash("sha256").update(verifier).digest("base64url") === asked.code_challenge;
    return isHis ? json({ id_token: token(asked.nonce) }) : json({ error: "invalid_grant" }, 400);
  }).listen(9443, "10.214.0.1");
  return token;
}

/** The status and the body of an answer, as `403 {…}`. */
async function ask(path, token, ...more) {
  const credentials = token ? ["-H", `Authorization: Bearer ${token}`] : [];
  const said = await run("curl", [
    "-sk",
    "-w",
    "%{http_code}",
    ...credentials,
    ...more,
    path.startsWith(server) ? path : dashboard + path,
  ]);
  return `${said.slice(-3)} ${said.slice(0, -3)}`;
}
const answer = async (...request) => JSON.parse((await ask(...request)).slice(4));

/** What a page can do to the cluster with whatever its browser shows by itself. */
const tries = (page) =>
  page.evaluate(async (server) => {
    const body = JSON.stringify({ apiVersion: "v1", kind: "ConfigMap", metadata: { name: "forged" } });
    const request = { method: "POST", mode: "no-cors", credentials: "include", body: new Blob([body]) };
    await fetch(`${server}/api/v1/namespaces/team/configmaps`, request).catch(() => {});
    const path = "/api/v1/namespaces/team/pods/site/exec?command=true&stdout=true";
    const socket = new WebSocket(server.replace("https", "wss") + path, "v4.channel.k8s.io");
    const enters = await new Promise((is) => ((socket.onopen = () => is(true)), (socket.onerror = () => is(false))));
    return { origin, enters };
  }, server);

async function byToken() {
  const token = await kubectl("create token reader -n team");
  const page = await visit(dashboard);
  await page.getByLabel("Or paste a token").fill("wrong");
  await page.presses("Log in");
  await page.sees("The cluster rejected this token.");
  await look(page, "login");
  await page.getByLabel("Or paste a token").fill(token);
  await page.presses("Log in");
  await page.sees("Nothing to show");
  await page.getByLabel("Namespace", { exact: true }).fill("team");
  await page.keyboard.press("Enter");
  await page.sees("1 running");
  await page.goes("#/core/secrets");
  await page.sees("cannot list resource");
  await page.goes("#/core/pods/team/site/terminal");
  await page.presses("Connect");
  await page.sees("You do not have permission to create pods/exec here.");

  assert.deepEqual(Object.keys(await answer("api/overview?namespace=team", token)), ["pods"]);
  assert.deepEqual(await answer("api/overview?namespace=kube-system", token), {});
  assert.deepEqual(
    (await answer("api/search?q=site&namespace=team", token)).items.map(({ kind }) => kind),
    ["Pod"],
  );
  const why = await answer("api/decisions?namespace=team&pod=site&now", token);
  assert.deepEqual([why.now, why.recorded.at(-1).verdicts.rows.map(({ node }) => node)], [undefined, ["node-1"]]);
  assert.match(await ask("api/decisions?namespace=default&pod=site", token), /^403/);
  assert.match(await ask("api/decisions?namespace=team&pod=site&offset=x", token), /^400/);
  assert.match(await ask("api/replay?revision=deployment-1", token, "-d", "x"), /^403/);
  assert.match(await ask("api/link", token, "-d", '{"namespace":"team","resource":"pods","name":"site:8080"}'), /^403/);
  assert.match(await ask("api/link", token, "-d", '{"namespace":"team","resource":"nodes","name":"../x"}'), /^400/);
  for (const name of ["overview", "search?q=a", "user"]) assert.match(await ask(`api/${name}`), /^401/);
  for (const code of ["", "..", "é.9999999999.é", `${"0".repeat(16)}.9999999999.${"0".repeat(48)}`])
    assert.match(await ask("redeem", "", "-d", code), /^401/);

  // A login ends with the token that it was made of.
  const { code } = await answer("api/login", token, "-d", '{"seconds":600}');
  assert.match(await ask("api/user", `orlop-login.${code}`), /^401/, "a code is no session");
  const session = (await answer("redeem", "", "-d", code)).token;
  assert.equal((await answer("api/user", session)).name, "system:serviceaccount:team:reader");
  assert.match(await ask("api/login", session, "-d", '{"seconds":600}'), /^403/);
  await kubectl("delete serviceaccount reader -n team");
  await eventually("the login to end", async () => (await ask("api/user", session)).startsWith("401"));
  await page.goes("#/");
  await page.sees("Your session has expired.");
}

async function byCommand() {
  const address = await orlop("dashboard --no-browser");
  const page = await visit(address);
  await page.sees("kubernetes-admin");
  await (await visit(address)).sees("this login was used already");
  const token = await page.evaluate("sessionStorage.token");

  await page.goes("#/core/pods/team/site");
  await page.presses("Create link");
  const [site] = await Promise.all([page.context().waitForEvent("page"), page.follows("Open site:8080")]);
  await site.getByText("Hello from the pod").waitFor();
  assert.deepEqual(await tries(site), { origin: "null", enters: false });
  await assert.rejects(site.evaluate("sessionStorage.token"), /sandboxed/);
  assert.equal(await site.evaluate(async () => (await (await fetch("data.txt")).text()).trim()), "its own data");
  assert.match(await ask(`${site.url()}../../../api/v1/secrets`, "", "--path-as-is"), /^404/);
  assert.match(await ask("api/user", `orlop-login.${site.url().split("/").at(-2)}`), /^401/, "a link is no session");

  // The page of a pod cannot ask for the token as a new tab does.
  const asks = (tab) =>
    tab.evaluate(() => {
      const replies = (window.replies = new BroadcastChannel("replies"));
      replies.onmessage = ({ data }) => (window.received = data.token);
      new BroadcastChannel("orlop-login").postMessage("replies");
    });
  await asks(site);
  const second = await newTab(page.context(), `${dashboard}#/core/pods/team/site`);
  await second.sees("Containers");
  await asks(second);
  await eventually("a tab to get the token", async () => (await second.evaluate("window.received")) === token);
  assert.equal(await site.evaluate("window.received"), undefined);

  await page.presses("Log out");
  for (const tab of [page, second]) await tab.sees("Log in to Orlop");
  for (const ended of [await ask("api/user", token), await ask(site.url())]) assert.match(ended, /^401/);
  const short = (await answer("redeem", "", "-d", (await orlop("dashboard --no-browser --duration 8s")).split("=")[1]))
    .token;
  return () =>
    eventually("a short login to end", async () => !short || (await ask("api/user", short)).startsWith("401"));
}

async function inNewTabs() {
  await kubectl("create serviceaccount tabs -n team");
  const token = await kubectl("create token tabs -n team");
  const logIn = async (page) => {
    await page.getByLabel("Or paste a token").fill(token);
    await page.presses("Log in");
    await page.sees("team:tabs");
    return page;
  };
  const first = await logIn(await visit(dashboard));
  const open = async (text, context = first.context()) => {
    const tab = await newTab(context, dashboard);
    await tab.sees(text);
    return tab;
  };
  const second = await open("team:tabs");
  await first.close();
  const third = await open("team:tabs");
  assert(!JSON.stringify(await third.context().storageState({ indexedDB: true })).includes(token), "it is not stored");

  // The server still accepts a pasted token after a logout, so a tab that was elsewhere has to forget it.
  await third.goto(ISSUER);
  await second.presses("Log out");
  await second.sees("Log in to Orlop");
  await third.goto(dashboard);
  await third.sees("Log in to Orlop");

  // The login ends with its last tab.
  await (await logIn(third)).close();
  await (await open("Log in to Orlop")).context().close();

  // Behind a proxy, pages of pods have the dashboard's origin, so the token is not shared.
  const proxied = await logIn(await visit(dashboard, { extraHTTPHeaders: { "X-Forwarded-For": "127.0.0.1" } }));
  await (await open("Log in to Orlop", proxied.context())).context().close();
}

async function byCertificate() {
  const config = readFileSync(process.env.KUBECONFIG, "utf8");
  const [cert, key] = ["certificate", "key"].map((name) =>
    Buffer.from(config.match(`client-${name}-data: (.*)`)[1], "base64"),
  );
  const page = await visit(dashboard, { clientCertificates: [{ origin: server, cert, key }] });
  await page.sees("Client certificate");
  await page.goes("#/core/pods/team/site/terminal");
  await page.presses("Connect");
  await page.sees("Connected.");
  await page.goto(PROXY);
  await page.sees("Hello from the pod");
  assert.deepEqual(await tries(page), { origin: "null", enters: false });
  await page.goto(ISSUER);
  assert.deepEqual(await tries(page), { origin: ISSUER, enters: false });
  assert.equal(await kubectl("get configmap forged -n team --ignore-not-found"), "");

  writeFileSync("admin.pem", `${cert}\n${key}`);
  const from = (site) => ask("api/user", "", "--cert", "admin.pem", "-H", `Sec-Fetch-Site: ${site}`);
  assert.match(await from("same-origin"), /^200/);
  assert.match(await from("same-site"), /^403.*cross-site/);
}

async function byIssuer(token) {
  await eventually("the issuer's keys to be known", async () => (await ask("api/user", token())).startsWith("200"));
  const page = await visit(`${dashboard}?code=c&state=foreign`);
  await page.sees("This login was not started in this tab.");
  await page.goes("#/core/pods/team/site");
  await page.presses("Log in with 10.214.0.1:9443");
  await page.getByText("ada", { exact: true }).waitFor();
  await page.sees("Containers");
}

await scenario(async () => {
  const token = issuer();
  const serve =
    "mkdir /www; cd /www; echo '<main>Hello from the pod</main>' > index.html; echo its own data > data.txt; httpd -f -p 8080";
  await kubectl("create namespace team");
  await kubectl("create serviceaccount reader -n team");
  await kubectl("create secret generic site -n team");
  await kubectl("create role pods -n team --verb=get,list,watch --resource=pods");
  await kubectl("create rolebinding pods -n team --role=pods --serviceaccount=team:reader --user=ada");
  await kubectl("create -f -", '{"apiVersion":"v1","kind":"Node","metadata":{"name":"hidden"}}');
  await eventually("an account", () => kubectl("get serviceaccount default -n team --ignore-not-found"));
  await run("kubectl", [
    ..."run site -n team --image=busybox --image-pull-policy=Never --port=8080 -- sh -c".split(" "),
    serve,
  ]);
  await eventually("the pod to serve", () => kubectl(`get --raw ${new URL(PROXY).pathname}`).catch(() => {}));
  const ended = await byCommand();
  await byToken();
  await inNewTabs();
  await byCertificate();
  await byIssuer(token);
  await ended();
});
