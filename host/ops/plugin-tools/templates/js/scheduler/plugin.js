// {{camel}}: a pod with the annotation `{{name}}: N` fits only nodes whose label `{{name}}` is a number of at
// least N. A higher label, up to 100, gets a higher score.

import { fromBytes, guarded } from "./orlop.js";

const KEY = "{{name}}";

// Constants of the interface; see wit/scheduler.wit.
const LABELS_COLUMN = 64;
const LABELS_DICTIONARY = 2;
const PASSES_ALL = 1;
const SCORES_NONE = 2;
const EVICTION_CANNOT_HELP = 1;

// The level of a node without the label: lower than any number that a pod can request.
const NONE = -Infinity;

// The plugin's copy of the node table: the level of each entry in the label dictionary, and of each slot.
let ofLabel = [];
let ofSlot = [];

// The level that each class of pods requests.
const wanted = new Map();

export const lifecycle = guarded({
  init() {},
  selfTest() {},
});

export const plugin = guarded({
  sync({ full, slots, rows, dictionaries, listColumns }) {
    if (full) {
      ofLabel = [];
      ofSlot = [];
    }
    while (ofSlot.length < slots) ofSlot.push(NONE);
    for (const { dictionary, entries } of dictionaries) {
      if (dictionary === LABELS_DICTIONARY) ofLabel.push(...entries.map(levelOf));
    }
    for (const { column, offsets, values } of listColumns) {
      if (column !== LABELS_COLUMN) continue;
      rows.forEach((row, i) => {
        ofSlot[row] = NONE;
        for (let v = offsets[i]; v < offsets[i + 1]; v++) {
          ofSlot[row] = Math.max(ofSlot[row], ofLabel[Number(values[v])]);
        }
      });
    }
    return { checksum: 0n, stale: [] }; // no checksum, and no class is stale
  },

  prepare(cls, pod) {
    const text = fromBytes(pod).metadata?.annotations?.[KEY];
    if (text === undefined) {
      // These pods cost nothing: the host calls neither filter nor score for them.
      return { flags: PASSES_ALL | SCORES_NONE, message: "" };
    }
    if (!isNumber(text)) throw `annotation ${KEY}: \`${text}\` is not a number`;
    wanted.set(cls, Number(text));
    return { flags: 0, message: "" };
  },

  release(cls) {
    wanted.delete(cls);
  },

  filter(cls, rows) {
    const least = wanted.get(cls);
    const found = levels(rows);
    // Each 64-bit word is built from two 32-bit halves.
    const halves = new Uint32Array(2 * Math.ceil(found.length / 64));
    found.forEach((level, i) => {
      if (level >= least) halves[i >> 5] |= 1 << (i & 31);
    });
    return new BigUint64Array(halves.buffer);
  },

  score(cls, rows) {
    return Uint8Array.from(levels(rows), (level) => Math.min(Math.max(level, 0), 100));
  },

  explain(cls, rows) {
    const least = wanted.get(cls);
    const offsets = [0];
    for (const level of levels(rows)) offsets.push(offsets.at(-1) + (level < least ? 1 : 0));
    const reason = { text: `node(s) didn't have ${KEY} of ${least}`, code: EVICTION_CANNOT_HELP };
    return { reasons: [reason], offsets, refs: new Uint32Array(offsets.at(-1)) };
  },

  // Called only if `normalize` in manifest.json requires it.
  scoreRaw() {
    throw new Error("scoreRaw is not defined");
  },
  normalize() {
    throw new Error("normalize is not defined");
  },
});

function isNumber(text) {
  return /^-?\d{1,15}$/.test(text);
}

// Parses a `key=value` label. It runs once for each distinct label in the cluster.
function levelOf(label) {
  const [key, value] = label.split("=");
  return key === KEY && isNumber(value) ? Number(value) : NONE;
}

// Returns the levels of the given rows, or of all slots if there are no rows.
function levels(rows) {
  return rows.length > 0 ? Array.from(rows, (row) => ofSlot[row]) : ofSlot;
}
