// Builds the interpreter from QuickJS and main.js.

import { writeFileSync } from "node:fs";
import { componentize } from "componentize-qjs";
import { build } from "esbuild";
import { licences } from "./licences.mjs";

const { outputFiles, metafile } = await build({
  entryPoints: ["main.js"],
  bundle: true,
  external: ["orlop:*", "wasi:*"],
  format: "esm",
  metafile: true,
  minifyWhitespace: true,
  target: "es2023",
  write: false,
});

const jsSource = `${outputFiles[0].text}\nexport const licences = ${JSON.stringify(licences(metafile))};`;
const { component } = await componentize({ witPath: "wit", world: "javascript", jsSource, sync: true });
writeFileSync(process.argv[2], component);
