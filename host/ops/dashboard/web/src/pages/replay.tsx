// Records a plugin's calls, and replays them against any of its revisions.
import { useEffect, useRef, useState } from "preact/hooks";
import { call, lines, request, type Json } from "../api";
import { known, pathOfObject } from "../resources";
import type { ReplayResult } from "../responses";
import { Badge, Card, download, Loaded, plural, Problem, useWork } from "../ui";
import { useRevisions } from "./plugin";

/** The maximum length of a recording, in characters. The server accepts 3 MiB of gzip. */
const MOST = 24 << 20;

const packed = (content: Blob) => new Response(content.stream().pipeThrough(new CompressionStream("gzip"))).blob();

export function Replay({ plugin }: { plugin: Json }) {
  const revisions = useRevisions(plugin);
  const [recording, setRecording] = useState<Blob>();
  const [calls, setCalls] = useState<number>();
  const [result, setResult] = useState<ReplayResult & { revision: string }>();
  const [recorder, player] = [useWork(), useWork()];
  const stop = useRef<AbortController | undefined>(undefined);
  useEffect(() => () => stop.current?.abort(), []);
  const begin = () => (setRecording(undefined), setResult(undefined), setCalls(undefined));
  const record = async () => {
    const { signal } = (stop.current = new AbortController());
    const path = `${pathOfObject(known("plugins"), plugin)}/recording`;
    begin();
    const response = await request(path, { method: "POST", query: { seconds: 120, calls: 2000 }, signal });
    const all: string[] = [];
    let [count, size] = [0, 0];
    setCalls(0);
    try {
      for await (const line of lines(response)) {
        if ((size += line.length) > MOST) break;
        all.push(`${line}\n`);
        if (line.startsWith('{"called"')) setCalls(++count);
      }
    } catch (error) {
      if (!signal.aborted) throw error;
    }
    if (!count)
      throw new Error(
        "No calls were recorded. Scheduler plugins, planners and controllers are called only on the master that holds their Lease.",
      );
    setRecording(await packed(new Blob(all)));
  };
  const open = async (file?: File) => {
    if (!file) return;
    begin();
    const [first, second] = new Uint8Array(await file.slice(0, 2).arrayBuffer());
    setRecording(first === 0x1f && second === 0x8b ? file : await packed(file));
  };
  const replay = (event: Event) => {
    event.preventDefault();
    const revision = String(new FormData(event.target as HTMLFormElement).get("revision"));
    setResult(undefined);
    player.run(async () => {
      const options = { method: "POST", query: { revision }, body: recording, type: "application/gzip" };
      setResult({ revision, ...(await call<ReplayResult>("api/replay", options)) });
    });
  };
  return (
    <>
      <Card title="Record">
        <p class="muted">
          Records the plugin's calls and responses, including Secrets, for two minutes or 2,000 calls. The data stays in
          this tab.
        </p>
        <div class="row">
          <button class="primary" onClick={() => (recorder.isBusy ? stop.current!.abort() : recorder.run(record))}>
            {recorder.isBusy ? "Stop" : "Record"}
          </button>
          <span role="status">{calls !== undefined && `${plural(calls, "call")} recorded`}</span>
          {recording && <button onClick={() => download(`${plugin.metadata.name}.jsonl.gz`, recording)}>Save</button>}
        </div>
        <label class="row">
          Or open a recording{" "}
          <input type="file" onChange={({ currentTarget: { files } }) => recorder.run(() => open(files?.[0]))} />
        </label>
        <Problem error={recorder.error} />
      </Card>
      <Card title="Replay">
        <Loaded live={revisions}>
          {(all) => (
            <form class="row" onSubmit={replay}>
              <select name="revision" aria-label="Revision">
                {all.map(({ number, stage, metadata }) => (
                  <option key={number} value={metadata.name}>
                    Revision {number} ({stage})
                  </option>
                ))}
              </select>
              <button class="primary" disabled={!recording || !all.length} aria-busy={player.isBusy}>
                Replay
              </button>
            </form>
          )}
        </Loaded>
        <Problem error={player.error} />
        <p role="status">
          {result && (
            <Badge
              state={`${result.revision} responds ${result.same ? "identically" : "differently"}`}
              tone={result.same ? "good" : "warn"}
            />
          )}
        </p>
        {result && <pre>{result.report}</pre>}
      </Card>
    </>
  );
}
