// HTTPS requests, which the host sends to an endpoint that the operator has granted.

import { QueryError } from "./errors";
import { ask } from "./rounds";
import { checkOptions, type Json, mapValues, toBytes, toJson, toText } from "./values";

export interface RequestOptions {
  params?: Record<string, string | number>;
  headers?: Record<string, string>;
  json?: unknown;
  body?: string | Uint8Array;
  /** Unless this is false, a status other than 2xx throws an `HttpError`. */
  check?: boolean;
}

export class Response {
  readonly status: number;
  readonly ok: boolean;
  /** The names are in lower case. */
  readonly headers: Record<string, string>;
  readonly body: Uint8Array;

  constructor(
    private readonly request: string,
    result: Json,
  ) {
    this.status = result.status;
    this.ok = this.status >= 200 && this.status < 300;
    this.headers = result.headers;
    this.body = Uint8Array.fromBase64(result.body);
  }

  text(): string {
    return toText(this.body);
  }

  json<T = any>(): T {
    try {
      return JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(this.body));
    } catch {
      throw new QueryError(`${this.request}: the response is not valid JSON`);
    }
  }
}

/** The status of a response is not 2xx. */
export class HttpError extends QueryError {
  constructor(
    request: string,
    readonly response: Response,
  ) {
    super(`${request}: status ${response.status}`);
  }
}

/** A server outside the cluster. Create it with `Plugin.endpoint`. */
export class Endpoint {
  constructor(readonly name: string) {}

  /** Sends a request to a path below the endpoint's URL. */
  request(method: string, url = "", options: RequestOptions = {}): Response {
    checkOptions(options, "params", "headers", "json", "body", "check");
    method = method.toUpperCase();
    // Errors appear in Events, so they omit the query string and the bodies.
    const summary = `${this.name}: ${method} ${url.split("?")[0] || "/"}`;
    const params = options.params && new URLSearchParams(mapValues(options.params, String)).toString();
    if (params) url += (url.includes("?") ? "&" : "?") + params;

    const headers = Object.fromEntries(Object.entries(options.headers ?? {}).map(([k, v]) => [k.toLowerCase(), v]));
    let body = toBytes(options.body ?? "");
    if (options.json !== undefined) {
      if (body.length) throw new TypeError("pass either `json` or `body`");
      body = toJson(options.json);
      headers["content-type"] ??= "application/json";
    }

    const https = { endpoint: this.name, method, url, headers, body: body.toBase64() };
    const response = new Response(summary, ask({ https }, ...Object.values(headers)));
    if (options.check !== false && !response.ok) throw new HttpError(summary, response);
    return response;
  }

  get(url?: string, options?: RequestOptions): Response {
    return this.request("GET", url, options);
  }

  head(url?: string, options?: RequestOptions): Response {
    return this.request("HEAD", url, options);
  }

  post(url?: string, options?: RequestOptions): Response {
    return this.request("POST", url, options);
  }

  put(url?: string, options?: RequestOptions): Response {
    return this.request("PUT", url, options);
  }

  patch(url?: string, options?: RequestOptions): Response {
    return this.request("PATCH", url, options);
  }

  delete(url?: string, options?: RequestOptions): Response {
    return this.request("DELETE", url, options);
  }
}
