// The steps of a controller's handler, which the host performs at once.

import { ApiError, QueryError } from "./errors";
import type { AnyResource, ApiObject, Manifest } from "./objects";
import { interrupt } from "./rounds";
import { fromJson, type Json, toJson } from "./values";

/** The interpreter converts the arguments and results of `orlop:handler/steps` according to their WIT types. */
export type HostSteps = Record<string, (...values: any[]) => any>;

export type Verb = "create" | "apply" | "merge-patch" | "strategic-merge-patch";

export const PROPAGATIONS = ["background", "foreground", "orphan"] as const;
export type Propagation = (typeof PROPAGATIONS)[number];

/** Fails for binary data in a field that holds text, which JSON would alter. */
export function encodeObject(obj: Json): Uint8Array {
  const text = obj.kind === "ConfigMap" ? obj.data : obj.stringData;
  for (const [key, value] of Object.entries(text ?? {})) {
    if (typeof value === "string" && !value.isWellFormed()) {
      throw new TypeError(`the value of ${key} is not text: store it with \`encodeData\``);
    }
  }
  return toJson(obj);
}

export class Steps {
  constructor(private readonly host: HostSteps) {}

  /** Answers a query in the form that `ask` takes. */
  answer({ get, list, image, https }: Json): unknown {
    if (get) {
      const found = this.perform("getObject", { ...get, plural: get.resource });
      return found ? fromJson(found) : null;
    }
    if (list) return this.perform("listObjects", { ...list, plural: list.resource }).map(fromJson);
    if (image) return this.perform("lookUpImage", image.reference, image.publicKeys);

    const headers = Object.entries(https.headers).map(([name, value]) => ({ name, value }));
    const response = this.perform("sendRequest", { ...https, headers, body: Uint8Array.fromBase64(https.body) });
    return {
      status: response.status,
      headers: Object.fromEntries(response.headers.map(({ name, value }: Json) => [name, value])),
      body: response.body.toBase64(),
    };
  }

  write(verb: Verb, resource: AnyResource, metadata: Manifest["metadata"], body: Json, uid = ""): ApiObject {
    const at = target(resource, metadata);
    return fromJson(this.perform("writeObject", verb, at, resource.subresource, uid, encodeObject(body)));
  }

  delete(resource: AnyResource, metadata: Manifest["metadata"], propagation: Propagation): void {
    this.perform("deleteObject", target(resource, metadata), metadata.uid ?? "", propagation);
  }

  event(warning: boolean, reason: string, message: string): void {
    this.perform("recordEvent", warning, reason, message);
  }

  private perform(step: string, ...values: unknown[]): any {
    try {
      return this.host[step](...values);
    } catch (error: any) {
      const { tag, val } = error?.payload ?? error;
      if (tag === "rejected") throw new ApiError(val.code, val.reason, val.message);
      if (tag === "failed") throw new QueryError(val);
      throw tag === "interrupted" ? interrupt() : error;
    }
  }
}

function target({ apiVersion, plural }: AnyResource, { namespace = "", name = "" }: Manifest["metadata"]): Json {
  return { apiVersion, plural, namespace: String(namespace), name: String(name) };
}
