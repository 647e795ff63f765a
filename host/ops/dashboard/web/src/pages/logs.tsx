// The logs of several containers, merged by timestamp.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { hasCode, lines, request, sleep, type Json } from "../api";
import { useFollowed, useList, type Selection } from "../live";
import { known, pathOfObject } from "../resources";
import { download, Loaded, Problem } from "../ui";

const KEPT = 5000;
const STREAMS = 30;
/** The maximum length of a line, in characters. */
const LONGEST = 16_384;

interface Line {
  id: number;
  /** Sorts lexicographically. */
  time: string;
  source: string;
  text: string;
}

let counter = 0;

function lineOf(source: string, raw: string, before: string): Line {
  const [head = "", second, fraction = ""] = raw.match(/^(\d{4}-\S{14})(?:\.(\d+))?Z /) ?? [];
  const text = raw.slice(head.length, LONGEST).replace(/\x1b\[[0-9;?]*[A-Za-z]/g, "");
  return { id: counter++, time: head ? `${second}.${fraction.padEnd(9, "0")}Z` : before, source, text };
}

function add(all: Line[], line: Line) {
  let at = all.length;
  while (at && all[at - 1].time > line.time) at--;
  all.splice(at, 0, line);
  if (all.length > KEPT * 1.2) all.splice(0, all.length - KEPT);
}

function View({ all, isNamed }: { all: Line[]; isNamed?: boolean }) {
  const [filter, setFilter] = useState("");
  const [hasTimes, setTimes] = useState(false);
  const [box, follows] = [useRef<HTMLDivElement>(null), useRef(true)];
  const hues = useRef(new Map<string, number>()).current;
  const hue = (source: string) => hues.get(source) ?? hues.set(source, (180 + hues.size * 137) % 360).get(source);
  const shown = all.filter(({ source, text }) => `${source} ${text}`.toLowerCase().includes(filter.toLowerCase()));
  useLayoutEffect(() => void (follows.current && box.current!.scrollTo(0, box.current!.scrollHeight)));
  const onScroll = () => {
    const { scrollHeight, scrollTop, clientHeight } = box.current!;
    follows.current = scrollHeight - scrollTop - clientHeight < 40;
  };
  const save = () => download("log.txt", new Blob(shown.map((l) => `${l.time} ${l.source} ${l.text}\n`)));
  return (
    <>
      <div class="row">
        <input
          type="search"
          aria-label="Filter lines"
          placeholder="Filter lines…"
          onInput={(event) => setFilter(event.currentTarget.value)}
        />
        <label class="row">
          <input type="checkbox" onChange={() => setTimes(!hasTimes)} /> Times
        </label>
        <button onClick={save}>Save</button>
      </div>
      <div ref={box} class="console log" role="log" aria-live="off" aria-label="Log" tabIndex={0} onScroll={onScroll}>
        {shown.slice(-1000).map(({ id, time, source, text }) => (
          <div key={id}>
            {hasTimes && <span class="time">{time.slice(11, 23)} </span>}
            {isNamed && <span style={{ color: `hsl(${hue(source)} 75% 75%)` }}>{source} </span>}
            {text}
          </div>
        ))}
        {!shown.length && <div class="time">No lines yet.</div>}
      </div>
    </>
  );
}

/** Follows one run of one container, and resumes after a lost connection. Renders nothing. */
function Stream({ path, container, source, previous, tell }: Json) {
  const { error } = useFollowed([], async (show, signal) => {
    for (let last = ""; !signal.aborted; await sleep(2000)) {
      const seen = last;
      const from = seen ? { sinceTime: `${seen.slice(0, 19)}Z` } : { tailLines: 200 };
      const query = { container, timestamps: "true", [previous ? "previous" : "follow"]: "true", ...from };
      try {
        const response = await request(`${path}/log`, { query, signal });
        show({});
        for await (const raw of lines(response, LONGEST)) {
          const line = lineOf(source, raw, last);
          if (line.time <= seen) continue;
          last = line.time;
          tell(line);
        }
        if (previous || !tell()) return;
      } catch (error) {
        show({ error: error as Error });
        if (hasCode(error, 401, 403, 404) || previous) return;
      }
    }
  });
  return <Problem error={error && new Error(`${source}: ${error.message}`)} />;
}

function Merged({ pods, container, previous }: Json) {
  const all = useRef<Line[]>([]).current;
  const redraw = useRef(() => {});
  useFollowed([], async (show) => (redraw.current = () => show({})));
  const streams = pods.flatMap((pod: Json) => {
    const statuses = [...(pod.status?.initContainerStatuses ?? []), ...(pod.status?.containerStatuses ?? [])];
    return statuses
      .filter(({ name }) => !container || name === container)
      .filter(({ state, lastState }) => lastState?.terminated || (!previous && !state?.waiting))
      .map(({ name, state, restartCount }) => ({
        key: `${pod.metadata.uid}/${name}/${restartCount}`,
        path: pathOfObject(known("pods"), pod),
        container: name,
        source:
          [pods.length > 1 && pod.metadata.name, statuses.length > 1 && name].filter(Boolean).join("/") ||
          pod.metadata.name,
        runs: !!state?.running,
      }));
  });
  const running = useRef(new Set<string>());
  running.current = new Set(streams.filter((s: Json) => s.runs).map((s: Json) => s.key));
  const tell = (key: string) => (line?: Line) => {
    if (line) add(all, line);
    redraw.current();
    return running.current.has(key);
  };
  return (
    <>
      <View all={all} isNamed={streams.length > 1} />
      {streams.length > STREAMS && <p class="muted">The first {STREAMS} containers are followed.</p>}
      {streams.slice(0, STREAMS).map(({ key, ...stream }: Json) => (
        <Stream key={key} {...stream} previous={previous} tell={tell(key)} />
      ))}
    </>
  );
}

export function Logs({ pods }: { pods: Json[] }) {
  const [container, setContainer] = useState("");
  const [previous, setPrevious] = useState(false);
  const names = pods.flatMap(({ spec }) => [...(spec.initContainers ?? []), ...spec.containers].map((c) => c.name));
  return (
    <div class="logs">
      <div class="row">
        <select aria-label="Container" onChange={(event) => setContainer(event.currentTarget.value)}>
          <option value="">All containers</option>
          {[...new Set(names)].map((name) => (
            <option key={name}>{name}</option>
          ))}
        </select>
        <label class="row">
          <input type="checkbox" onChange={() => setPrevious(!previous)} /> Previous container
        </label>
      </div>
      <Merged key={`${container}/${previous}`} {...{ pods, container, previous }} />
    </div>
  );
}

/** Pods that are created later are added. */
export function LogsOfPods({ selection }: { selection: Selection }) {
  const live = useList(known("pods"), { ...selection, limit: STREAMS });
  return (
    <Loaded live={live}>
      {({ items, next }) => (
        <>
          {next && <p class="muted">The first {STREAMS} pods are followed. Filter the pod list to choose others.</p>}
          <Logs pods={items} />
        </>
      )}
    </Loaded>
  );
}

export function PluginLog({ plugin }: { plugin: Json }) {
  const live = useFollowed<Line[]>([], async (show, signal) => {
    const value: Line[] = [];
    const response = await request(`${pathOfObject(known("plugins"), plugin)}/log`, {
      query: { follow: "true" },
      signal,
    });
    show({ value });
    for await (const raw of lines(response, LONGEST)) {
      add(value, lineOf("", raw, value.at(-1)?.time ?? ""));
      show({ value });
    }
  });
  return (
    <Loaded live={live}>
      {(all) => (
        <div class="logs">
          <View all={all} />
        </div>
      )}
    </Loaded>
  );
}
