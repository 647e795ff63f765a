// The component's exports. They load a program, and forward each call to the SDK that the program contains.
//
// componentize-qjs runs the top level during the build, and saves the resulting memory.

import metrics from "orlop:extensions/metrics@1.0.0";
import steps from "orlop:handler/steps@1.0.0";
import logging from "orlop:types/log@1.0.0";
import "./encoding.js";
import "./intl.js";
import "./web.js";

let sdk;

const forward = (...names) => Object.fromEntries(names.map((name) => [name, (...values) => sdk[name](...values)]));

export const interpreter = {
  load(source) {
    try {
      const text = new TextDecoder().decode(source);
      const end = text.indexOf("\n");
      globalThis.eval(text.slice(end + 1));
      const host = { log: logging.log, observe: metrics.observe, steps };
      sdk = globalThis.startProgram(host, JSON.parse(text.slice(0, end)));
    } catch (error) {
      throw `cannot load target/program.js: ${error}\n${error.stack}`;
    }
    sdk.load();
  },
};

export const description = forward("describe");
export const lifecycle = { ...forward("init"), selfTest() {} };
export const handler = forward("reconcile");
export const reads = forward("paths");
export const evaluations = forward("latest");
export const objects = forward("update");
export const overlay = { filter: (number, delta) => sdk.overlay(number, delta) };

// The interfaces of admission and of the scheduler have the same name.
export const plugin = {
  ...forward("mutate", "validate"),
  ...forward("sync", "prepare", "release", "filter", "score", "scoreRaw", "normalize", "explain"),
};
