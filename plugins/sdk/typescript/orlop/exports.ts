// The functions that the interpreter calls.

import { Admission, type Phase, type Request } from "./admission";
import { Controller } from "./controller";
import { report } from "./errors";
import { Evaluation, guardRandomness } from "./evaluation";
import type { Delta } from "./nodes";
import { resolveKinds } from "./objects";
import { emit, type Host, installConsole } from "./output";
import type { Plugin } from "./plugin";
import { installPromises, settle } from "./promises";
import { Reuse, type State } from "./reuse";
import { Scheduler } from "./scheduler";
import { type HostSteps, Steps } from "./steps";
import { fromJson, type Json, mapValues, stringify } from "./values";
import type { Change } from "./watches";

interface Program {
  plugin: Plugin;
  findState(): State;
}

/** `evaluate` runs a program. */
export function start(evaluate: (program: Uint8Array) => Program, host: Host & { steps: HostSteps }) {
  installConsole(host);
  installPromises();
  guardRandomness();

  let plugin: Plugin;
  /** Only an admission plugin has it. */
  let reuse: Reuse | undefined;
  const scheduler = () => plugin.as(Scheduler);
  const admit = (phase: Phase) => (requests: Request[]) => {
    const admission = plugin.as(Admission);
    return reuse!.trace((reads) => requests.map((request) => admission.verdict(phase, request, reads)));
  };

  const functions: Record<string, (...values: any[]) => unknown> = {
    load(source: Uint8Array) {
      const program = settle(() => evaluate(source));
      plugin = program.plugin;
      reuse = plugin.admission && new Reuse(program.findState());
    },
    describe: () => stringify(plugin.manifest()),
    init(config: Uint8Array) {
      const { $kinds = [], ...values } = fromJson(config);
      resolveKinds($kinds);
      plugin.configure(values);
      reuse?.state.record(() => plugin.heldValues());
    },

    reconcile: (input: Json) => plugin.as(Controller).run(input, new Steps(host.steps)),

    mutate: admit("mutate"),
    validate: admit("validate"),
    requestReads: () => reuse?.latest() ?? { tag: "stateful", val: "the plugin has no admission handlers" },

    sync(delta: Delta) {
      scheduler().nodes.sync(delta);
      return { checksum: 0, stale: [] };
    },
    update: (full: boolean, changes: Change[]) => scheduler().update(full, changes),
    prepare: (number: number, pod: Uint8Array) => scheduler().prepare(number, pod),
    paths: (number: number) => scheduler().classes.get(number)!.paths(),
    latest: () => (Evaluation.latest ?? new Evaluation()).toRecord(),
    release: (number: number) => scheduler().classes.delete(number),
    filter: (number: number, rows: number[]) => scheduler().filter(number, scheduler().nodes.select(rows)),
    overlay: (number: number, delta: Delta) => scheduler().filter(number, scheduler().nodes.decode(delta)),
    score: (number: number, rows: number[]) => Uint8Array.from(scheduler().score(number, rows)),
    scoreRaw: (number: number, rows: number[]) => BigInt64Array.from(scheduler().score(number, rows), BigInt),
    explain: (number: number, rows: number[]) => scheduler().explain(number, rows),
  };

  return mapValues(functions, (call) => (...values: unknown[]) => {
    try {
      return call(...values);
    } catch (error) {
      // A thrown string becomes the error of a WIT result.
      throw report(error);
    } finally {
      emit(host);
    }
  });
}
