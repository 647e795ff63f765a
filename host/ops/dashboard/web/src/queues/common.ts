// The addresses, times and durations of the Queues page.
import type { Query } from "../api";
import type { Job, QueuePlan } from "../responses";
import { withQuery } from "../shared";

/** The response of `api/queues`, with the page's query and its namespace. */
export interface View {
  data: QueuePlan;
  query: Query;
  namespace: string;
  /** The phase that the table of jobs shows, or empty. */
  phase: string;
  /** Requests the jobs again, with other parameters. */
  list: (changes: Query) => void;
}

export const pageWith = ({ query }: View, changes: Query) => withQuery("#/queues", { ...query, ...changes });
export const keyOf = ({ namespace, name }: Job) => `${namespace}/${name}`;

export const [SECOND, MINUTE, HOUR, DAY] = [1e3, 60e3, 3600e3, 86400e3];
const UNITS: Record<string, number> = { d: DAY, h: HOUR, m: MINUTE, s: SECOND, ms: 1 };

/** Parses a time limit such as `1d12h` into milliseconds. No limit is Infinity. */
export const limitOf = ({ timeLimit }: Job): number =>
  timeLimit
    ? [...timeLimit.matchAll(/([\d.]+)(ms|[dhms])/g)].reduce((sum, [, n, u]) => sum + Number(n) * UNITS[u], 0)
    : 1 / 0;

/** Shows the two largest units. */
export function duration(milliseconds: number) {
  if (milliseconds < SECOND) return "0s";
  const units = Object.entries(UNITS).slice(0, -1);
  const at = units.findIndex(([, size]) => milliseconds >= size);
  const [[symbol, size], next] = [units[at], units[at + 1]];
  const rest = next && Math.floor((milliseconds % size) / next[1]);
  return Math.floor(milliseconds / size) + symbol + (rest ? rest + next[0] : "");
}

export const relative = (time: number, now: number) =>
  time - now >= SECOND ? `in ${duration(time - now)}` : now - time >= SECOND ? `${duration(now - time)} ago` : "now";
