// Passes a login to new tabs. The token stays in each tab's session storage, so it is gone when the last tab closes.
// Only pages of this origin can use the channel and the lock, and the API server gives its origin to no other page.
import { random } from "./api";

const NAME = "orlop-login";
/** How long a new tab waits for a busy tab's response, in milliseconds. */
const TIMEOUT = 2000;
/** How many logouts are remembered for tabs that are not loaded at the time. */
const MAX_ENDED = 50;

const channel = new BroadcastChannel(NAME);
let release: (() => void) | undefined;
let focusedAt = Date.now();

/** The random IDs of the logins that the user ended. They are not secrets. */
const ended = (): string[] => localStorage.ended?.split(",") ?? [];

/** `id` is the same in all tabs that share the login. */
export function keepLogin(token: string, id = random()) {
  Object.assign(sessionStorage, { token, login: id });
}

export function forgetLogin() {
  sessionStorage.removeItem("token");
  sessionStorage.removeItem("login");
  release?.();
  release = undefined;
}

export function endLoginInAllTabs() {
  localStorage.ended = [sessionStorage.login, ...ended()].slice(0, MAX_ENDED).join();
  forgetLogin();
}

/**
 * Offers this tab's login to new tabs, if the API's `response` is sandboxed. Behind `kubectl proxy` it is not, and pages
 * of pods could ask for the token.
 */
export function offerLogin(response: Response) {
  if (release || !sessionStorage.token || !/\bsandbox\b/.test(response.headers.get("content-security-policy") ?? ""))
    return;
  const held = new Promise<void>((resolve) => (release = resolve));
  // The lock tells a new tab how many responses to wait for.
  navigator.locks?.request(NAME, { mode: "shared" }, () => held).catch(() => {});
}

/** Takes the login of the tab that was used last, if this tab has none. */
export async function borrowLogin() {
  if (ended().includes(sessionStorage.login)) forgetLogin();
  if (sessionStorage.token) return;
  const locks = await navigator.locks?.query().catch(() => {});
  const count = locks?.held?.filter(({ name }) => name === NAME).length;
  if (!count) return;
  const replies = new BroadcastChannel(random());
  const offers: { token: string; id: string; focusedAt: number }[] = [];
  await new Promise<void>((resolve) => {
    replies.onmessage = ({ data }) => offers.push(data) >= count && resolve();
    setTimeout(resolve, TIMEOUT);
    channel.postMessage(replies.name);
  });
  replies.close();
  const [latest] = offers.filter(({ id }) => !ended().includes(id)).sort((a, b) => b.focusedAt - a.focusedAt);
  if (latest) keepLogin(latest.token, latest.id);
}

channel.onmessage = ({ data }) => {
  if (!release) return;
  const replies = new BroadcastChannel(data);
  replies.postMessage({ token: sessionStorage.token, id: sessionStorage.login, focusedAt });
  replies.close();
};

for (const name of ["focus", "pointerdown", "keydown"]) addEventListener(name, () => (focusedAt = Date.now()));

for (const name of ["storage", "pageshow"])
  addEventListener(name, () => {
    if (!ended().includes(sessionStorage.login)) return;
    forgetLogin();
    location.reload();
  });
