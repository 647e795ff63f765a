// Write Orlop controllers, admission policies and scheduling rules in TypeScript or JavaScript.

export type { AdmissionContext, Operation, User } from "./admission";
export type { Context } from "./controller";
export { ApiError, PluginError, QueryError } from "./errors";
export { type Endpoint, HttpError, type RequestOptions, type Response } from "./https";
export * as kinds from "./kinds";
export type { Node, Taint } from "./nodes";
export {
  type ApiObject,
  type Container,
  containers,
  decodeData,
  encodeData,
  type Manifest,
  podSpec,
  Resource,
} from "./objects";
export { Plugin } from "./plugin";
export type { Pod } from "./pods";
export { schema } from "./schema";
export { formatTime, parseDuration, parseQuantity, parseTime, sha256 } from "./values";
export type { SchedulerContext } from "./watches";
