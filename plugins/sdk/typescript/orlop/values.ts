// Kubernetes' text formats: quantities, durations, timestamps and JSON.

// @ts-ignore: the interpreter has this package, but an author's editor may not.
import * as sha2 from "@noble/hashes/sha2.js";
import { PluginError } from "./errors";

export type Json = Record<string, any>;

const QUANTITY = /^([+-]?(?:\d+\.?\d*|\.\d+))(?:([KMGTPE])i|[eE]([+-]?\d\d?)|([numkMGTPE]?))$/;
const POWERS_OF_TEN: Record<string, number> = { n: -9, u: -6, m: -3, "": 0, k: 3, M: 6, G: 9, T: 12, P: 15, E: 18 };
const DURATION_PART = /(\d+\.?\d*|\.\d+)(ms|[smhdw])/g;
const MILLISECONDS: Record<string, number> = { ms: 1, s: 1e3, m: 60e3, h: 3600e3, d: 86400e3, w: 604800e3 };
// Keeps the patterns fast on any annotation.
const MAX_LENGTH = 64;

const invalid = (what: string, text: string) => new PluginError(`invalid ${what} "${text.slice(0, MAX_LENGTH)}"`);

/** Converts a quantity such as `500m` or `2Gi` to base units: cores or bytes. */
export function parseQuantity(quantity: string | number): number {
  const text = String(quantity);
  const match = text.length <= MAX_LENGTH && QUANTITY.exec(text);
  if (!match) throw invalid("quantity", text);

  const [, number, binary, exponent, suffix] = match;
  if (binary) return Number(number) * 1024 ** ("KMGTPE".indexOf(binary) + 1);
  return Number(`${number}e${exponent ?? POWERS_OF_TEN[suffix]}`);
}

/** Converts a duration such as `1h30m` to milliseconds. The units are `ms`, `s`, `m`, `h`, `d` and `w`. */
export function parseDuration(text: string): number {
  if (!text.length || text.length > MAX_LENGTH || text.replace(DURATION_PART, "")) throw invalid("duration", text);
  return [...text.matchAll(DURATION_PART)].reduce(
    (sum, [, count, unit]) => sum + Number(count) * MILLISECONDS[unit],
    0,
  );
}

/** Parses an ISO 8601 timestamp. Unlike `new Date`, it throws if the text is invalid. */
export function parseTime(text: string): Date {
  const time = new Date(text);
  if (!/^\d{4}-\d\d-\d\d/.test(text) || Number.isNaN(time.getTime())) throw invalid("timestamp", text);
  return time;
}

/** Formats a time as the API does: `2026-01-01T00:00:00Z`. */
export function formatTime(time: Date): string {
  return time.toISOString().replace(/\.\d+Z$/, "Z");
}

/** Returns the SHA-256 digest in hexadecimal. */
export function sha256(data: string | Uint8Array): string {
  return sha2.sha256(toBytes(data)).toHex();
}

/** As in Python's `surrogateescape`, the lone surrogates U+DC80 to U+DCFF stand for bytes that are not UTF-8. */
const ESCAPED_BYTE = /([\udc80-\udcff])/u;

export function toBytes(data: string | Uint8Array): Uint8Array {
  if (typeof data !== "string") return data;
  if (data.isWellFormed()) return new TextEncoder().encode(data);

  const encode = (part: string, i: number) =>
    i % 2 ? [part.charCodeAt(0) & 0xff] : [...new TextEncoder().encode(part)];
  return Uint8Array.from(data.split(ESCAPED_BYTE).flatMap(encode));
}

/** `toBytes` restores the exact bytes. */
export function toText(bytes: Uint8Array): string {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return Array.from(bytes, (byte) => String.fromCharCode(byte < 0x80 ? byte : 0xdc00 + byte)).join("");
  }
}

export const fromJson = (bytes: Uint8Array) => JSON.parse(toText(bytes));

/** Replaces lone surrogates, which `slice` can produce, because the host would reject the whole response. */
export function stringify(value: unknown): string {
  const text = JSON.stringify(value);
  return text.includes("\\ud")
    ? text.replace(/\\\\|\\ud[89a-f]../g, (escape) => (escape.length > 2 ? "\ufffd" : escape))
    : text;
}

export const toJson = (value: unknown) => toBytes(stringify(value));

/** Returns a copy that is equal to what the host would receive. */
export const snapshot = <T>(value: T): T => JSON.parse(stringify(value));

/** Omits the empty fields. */
export function compact(fields: Json): Json {
  const isSet = (value: unknown) => value && (typeof value !== "object" || Object.keys(value).length > 0);
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => isSet(value)));
}

export const unique = (items: Iterable<string>) => [...new Set(items)].sort();

export function mapValues<T, U>(record: Record<string, T>, map: (value: T, key: string) => U): Record<string, U> {
  return Object.fromEntries(Object.entries(record).map(([key, value]) => [key, map(value, key)]));
}

/** A build does not check types, and a misspelt option such as `labels` would select every object. */
export function checkOptions(options: object, ...known: string[]): void {
  const unknown =
    typeof options === "boolean" ? String(options) : Object.keys(options).find((key) => !known.includes(key));
  if (!unknown) return;

  const expected = known.length ? `an object with ${known.join(", ")}` : "none";
  throw new TypeError(`unknown option \`${unknown}\`: expected ${expected}`);
}
