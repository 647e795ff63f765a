// Live data: a page of a list, one object, or a polled response.
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { base64url, call, hasCode, lines, ApiError, request, sleep, type Json, type Options } from "./api";
import { pathOf, type Resource } from "./resources";

export interface Live<T> {
  value?: T;
  /** If there is also a value, it is the last known state. */
  error?: Error;
}

/** `pause` is the minimum time since the last rendering, in milliseconds. */
type Show<T> = (state: Live<T>, pause?: number) => void;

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
    const show: Show<T> = (news, pause = 200) => {
      latest = { value: latest.value, ...news };
      if (!isDue) setTimeout(draw, Math.max(0, drawn + pause - Date.now()));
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

export const usePolled = <T>(path: string, query: Options["query"], pause: (value: T) => number) =>
  useRounds<T>([path, query], async (show, signal) => {
    const value = await call<T>(path, { query, signal });
    show({ value });
    return pause(value);
  });

/** Keeps the last value while another query is loading, so that the page is not rebuilt and loses no input. */
export function useKept<T>(live: Live<T>): Live<T> {
  const last = useRef<T | undefined>(undefined);
  last.current = live.value ?? last.current;
  return { ...live, value: last.current };
}

/**
 * Polls `ask` with the current `input`, unless that is undefined: every `pause` milliseconds, and soon after the input
 * changes or the response is null. The last response stays meanwhile. A slow request is repeated less often.
 */
export function useLatest<I, T>(
  input: () => I | undefined,
  pause: number,
  ask: (input: I, signal: AbortSignal) => Promise<T>,
) {
  const current = useRef(input);
  current.current = input;
  return useFollowed<T>([], async (show, signal) => {
    for (let asked, due = 0; !signal.aborted; await sleep(100)) {
      const now = current.current();
      const [id, began] = [JSON.stringify(now), Date.now()];
      if (now === undefined || (asked && document.hidden) || (id === asked && began < due)) continue;
      const state: Live<T> = await ask(now, signal).then(
        (value) => ({ value }),
        (error) => ({ value: undefined, error }),
      );
      show(state);
      asked = id;
      due = state.value === null ? 0 : began + Math.max(pause, 5 * (Date.now() - began));
      await sleep(400);
    }
  });
}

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
  /** What to keep of a row's object besides its name. Setting it makes the server send whole objects. */
  digest?: (object: Json) => Json;
}

export const TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io";
/** The API cannot sort or match parts of names, so those need the whole list, up to this many objects. */
export const WHOLE = 20_000;
/** A long list is read in requests of this many objects. */
const CHUNK = 1000;

/** A continue token without a revision reads the current state, so that a page can have a URL. */
export const continueAfter = (key?: string) =>
  key && base64url(JSON.stringify({ v: "meta.k8s.io/v1", rv: -1, start: `${key}\0` }));

export interface Page {
  items: Json[];
  columns: Json[];
  /** The key after which the next page begins. */
  next?: string;
  remaining?: number;
  /** More items of this page are being read. */
  isPartial?: boolean;
}

export const keyOf = ({ metadata }: Json): string =>
  (metadata.namespace ? `${metadata.namespace}/` : "") + metadata.name;

/** One page of a list. Only its objects are held, whatever the size of the cluster. */
export function useList(resource: Resource, selection: Selection) {
  const { namespace, labels, fields, after = "", limit = 50, asTable, digest } = selection;
  const row = ({ cells, object }: Json) => {
    const { name, namespace, uid, creationTimestamp } = object.metadata;
    return { ...digest?.(object), metadata: { name, namespace, uid, creationTimestamp }, cells };
  };
  const rows = (table: Json): Json[] => (table.rows ?? []).map(row);
  let isFirstRound = true;
  return useRounds<Page>([resource, selection], async (show, signal) => {
    const [path, accept] = [pathOf(resource, namespace), asTable ? TABLE : undefined];
    const query = { labelSelector: labels, fieldSelector: fields, includeObject: digest && "Object" };
    const [items, started] = [new Map<string, Json>(), Date.now()];
    let [list, from]: [Json, string?] = [undefined, continueAfter(after)];
    const draw = (rest: Partial<Page>) => {
      // The items are put in order only if they are rendered, and not for each event.
      let ordered: Json[];
      const value = {
        ...rest,
        columns: list.columnDefinitions ?? [],
        get items() {
          return (ordered ??= [...items.keys()].sort().map((key) => items.get(key)));
        },
      };
      show({ value }, 200 + items.size / 20);
    };
    do {
      if (items.size && isFirstRound) draw({ isPartial: true, remaining: list.metadata.remainingItemCount });
      list = await call(path, { accept, signal, query: { ...query, limit: Math.min(CHUNK, limit), continue: from } });
      for (const item of asTable ? rows(list) : list.items) items.set(keyOf(item), item);
      from = list.metadata.continue;
    } while (from && items.size < limit);
    isFirstRound = false;
    const next = from ? [...items.keys()].at(-1) : undefined;
    const rest = { next, remaining: list.metadata.remainingItemCount };
    draw(rest);
    const [{ resourceVersion }, began] = [list.metadata, Date.now()];
    let others = 0;
    const pause = await watch(path, { accept, signal, query: { ...query, resourceVersion } }, (type, object) => {
      const [item] = asTable ? rows(object) : [object];
      const key = item && keyOf(item);
      // A watch covers all pages. If the other pages change often, polling a short page is cheaper.
      if (!key || key <= after || (next && key > next))
        return limit <= CHUNK && ++others > 30 + (Date.now() - began) / 100 ? 4000 : 0;
      if (type === "DELETED") items.delete(key);
      else items.set(key, item);
      draw(rest);
      return items.size > 2 * limit || (next && items.size < limit / 2) ? 500 : 0;
    });
    return Math.max(pause, limit > CHUNK ? 3 * (began - started) : 0);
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
