// What the pages that are loaded on demand use from the main bundle. build.mjs resolves their imports of this file
// and of Preact's JSX runtime to `window["orlop-shared"]`.
export { useState } from "preact/hooks";
export { Fragment, jsx, jsxs } from "preact/jsx-runtime";
export { call, hasCode, patch, withQuery } from "./api";
export { useKept, usePolled } from "./live";
export { Meter } from "./pages/usage";
export { withCode } from "./pages/why";
export { amounts, amountText, quantity, resourceNames, resourceTitle } from "./quantity";
export { find, known, objectPage, pathOf, referencePage } from "./resources";
export { Action, Badge, Card, Facts, Head, Loaded, None, number, plural, Problem, Table, tell, useWork } from "./ui";
