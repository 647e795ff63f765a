// What one call of the scheduler has found, besides its result. See `orlop:extensions/evaluations`.

import { describe } from "./errors";

interface Lookup {
  position: number;
  watch: number;
  namespace: string;
  name: string;
}

export class Evaluation {
  /** Undefined unless the plugin has scheduling rules. */
  static latest?: Evaluation;

  position = 0;
  violation?: Error;
  scores: number[] = [];
  readonly failures: { position: number; message: string }[] = [];
  readonly lookups = new Map<string, Lookup>();
  needsName = false;

  static start(): Evaluation {
    return (Evaluation.latest = new Evaluation());
  }

  /** Notes that the current result depends on one object, or by default on all. */
  record(watch: number, namespace = "", name = ""): void {
    const { position } = this;
    this.lookups.set(`${position} ${watch} ${namespace} ${name}`, { position, watch, namespace, name });
  }

  /** Returns the first thing that went wrong in a handler, and forgets it. */
  cause(error: unknown): unknown {
    const first = this.violation ?? error;
    this.violation = undefined;
    return first;
  }

  /** Records a failure for the current position, and returns its message. `place` is where the rule is declared. */
  fail(error: unknown, place: string): string {
    const message = describe(this.cause(error), place);
    this.failures.push({ position: this.position, message });
    return message;
  }

  toRecord() {
    const { scores, failures, needsName } = this;
    return { scores, failures, lookups: [...this.lookups.values()], needsName };
  }
}

/** Returns the error for code that has asked for something that it cannot have. A rule fails even if it catches it. */
export function violation(message: string): Error {
  const error = new Error(message);
  if (Evaluation.latest) Evaluation.latest.violation ??= error;
  return error;
}

/** Makes random numbers an error in scheduling rules. Must precede the author's module. */
export function guardRandomness(): void {
  const guard =
    (draw: (...values: any[]) => any) =>
    (...values: unknown[]) => {
      if (!Evaluation.latest) return draw(...values);
      throw violation(
        "a rule cannot use random numbers, because its results are reused: use a hash of the pod's and the node's name",
      );
    };

  Math.random = guard(Math.random);
  crypto.getRandomValues = guard(crypto.getRandomValues);
  crypto.randomUUID = guard(crypto.randomUUID);
}
