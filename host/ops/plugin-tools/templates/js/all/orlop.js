// Support code for the plugin: JSON conversion, `console`, random numbers, and the reporting of exceptions.

import * as host from "orlop:types/log@1.0.0";
import { randomBytes } from "./random.js";

// The levels of the plugin's log.
const LEVELS = { error: 0, warn: 1, log: 2, info: 2, debug: 3, trace: 4 };

// The engines export an imported interface differently.
const log = (level, text) => (host.default ?? host).log(level, text.toWellFormed?.() ?? text);

// QuickJS has no console. The log is not available to top-level code, which runs during the build.
let isRunning = false;
globalThis.console ??= Object.fromEntries(
  Object.entries(LEVELS).map(([method, level]) => [
    method,
    (...values) => {
      if (isRunning) log(level, values.map(format).join(" "));
    },
  ]),
);

// The engine seeds its own generator during the build, so every instance would repeat the same numbers.
Math.random = () => {
  const [high, low] = getRandomValues(new Uint32Array(2));
  return ((high >>> 11) * 2 ** 32 + low) / 2 ** 53;
};
globalThis.crypto ??= { getRandomValues };

function getRandomValues(array) {
  if (!isRunning) throw new Error("random numbers are only available inside the functions of guarded(…)");
  new Uint8Array(array.buffer, array.byteOffset, array.byteLength).set(randomBytes(array.byteLength));
  return array;
}

function format(value) {
  if (value instanceof Error) return describe(value);
  if (typeof value !== "object" || value === null) return String(value);
  try {
    return JSON.stringify(value, (_, item) => {
      if (typeof item === "bigint") return String(item);
      return item instanceof Map || item instanceof Set || ArrayBuffer.isView(item) ? Array.from(item) : item;
    });
  } catch {
    return Object.prototype.toString.call(value); // it is circular
  }
}

// Returns an error's message and where it was thrown.
function describe(error) {
  const frames = error.stack?.match(/[\w.-]+\.[cm]?js:\d+/g) ?? [];
  const place = frames.find((frame) => !frame.startsWith("orlop.js"));
  return place ? `${error} at ${place}` : String(error);
}

// Wraps the functions of an exported interface, so that the host receives the message of an exception.
export function guarded(functions) {
  const guard = (call) => (...values) => {
    isRunning = true;
    try {
      return call.apply(functions, values);
    } catch (thrown) {
      const message = format(thrown);
      if (typeof thrown !== "string") log(LEVELS.error, message);
      throw message;
    }
  };
  const entry = ([name, value]) => [name, typeof value === "function" ? guard(value) : value];
  return Object.fromEntries(Object.entries(functions).map(entry));
}

// JSON is exchanged with the host as UTF-8 in a Uint8Array. The engine has no TextDecoder.
export function fromBytes(bytes) {
  let text = "";
  for (let i = 0; i < bytes.length; i += 8192) {
    text += String.fromCharCode(...bytes.subarray(i, i + 8192));
  }
  return JSON.parse(/[\x80-\xff]/.test(text) ? decodeURIComponent(escape(text)) : text);
}

export function toBytes(value) {
  return Uint8Array.from(unescape(encodeURIComponent(JSON.stringify(value))), (c) => c.charCodeAt(0));
}
