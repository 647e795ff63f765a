// A shell in a container, over Kubernetes' WebSocket protocol: the first byte of a message names its stream.
import { useEffect, useRef, useState } from "preact/hooks";
import { base64url, call, load, token, type Json } from "../api";
import { known, pathOfObject } from "../resources";
import type { Screen } from "../terminal";
import { Problem } from "../ui";

const [INPUT, OUTPUT, STATUS, SIZE] = [0, 1, 3, 4];
const SHELL = ["sh", "-c", "export TERM=xterm-256color; command -v bash >/dev/null && exec bash; exec sh"];

/** Finds the reason for a failed WebSocket, which browsers do not report. */
async function whyNot({ metadata: { namespace, name } }: Json) {
  const resourceAttributes = { verb: "create", resource: "pods", subresource: "exec", namespace, name };
  const body = { spec: { resourceAttributes } };
  const { status } = await call("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", { method: "POST", body });
  return new Error(
    status.allowed
      ? "The container is not running, or its node is not responding."
      : "You do not have permission to create pods/exec here.",
  );
}

function Session({ pod, container, command, reader }: Json) {
  const box = useRef<HTMLDivElement>(null);
  const [state, setState] = useState<string | Error>("Connecting…");
  useEffect(() => {
    let [isGone, end] = [false, () => {}];
    load<Screen>("terminal").then((open) => {
      if (isGone) return;
      const query = new URLSearchParams({ container, stdin: "true", stdout: "true", tty: "true" });
      for (const word of command) query.append("command", word);
      const protocols = ["v5.channel.k8s.io", "v4.channel.k8s.io"];
      if (token()) protocols.push(`base64url.bearer.authorization.k8s.io.${base64url(token()!)}`);
      const socket = new WebSocket(
        `wss://${location.host}${pathOfObject(known("pods"), pod)}/exec?${query}`,
        protocols,
      );
      socket.binaryType = "arraybuffer";
      const send = (stream: number, text: string) =>
        socket.readyState === socket.OPEN && socket.send(new TextEncoder().encode(String.fromCharCode(stream) + text));
      const screen = open(box.current!, reader);
      const resize = () => send(SIZE, JSON.stringify({ Width: screen.cols, Height: screen.rows }));
      screen.onData((text) => send(INPUT, text));
      screen.onResize(resize);
      let ending: string | Error | undefined;
      socket.onopen = () => {
        ending = new Error("The connection was lost.");
        setState("Connected. Shift+Tab leaves the terminal.");
        resize();
        screen.focus();
      };
      socket.onmessage = ({ data }) => {
        const [stream, bytes] = [new Uint8Array(data)[0], new Uint8Array(data).subarray(1)];
        if (stream === OUTPUT) screen.write(bytes);
        if (stream !== STATUS || !bytes.length) return;
        const { status, message } = JSON.parse(new TextDecoder().decode(bytes));
        ending = status === "Success" ? "The command exited." : new Error(message);
      };
      socket.onclose = async () => isGone || setState(ending ?? (await whyNot(pod).catch((error) => error)));
      end = () => (socket.close(), screen.dispose());
    }, setState);
    return () => {
      isGone = true;
      end();
    };
  }, []);
  return (
    <>
      <div class="console terminal">
        <div ref={box} />
      </div>
      {state instanceof Error ? (
        <Problem error={state} />
      ) : (
        <p class="muted" role="status">
          {state}
        </p>
      )}
    </>
  );
}

/** The terminal opens only on a click, never from a URL, which anyone could send to the user. */
export function Terminal({ pod }: { pod: Json }) {
  const [session, setSession] = useState<Json>();
  const submit = (event: Event) => {
    event.preventDefault();
    const { container, command, reader } = Object.fromEntries(new FormData(event.target as HTMLFormElement)) as Json;
    setSession({ id: Date.now(), container, reader: !!reader, command: command.match(/\S+/g) ?? SHELL });
  };
  const { containers, initContainers = [], ephemeralContainers = [] } = pod.spec;
  return (
    <>
      <form class="row" onSubmit={submit}>
        <select name="container" aria-label="Container">
          {[...containers, ...initContainers, ...ephemeralContainers].map(({ name }) => (
            <option>{name}</option>
          ))}
        </select>
        <input name="command" aria-label="Command" placeholder="bash, or sh" autocapitalize="off" />
        <label class="row">
          <input name="reader" type="checkbox" /> Screen reader mode
        </label>
        <button class="primary">Connect</button>
      </form>
      {session && <Session key={session.id} pod={pod} {...session} />}
    </>
  );
}
