// The plan as a timeline, with a row for each advance reservation and job.
import type { Job } from "../responses";
import { Card, number, objectPage, useState } from "../shared";
import { DAY, HOUR, keyOf, limitOf, MINUTE, pageWith, relative, type View } from "./common";

/** How far each scale looks ahead. With 0, it fits the plan. */
const SCALES = { Fit: 0, Hour: HOUR, Day: DAY, Week: 7 * DAY };
const STEPS = [
  ...[1, 2, 5, 10, 15, 30].map((n) => n * MINUTE),
  ...[1, 2, 3, 6, 12].map((n) => n * HOUR),
  ...[1, 2, 7, 14].map((n) => n * DAY),
];
const KINDS = { running: "Running", reserved: "Reserved", expected: "Expected", window: "Advance reservation" };

interface Bar {
  kind: keyof typeof KINDS;
  start: number;
  /** Infinity if there is no time limit. */
  end: number;
}

interface Row {
  name: string;
  note: string;
  href: string;
  isSelected?: boolean;
  bars: Bar[];
  /** When the reserved capacity is free at the latest. */
  freeBy?: number;
}

function barsOf(job: Job, now: number) {
  const [bars, limit] = [[] as Bar[], limitOf(job)];
  const [started, expected] = [job.startTime, job.expectedStartTime ?? job.reservationTime].map((time = "") =>
    Date.parse(time),
  );
  if (job.runningPods && started) bars.push({ kind: "running", start: started, end: Math.max(now, started + limit) });
  const start = Math.max(now, expected);
  if (job.waitingPods && start) bars.push({ kind: job.reserved ? "reserved" : "expected", start, end: start + limit });
  return bars;
}

const describe = ({ kind, start, end }: Bar, now: number) =>
  `${KINDS[kind]}: start ${relative(start, now)}, ${isFinite(end) ? `end ${relative(end, now)}` : "no time limit"}`;

/** Round times in the browser's time zone. */
function ticks(from: number, to: number) {
  const step = STEPS.find((step) => (to - from) / step <= 5) ?? STEPS.at(-1)!;
  const offset = new Date(from).getTimezoneOffset() * MINUTE;
  const format: Intl.DateTimeFormatOptions =
    step >= DAY ? { month: "short", day: "numeric" } : { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
  const all = [];
  for (let time = Math.ceil((from - offset) / step) * step + offset; time < to; time += step) {
    const isMidnight = step < DAY && (time - offset) % DAY === 0;
    all.push({ time, text: new Date(time).toLocaleString("en", isMidnight ? { weekday: "short" } : format) });
  }
  return all;
}

export function Timeline({ view }: { view: View }) {
  const { data, query, namespace } = view;
  const [scale, setScale] = useState(0);
  const now = Date.parse(data.now);
  const jobs = data.timeline.map((job) => ({
    name: job.owner.name || job.name,
    note: namespace ? "" : job.namespace,
    href: pageWith(view, { job: keyOf(job) }),
    isSelected: keyOf(job) === query.job,
    bars: barsOf(job, now),
    freeBy: job.reserved && job.reservationTime ? Math.max(now, Date.parse(job.reservationTime)) : undefined,
  }));
  const reservations = data.reservations.map(({ name, isMaintenance, windows }) => ({
    name,
    note: isMaintenance ? "maintenance" : "",
    href: objectPage({ group: "orlop.dev", name: "advancereservations" }, { name }),
    bars: windows.map(({ start, end }): Bar => ({
      kind: "window",
      start: Date.parse(start),
      end: Date.parse(end),
    })),
  }));
  if (!jobs.length && !reservations.length) return null;

  const fitted: Bar[] = jobs.length ? jobs.flatMap(({ bars }) => bars) : reservations.map(({ bars }) => bars[0]);
  const times = [...fitted.flatMap(({ start, end }) => [start, end]), ...jobs.map(({ freeBy }) => freeBy || 0)];
  const ahead = scale || Math.min(30 * DAY, 1.1 * (Math.max(now + 5 * MINUTE, ...times.filter(isFinite)) - now));
  const [from, to] = [now - ahead / 5, now + ahead];
  const percent = (time: number) => Math.max(0, Math.min(100, (100 * (time - from)) / (to - from)));
  const at = (time: number) => ({ left: `${percent(time)}%` });
  const marks = ticks(from, to);
  const row = ({ name, note, href, isSelected, bars, freeBy = 0 }: Row) => {
    const visible = bars.filter(({ start }) => start < to);
    return (
      <li key={href} class={isSelected ? "selected" : ""}>
        <a href={href} title={`${name} ${note}`}>
          {name} <span class="muted">{note}</span>
        </a>
        <div class="track">
          {marks.map(({ time }) => (
            <i style={at(time)} />
          ))}
          {visible.map((bar) => (
            <span
              role="img"
              class={`span ${bar.kind} ${bar.end > to ? "open" : ""}`}
              style={{ ...at(bar.start), right: `${100 - percent(bar.end)}%` }}
              aria-label={describe(bar, now)}
              title={describe(bar, now)}
            />
          ))}
          {freeBy > 0 && freeBy < to && (
            <b
              role="img"
              style={at(freeBy)}
              title={`The reserved capacity is free ${relative(freeBy, now)} at the latest`}
            />
          )}
          {!visible.length && (
            <small>{bars.length ? `starts ${relative(bars[0].start, now)} →` : "reserved, start unknown"}</small>
          )}
          <i class="now" style={at(now)} />
        </div>
      </li>
    );
  };
  const { Running = 0, Terminating = 0, Waiting = 0 } = data.phases;
  const omitted = Running + Terminating + Waiting - jobs.length;
  const scales = (
    <div class="switch" role="group" aria-label="Time scale">
      {Object.entries(SCALES).map(([title, length]) => (
        <button aria-pressed={length === scale} onClick={() => setScale(length)}>
          {title}
        </button>
      ))}
    </div>
  );
  return (
    <Card title="Plan" side={scales}>
      <div class="timeline">
        <div class="axis" aria-hidden="true">
          <strong style={at(now)}>now</strong>
          {marks.map(({ time, text }) => {
            const isClear =
              Math.abs(percent(time) - percent(now)) > (innerWidth < 800 ? 16 : 5) && Math.abs(percent(time) - 50) < 45;
            return isClear && <span style={at(time)}>{text}</span>;
          })}
        </div>
        <ul class="bare" aria-label="Timeline">
          {[...reservations, ...jobs].map(row)}
        </ul>
      </div>
      <div class="key muted">
        {Object.entries(KINDS).map(([kind, title]) => (
          <div>
            <span class={`span ${kind}`} /> {title}
          </div>
        ))}
        <div>
          <b /> Latest reserved start
        </div>
      </div>
      <p class="muted">
        A job's bar ends at its time limit.
        {omitted > 0 && ` Not shown: ${number(omitted)} more that end or start later, or have no expected start.`}
      </p>
    </Card>
  );
}
