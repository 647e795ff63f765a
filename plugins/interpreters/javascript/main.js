// The component's exports. They forward each call to the SDK.
//
// componentize-qjs runs the top level during the build, and saves the resulting memory.

import metrics from "orlop:extensions/metrics@1.0.0";
import steps from "orlop:handler/steps@1.0.0";
import logging from "orlop:types/log@1.0.0";
import "./encoding.js";
import "./intl.js";
import "./web.js";
import { start } from "orlop/exports";
import { load } from "./modules.js";

const sdk = start(load, { log: logging.log, observe: metrics.observe, steps });

const forward = (...names) => Object.fromEntries(names.map((name) => [name, (...values) => sdk[name](...values)]));

export const interpreter = forward("load");
export const description = forward("describe");
export const lifecycle = { ...forward("init"), selfTest() {} };
export const handler = forward("reconcile");
export const reads = forward("paths");
export const evaluations = forward("latest");
export const requestReads = { latest: () => sdk.requestReads() };
export const objects = forward("update");
export const overlay = { filter: (number, delta) => sdk.overlay(number, delta) };

// The interfaces of admission and of the scheduler have the same name.
export const plugin = {
  ...forward("mutate", "validate"),
  ...forward("sync", "prepare", "release", "filter", "score", "scoreRaw", "normalize", "explain"),
};
