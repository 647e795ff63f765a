// API requests as the logged-in user. The token stays in session storage and is sent in a header, so no other page can use it.

/** An object of the Kubernetes API, or a part of one. Orlop's own responses have types in responses.ts. */
export type Json = any;
export type Query = Record<string, string | number | undefined>;

export class ApiError extends Error {
  constructor(
    readonly code: number,
    message: string,
    readonly causes: { reason?: string; message?: string }[] = [],
  ) {
    super(message);
  }
}

export const hasCode = (error: unknown, ...codes: number[]) => error instanceof ApiError && codes.includes(error.code);

export const token = () => sessionStorage.getItem("token");

export function withQuery(path: string, query: Query = {}) {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== "");
  return given.length ? `${path}?${new URLSearchParams(given as string[][])}` : path;
}

export interface Options {
  method?: string;
  query?: Query;
  /** Strings and blobs are sent unchanged, and everything else as JSON. */
  body?: Json;
  type?: string;
  accept?: string;
  signal?: AbortSignal;
}

export async function request(path: string, { method, query, body, type, accept, signal }: Options = {}) {
  const headers: Record<string, string> = { Accept: accept ?? "application/json, */*" };
  if (token()) headers.Authorization = `Bearer ${token()}`;
  if (body !== undefined) headers["Content-Type"] = type ?? "application/json";
  if (body !== undefined && typeof body !== "string" && !(body instanceof Blob)) body = JSON.stringify(body);
  const response = await fetch(withQuery(path, query), { method, headers, body, signal, cache: "no-store" }).catch(
    () => {
      throw new ApiError(0, "The cluster is not responding.");
    },
  );
  if (response.ok) return response;
  const status = await response.json().catch(() => ({}));
  if (response.status === 401) dispatchEvent(new Event("unauthorized"));
  const message = status.message ?? `The request failed with status ${response.status}.`;
  throw new ApiError(response.status, message, status.details?.causes);
}

export const call = async <T = Json>(path: string, options?: Options): Promise<NoInfer<T>> =>
  (await request(path, options)).json();

export const MANAGER = { fieldManager: "orlop-dashboard" };

export const patch = (path: string, body: Json, kind = "merge", query: Query = {}) =>
  call(path, { method: "PATCH", type: `application/${kind}-patch+json`, body, query: { ...MANAGER, ...query } });

/** Streams the lines of a response. A line longer than `longest` is split. */
export async function* lines(response: Response, longest = 32 << 20) {
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) break;
      const parts = value.split("\n");
      parts[0] = rest + parts[0];
      rest = parts.pop()!;
      if (rest.length > longest) [parts[parts.length], rest] = [rest, ""];
      yield* parts;
    }
    if (rest) yield rest;
  } finally {
    reader.cancel().catch(() => {});
  }
}

export const sleep = (milliseconds: number) => new Promise((resolve) => setTimeout(resolve, milliseconds));

export const base64url = (bytes: Uint8Array | string) =>
  btoa(String.fromCharCode(...(typeof bytes === "string" ? new TextEncoder().encode(bytes) : bytes)))
    .replace(/\+/g, "-")
    .replace(/\//g, "_")
    .replace(/=/g, "");

export const random = () => base64url(crypto.getRandomValues(new Uint8Array(32)));

const loaded: Record<string, Promise<Json>> = {};

/** Loads a part of the dashboard that the first view does not need. */
export const load = <T>(name: "editor" | "terminal" | "queues" | "devices"): Promise<T> =>
  (loaded[name] ??= new Promise((resolve, reject) => {
    const script = document.createElement("script");
    script.src = `${name}.js`;
    script.onload = () => resolve((window as Json)[`orlop-${name}`]);
    script.onerror = () => {
      delete loaded[name];
      reject(new Error(`Cannot load the ${name}.`));
    };
    document.head.append(script);
  }));
