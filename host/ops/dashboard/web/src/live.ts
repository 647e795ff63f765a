// Live data: a page of a list, one object, or a polled response.
import { useLayoutEffect, useState } from "preact/hooks";
import { base64url, call, hasCode, lines, ApiError, request, sleep, type Json, type Options } from "./api";
import { pathOf, type Resource } from "./resources";

export interface Live<T> {
  value?: T;
  /** If there is also a value, it is the last known state. */
  error?: Error;
}

type Show<T> = (state: Live<T>) => void;

/** Runs `follow` until `key` changes. A burst of changes is rendered five times a second. */
export function useFollowed<T>(key: unknown[], follow: (show: Show<T>, signal: AbortSignal) => Promise<unknown>) {
  const id = JSON.stringify(key);
  const [state, setState] = useState<Live<T> & { id?: string }>({});
  useLayoutEffect(() => {
    const stop = new AbortController();
    let [latest, isDue, drawn]: [Live<T>, boolean, number] = [{}, false, 0];
    const draw = () => {
      [isDue, drawn] = [false, Date.now()];
      if (!stop.signal.aborted) setState({ ...latest, id });
    };
    const show: Show<T> = (news) => {
      latest = { value: latest.value, ...news };
      if (!isDue) setTimeout(draw, Math.max(0, drawn + 200 - Date.now()));
      isDue = true;
    };
    follow(show, stop.signal).catch((error) => show({ error }));
    return () => stop.abort();
  }, [id]);
  return (state.id === id ? state : {}) as Live<T>;
}

/** Repeats `round`, which returns the milliseconds until the next run. */
function useRounds<T>(key: unknown[], round: (show: Show<T>, signal: AbortSignal) => Promise<number>) {
  return useFollowed<T>(key, async (show, signal) => {
    for (let failures = 0; !signal.aborted;) {
      try {
        await sleep(await round(show, signal));
        failures = 0;
      } catch (error) {
        const isKnown = error instanceof ApiError || !(error instanceof TypeError);
        show({ error: isKnown ? (error as Error) : new ApiError(0, "The connection to the cluster was lost.") });
        if (hasCode(error, 400, 401, 403)) return;
        await sleep(Math.min(10_000, 500 << Math.min(failures++, 5)));
      }
      while (document.hidden && !signal.aborted) await sleep(500);
    }
  });
}

export const useAnswer = <T = Json>(key: unknown[], ask: (signal: AbortSignal) => Promise<T>) =>
  useFollowed<T>(key, async (show, signal) => show({ value: await ask(signal) }));

export const usePolled = (path: string, query: Options["query"], pause: (value: Json) => number) =>
  useRounds<Json>([path, query], async (show, signal) => {
    const value = await call(path, { query, signal });
    show({ value });
    return pause(value);
  });

/** Reports changes until the watch ends or `tell` returns a delay. Returns the delay before the next list. */
async function watch(path: string, options: Options, tell: (type: string, object: Json) => number | void) {
  try {
    for await (const line of lines(await request(path, { ...options, query: { ...options.query, watch: 1 } }))) {
      const { type, object } = JSON.parse(line);
      const pause = type === "ERROR" ? 1000 : tell(type, object);
      if (pause) return pause;
    }
    return 1000;
  } catch (error) {
    // Poll if the user can read but not watch.
    if (hasCode(error, 403, 405)) return 5000;
    throw error;
  }
}

export interface Selection {
  namespace?: string;
  labels?: string;
  fields?: string;
  /** The key after which the page begins. */
  after?: string;
  limit?: number;
  /** Items are metadata and `cells`, in the columns that kubectl shows. */
  asTable?: boolean;
}

export interface Page {
  items: Json[];
  columns: Json[];
  /** The key after which the next page begins. */
  next?: string;
  remaining?: number;
}

export const keyOf = ({ metadata }: Json): string =>
  (metadata.namespace ? `${metadata.namespace}/` : "") + metadata.name;

/** One page of a list. Only its objects are held, whatever the size of the cluster. */
export function useList(resource: Resource, selection: Selection) {
  const { namespace, labels, fields, after = "", limit = 50, asTable } = selection;
  return useRounds<Page>([resource, selection], async (show, signal) => {
    const path = pathOf(resource, namespace);
    const accept = asTable ? "application/json;as=Table;v=v1;g=meta.k8s.io" : undefined;
    const query = { labelSelector: labels, fieldSelector: fields };
    // A continue token without a revision reads the current state, so that a page can have a URL.
    const from = after && base64url(JSON.stringify({ v: "meta.k8s.io/v1", rv: -1, start: `${after}\0` }));
    const list = await call(path, { accept, signal, query: { ...query, limit, continue: from } });
    const rows = (table: Json): Json[] => (table.rows ?? []).map(({ cells, object }: Json) => ({ ...object, cells }));
    const items = new Map<string, Json>((asTable ? rows(list) : list.items).map((item: Json) => [keyOf(item), item]));
    const next = list.metadata.continue ? [...items.keys()].at(-1) : undefined;
    const rest = { columns: list.columnDefinitions ?? [], next, remaining: list.metadata.remainingItemCount };
    const draw = () => show({ value: { ...rest, items: [...items.keys()].sort().map((key) => items.get(key)) } });
    draw();
    const [{ resourceVersion }, began] = [list.metadata, Date.now()];
    let others = 0;
    return watch(path, { accept, signal, query: { ...query, resourceVersion } }, (type, object) => {
      const [item] = asTable ? rows(object) : [object];
      const key = item && keyOf(item);
      // A watch covers all pages. If the other pages change often, polling this one is cheaper.
      if (!key || key <= after || (next && key > next)) return ++others > 30 + (Date.now() - began) / 100 ? 4000 : 0;
      if (type === "DELETED") items.delete(key);
      else items.set(key, item);
      draw();
      return items.size > 2 * limit || (next && items.size < limit / 2) ? 500 : 0;
    });
  });
}

export const useObject = (resource: Resource, namespace: string, name: string) =>
  useRounds<Json>([resource, namespace, name], async (show, signal) => {
    show({ value: await call(pathOf(resource, namespace, name), { signal }) });
    const query = { fieldSelector: `metadata.name=${name.replace(/[\\,=]/g, "\\$&")}` };
    return watch(pathOf(resource, namespace), { signal, query }, (type, value) => {
      show({ value, error: type === "DELETED" ? new ApiError(404, "The object was deleted.") : undefined });
    });
  });
