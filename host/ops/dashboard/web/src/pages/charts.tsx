// Charts of the metrics that the masters keep for a month.
import { useState } from "preact/hooks";
import { usePolled } from "../live";
import type { MetricsHistory, Series } from "../responses";
import { Card } from "../ui";

const SERIES =
  "cluster_cpu,cluster_memory,pods_running,pods_pending,api_requests,api_latency_p99,nodes_ready,pods_scheduled";
const RANGES = ["1h", "6h", "24h", "7d", "30d"];

function withUnit(value: number, unit: string) {
  const short = (n: number) =>
    n.toLocaleString("en", n >= 100 ? { maximumFractionDigits: 0 } : { maximumFractionDigits: n >= 10 ? 1 : 2 });
  if (unit === "seconds") return value < 1 ? `${short(value * 1000)} ms` : `${short(value)} s`;
  if (unit !== "bytes") return short(value) + ({ per_second: "/s", cores: " cores" }[unit] ?? "");
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10));
  return `${short(value / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

function Chart({ series: { title, unit, values }, start, step }: { series: Series; start: number; step: number }) {
  const [pointed, point] = useState<number>();
  const top = Math.max(0, ...values.filter((value) => value !== null));
  const at = pointed ?? values.findLastIndex((value) => value !== null);
  const x = (index: number) => ((index * 100) / Math.max(1, values.length - 1)).toFixed(2);
  // A master that was down leaves a gap.
  const runs: number[][] = [];
  values.forEach((value, i) => {
    if (value === null) return;
    if (i === 0 || values[i - 1] === null) runs.push([]);
    runs.at(-1)!.push(i);
  });
  const line = (run: number[]) =>
    `M${run.map((i) => `${x(i)} ${(39 - (values[i]! * 35) / (top || 1)).toFixed(1)}`).join("L")}h0`;
  const move = (event: PointerEvent) => {
    const { left, width } = (event.currentTarget as Element).getBoundingClientRect();
    point(Math.round(((event.clientX - left) / width) * (values.length - 1)));
  };
  return (
    <figure class="chart">
      <figcaption>
        <span class="muted">{title}</span>
        <strong>{values[at] == null ? "–" : withUnit(values[at], unit)}</strong>
      </figcaption>
      <svg
        viewBox="0 0 100 40"
        preserveAspectRatio="none"
        aria-hidden="true"
        onPointerMove={move}
        onPointerLeave={() => point(undefined)}>
        <path class="area" d={runs.map((run) => `${line(run)}V40H${x(run[0])}z`).join("")} />
        <path d={runs.map(line).join("")} />
        {pointed !== undefined && <path class="cursor" d={`M${x(pointed)} 0V40`} />}
      </svg>
      <small class="muted">
        {pointed === undefined
          ? `highest ${withUnit(top, unit)}`
          : new Date((start + pointed * step) * 1000).toLocaleString()}
      </small>
    </figure>
  );
}

/** Renders nothing if the user cannot read the metrics. */
export function Charts() {
  const [range, setRange] = useState(RANGES[0]);
  const { value } = usePolled<MetricsHistory>("/metrics/history", { range, name: SERIES }, () => 15_000);
  const [last, setLast] = useState<MetricsHistory>();
  if (value && value !== last) setLast(value);
  if (!last) return null;
  // The few samples of a new cluster fill the whole width.
  const firsts = last.series.map(({ values }) => values.findIndex((value) => value !== null));
  const first = Math.min(...firsts.filter((at) => at >= 0));
  if (first === Infinity) return null;
  const start = last.start + first * last.step;
  const ranges = (
    <div class="switch" role="group" aria-label="Time">
      {RANGES.map((name) => (
        <button aria-pressed={name === range} onClick={() => setRange(name)}>
          {name}
        </button>
      ))}
    </div>
  );
  return (
    <Card
      title={`History since ${new Date(start * 1000).toLocaleString([], { dateStyle: "medium", timeStyle: "short" })}`}
      side={ranges}>
      <div class="tiles">
        {last.series.map((series) => (
          <Chart
            key={series.name}
            start={start}
            step={last.step}
            series={{ ...series, values: series.values.slice(first) }}
          />
        ))}
      </div>
    </Card>
  );
}
