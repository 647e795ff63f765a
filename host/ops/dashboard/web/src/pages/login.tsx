import { call, hasCode } from "../api";
import { useAnswer } from "../live";
import type { Issuer } from "../responses";
import { leaveFor } from "../session";
import { forgetLogin, keepLogin } from "../tabs";
import { Icon, Problem, useEvent, useWork } from "../ui";

export function Login({ error, onIn }: { error?: Error; onIn: () => void }) {
  const issuers = useAnswer<Issuer[]>([], async () => (await fetch("issuers.json")).json());
  const work = useWork();
  useEvent("hashchange", () => location.hash.startsWith("#login=") && location.reload());
  const submit = (event: Event) => {
    event.preventDefault();
    const token = String(new FormData(event.target as HTMLFormElement).get("token")).trim();
    work.run(async () => {
      if (!/^[!-~]+$/.test(token))
        throw new Error("Invalid token: it must contain only printable ASCII characters, without spaces.");
      keepLogin(token);
      await call("api/user").catch((error) => {
        forgetLogin();
        throw hasCode(error, 401) ? new Error("The cluster rejected this token.") : error;
      });
      onIn();
    });
  };
  return (
    <main class="login card stack">
      <h1 class="brand">
        <Icon name="logo" /> Log in to Orlop
      </h1>
      <Problem error={work.error ?? error} />
      {issuers.value?.map((issuer) => (
        <button class="primary" onClick={() => work.run(() => leaveFor(issuer))}>
          Log in with {new URL(issuer.url).host}
        </button>
      ))}
      <p>If you have a kubeconfig, this command opens the dashboard with your permissions:</p>
      <pre>orlop dashboard</pre>
      <form class="stack" onSubmit={submit}>
        <label class="field">
          Or paste a token
          <input name="token" type="password" autocomplete="off" required />
        </label>
        <button aria-busy={work.isBusy}>Log in</button>
      </form>
    </main>
  );
}
