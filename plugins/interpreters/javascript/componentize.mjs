// Builds the interpreter from QuickJS, main.js and the SDK.

import { writeFileSync } from "node:fs";
import { componentize } from "componentize-qjs";
import { build } from "esbuild";
import { licences } from "./licences.mjs";

const { outputFiles, metafile } = await build({
  entryPoints: ["main.js"],
  alias: { orlop: "./orlop" },
  bundle: true,
  external: ["orlop:*", "wasi:*"],
  format: "esm",
  metafile: true,
  minifyWhitespace: true,
  // See orlop/promises.ts.
  supported: { "async-await": false, "async-generator": false, "for-await": false },
  target: "es2023",
  tsconfigRaw: {},
  write: false,
});

const jsSource = `${outputFiles[0].text}\nexport const licences = ${JSON.stringify(licences(metafile))};`;
const { component } = await componentize({ witPath: "wit", world: "javascript", jsSource, sync: true });
writeFileSync(process.argv[2], component);
