// The logs of several containers, merged by timestamp.
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { pieces, type Pen, type Piece } from "../ansi";
import { hasCode, lines, request, sleep, type Json } from "../api";
import { hasWords } from "../filter";
import { useFollowed, useList, WHOLE, type Selection } from "../live";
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
  /** Without escape sequences. */
  text: string;
  pieces: Piece[];
}

let counter = 0;

function lineOf(source: string, raw: string, before: string, pen: Pen): Line {
  const [head = "", second, fraction = ""] = raw.match(/^(\d{4}-\S{14})(?:\.(\d+))?Z /) ?? [];
  const all = pieces(raw.slice(head.length, LONGEST), pen);
  const time = head ? `${second}.${fraction.padEnd(9, "0")}Z` : before;
  return { id: counter++, time, source, text: all.map(({ text }) => text).join(""), pieces: all };
}

function add(all: Line[], line: Line) {
  let at = all.length;
  while (at && all[at - 1].time > line.time) at--;
  all.splice(at, 0, line);
  if (all.length > KEPT * 1.2) all.splice(0, all.length - KEPT);
}

/** Preact skips an element that it has seen before, so each line is built once. */
const built = new WeakMap<Line, ComponentChildren>();

function content(line: Line) {
  const piece = ({ text, style }: Piece) => (style ? <span style={style}>{text}</span> : text);
  if (!built.has(line)) built.set(line, <span>{line.pieces.map(piece)}</span>);
  return built.get(line);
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
        {shown.slice(-1000).map((line) => (
          <div key={line.id}>
            {hasTimes && <span class="time">{line.time.slice(11, 23)} </span>}
            {isNamed && <span style={{ color: `hsl(${hue(line.source)} 75% 75%)` }}>{line.source} </span>}
            {content(line)}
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
    const pen = {};
    for (let last = ""; !signal.aborted; await sleep(2000)) {
      const seen = last;
      const from = seen ? { sinceTime: `${seen.slice(0, 19)}Z` } : { tailLines: 200 };
      const query = { container, timestamps: "true", [previous ? "previous" : "follow"]: "true", ...from };
      try {
        const response = await request(`${path}/log`, { query, signal });
        show({});
        for await (const raw of lines(response, LONGEST)) {
          const line = lineOf(source, raw, last, pen);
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

/** What the logs need of a pod. */
function containersOf({ spec, status: { initContainerStatuses, containerStatuses } = {} }: Json) {
  const containers = [...(spec.initContainers ?? []), ...spec.containers].map(({ name }) => ({ name }));
  return { spec: { containers }, status: { initContainerStatuses, containerStatuses } };
}

/** Pods that are created later are added. */
export function LogsOfPods({ selection, words = [] }: { selection: Selection; words?: string[] }) {
  const limit = words.length ? WHOLE : STREAMS;
  const live = useList(known("pods"), { ...selection, limit, asTable: true, digest: containersOf });
  return (
    <Loaded live={live}>
      {({ items, next }) => {
        const pods = items.filter((pod) => hasWords(pod, words));
        return (
          <>
            {(next || pods.length > STREAMS) && (
              <p class="muted">The first {STREAMS} pods are followed. Filter the pod list to choose others.</p>
            )}
            <Logs key={words.join()} pods={pods.slice(0, STREAMS)} />
          </>
        );
      }}
    </Loaded>
  );
}

export function PluginLog({ plugin }: { plugin: Json }) {
  const live = useFollowed<Line[]>([], async (show, signal) => {
    const [value, pen]: [Line[], Pen] = [[], {}];
    const response = await request(`${pathOfObject(known("plugins"), plugin)}/log`, {
      query: { follow: "true" },
      signal,
    });
    show({ value });
    for await (const raw of lines(response, LONGEST)) {
      add(value, lineOf("", raw, value.at(-1)?.time ?? "", pen));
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
