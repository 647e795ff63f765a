// Obtains a token: from the URL of `orlop dashboard`, or through the OpenID Connect code flow with PKCE.
import { base64url, call, random, token, withQuery } from "./api";
import type { Issuer, Session } from "./responses";
import { borrowLogin, endLoginInAllTabs, keepLogin } from "./tabs";

const here = () => location.origin + location.pathname;

async function ofIssuer(url: string, body?: URLSearchParams) {
  const response = await fetch(url, { method: body ? "POST" : "GET", body }).catch(() => {
    throw new Error(`${url} cannot be reached from this page. The issuer must allow the origin ${location.origin}.`);
  });
  const answer = await response.json().catch(() => ({}));
  if (response.ok) return answer;
  throw new Error(`The issuer rejected the login: ${answer.error_description ?? answer.error ?? response.status}`);
}

export async function leaveFor({ url, clientId }: Issuer) {
  const found = await ofIssuer(`${url.replace(/\/$/, "")}/.well-known/openid-configuration`);
  if (!found.authorization_endpoint?.startsWith("https://"))
    throw new Error(`${url} has no HTTPS authorization endpoint.`);
  const [state, nonce, verifier] = [random(), random(), random()];
  const begun = { state, nonce, verifier, clientId, endpoint: found.token_endpoint, back: location.hash };
  sessionStorage.setItem("oidc", JSON.stringify(begun));
  const challenge = new Uint8Array(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier)));
  const scopes = ["email", "profile", "groups"].filter((scope) => found.scopes_supported?.includes(scope));
  const [page, own] = found.authorization_endpoint.split("?");
  location.assign(
    withQuery(page, {
      ...Object.fromEntries(new URLSearchParams(own)),
      response_type: "code",
      client_id: clientId,
      redirect_uri: here(),
      scope: ["openid", ...scopes].join(" "),
      state,
      nonce,
      code_challenge: base64url(challenge),
      code_challenge_method: "S256",
    }),
  );
}

async function comeBack(told: URLSearchParams) {
  const begun = JSON.parse(sessionStorage.getItem("oidc") ?? "{}");
  sessionStorage.removeItem("oidc");
  history.replaceState(null, "", here() + (begun.back ?? ""));
  if (told.get("state") !== begun.state) throw new Error("This login was not started in this tab.");
  if (told.has("error"))
    throw new Error(`The issuer rejected the login: ${told.get("error_description") ?? told.get("error")}`);
  const exchange = new URLSearchParams({
    grant_type: "authorization_code",
    code: told.get("code") ?? "",
    client_id: begun.clientId,
    redirect_uri: here(),
    code_verifier: begun.verifier,
  });
  const { id_token } = await ofIssuer(begun.endpoint, exchange);
  const claims = JSON.parse(atob(id_token?.split(".")[1].replace(/-/g, "+").replace(/_/g, "/") ?? btoa("{}")));
  if (claims.nonce !== begun.nonce) throw new Error("The issuer's token does not belong to this login.");
  keepLogin(id_token);
}

/** Completes a login from the page's URL, if it has one, or takes that of another tab. */
export async function arrive() {
  const told = new URLSearchParams(location.search);
  if (told.has("state")) return comeBack(told);
  if (!location.hash.startsWith("#login=")) return borrowLogin();
  const code = location.hash.slice("#login=".length);
  history.replaceState(null, "", here());
  keepLogin((await call<Session>("redeem", { method: "POST", body: code, type: "text/plain" })).token);
}

export async function logOut() {
  if (token()) await call("api/login", { method: "DELETE" }).catch(() => {});
  endLoginInAllTabs();
  sessionStorage.clear();
  location.replace(here());
}
