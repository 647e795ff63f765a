// The SDK's errors, and how a thrown value is reported.

/** An expected failure. Its message is reported as it is, without a file and line. */
export class PluginError extends Error {}

/** The host could not answer a query, or an endpoint's response is unusable. */
export class QueryError extends PluginError {}

/** The API server has rejected a write. `code` is 0 if no response arrived, and the write may then be stored. */
export class ApiError extends PluginError {
  constructor(
    readonly code: number,
    /** Such as `AlreadyExists`, `Conflict`, `Forbidden` or `Invalid`. */
    readonly reason: string,
    message: string,
  ) {
    super(message);
  }
}

let places: string[] = [];

/** Sets the author's `file:line` for each line of the bundle. It is empty for the SDK and dependencies. */
export function setPlaces(table: string[]): void {
  places = table;
}

function frames(error: unknown): string[] {
  const stack = error instanceof Error ? (error.stack ?? "") : "";
  return [...stack.matchAll(/<input>:(\d+)/g)].map((match) => places[Number(match[1]) - 1]).filter(Boolean);
}

/** Returns the innermost line of the author's code that is running. */
export const currentPlace = () => frames(new Error())[0] ?? "";

/**
 * Returns the message, with the innermost line of the author's code if the error is unexpected.
 * Any error is unexpected if it fails a rule, whose place stands in if it has already returned.
 */
export function describe(error: unknown, rule?: string): string {
  const [place = rule] = frames(error);
  const isExpected = error instanceof PluginError && rule === undefined;
  const message = isExpected ? error.message : String(error).slice(0, 1000) + (place ? ` at ${place}` : "");
  // The host treats an empty message as success.
  return message.toWellFormed() || "Error";
}

/** Like `describe`, and logs the stack of an unexpected error. */
export function report(error: unknown): string {
  if (!(error instanceof PluginError)) console.error([String(error), ...frames(error)].join(" at "));
  return describe(error);
}
