// The source of random bytes for orlop.js. QuickJS has none of its own.

import * as wasi from "wasi:random/random@0.2.0";

export const randomBytes = (count) => (wasi.default ?? wasi).getRandomBytes(count);
