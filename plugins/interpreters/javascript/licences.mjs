// Collects the notices that must accompany bundled npm packages.

import { readdirSync, readFileSync } from "node:fs";

/** Returns the licence files of the packages in an esbuild metafile. */
export function licences(metafile) {
  const directories = Object.keys(metafile.inputs).map(
    (path) => path.match(/^[^:]*node_modules\/(@[^/]+\/)?[^/]+/)?.[0],
  );
  const notices = [...new Set(directories)].filter(Boolean).flatMap((directory) => {
    const name = directory.split("node_modules/").at(-1);
    const files = readdirSync(directory, { withFileTypes: true });
    return files
      .filter((file) => file.isFile() && /^(licen[sc]e|notice|copying)/i.test(file.name))
      .map((file) => `${name}\n\n${readFileSync(`${directory}/${file.name}`, "utf8")}`);
  });
  return notices.sort().join("\n\n");
}
