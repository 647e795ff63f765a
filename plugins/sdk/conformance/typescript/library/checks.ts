// Uses the built-in APIs and an npm package.

import { hmac } from "@noble/hashes/hmac.js";
import { sha1 } from "@noble/hashes/legacy.js";
import { decodeData, encodeData, kinds, sha256 } from "orlop";

const summer = new Date("2045-07-01T12:00:00Z");
const timeZone = "Europe/Berlin";

export const checks: Record<string, () => unknown> = {
  time: () => [
    new Intl.DateTimeFormat("en-US", { timeZone, weekday: "short", hour: "numeric", hour12: false }).formatToParts(
      summer,
    ),
    new Date(summer.toLocaleString("en-US", { timeZone })).getHours(),
    new Date().toLocaleString("en-US", { timeZone: "America/Argentina/Buenos_Aires", timeZoneName: "longOffset" }),
    new Date(),
    new Date(performance.timeOrigin + performance.now()),
  ],
  binary: () => encodeData(decodeData(kinds.Secret.build("keys", { data: { der: "MIL/AO+7v8Mo", bom: "77u/QQ==" } }))),
  locale: () => summer.toLocaleDateString("de-DE"),
  collation: () => "a10".localeCompare("a9", "en", { numeric: true }),
  grouping: () => (1234).toLocaleString("en-US"),
  text: () => [
    new URL("../ü?a=1 2", "https://bücher.example/x/y/").href,
    new TextEncoder().encode("é🌍").toHex(),
    new TextEncoder().encodeInto("é🌍", new Uint8Array(5)),
    new TextDecoder().decode(Uint8Array.fromHex("efbbbf41ffc3a9e282")),
    atob(btoa("ÿ")),
    "🌍".slice(0, 1) + "\\ud83c",
    structuredClone(new Map([[1, summer]])).get(1),
  ],
  digests: () => [sha256("é"), crypto.randomUUID()[14]],
  seeded: () => Math.floor(Math.random() * 1e6),
  packages: () => hmac(sha1, new TextEncoder().encode("key"), new Uint8Array()).toHex(),
  failure() {
    const parsed = JSON.parse("{}");
    const replicas = parsed.spec.replicas;
    return replicas + 1;
  },
};
