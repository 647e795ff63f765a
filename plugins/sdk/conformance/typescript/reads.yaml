# What TypeScript policies report through `orlop:extensions/request-reads`.
#
# `code` follows the import of the SDK and `const plugin = new Plugin(...)`. Each case mutates this pod twice.
pod:
  metadata: {name: web, labels: {app: web, team: a}, annotations: {note: x}}
  spec: {containers: [{name: a, image: "a:1", args: [x]}, {name: b, image: "b:1"}]}
cases:
  # `reads` has the longest paths. One that ends in a dot does not cover the fields below it.
  - code: |
      const ALLOWED = new Set(["a", "b"].map((name) => `${name}:1`));
      const TAG = /:\d+$/g;
      const MANY = Object.freeze(Array.from({ length: 2000 }, (_, index) => index));
      enum Level { Low }
      class Check { accepts(image: string) { return ALLOWED.has(image.replace(TAG, ":1")); } }
      const check = new Check();
      function* images(pod) { for (const container of pod.spec.containers) yield container.image; }
      plugin.mutate(kinds.Pod, async (pod, ctx) => {
        if (![...images(pod)].every((image) => check.accepts(image))) ctx.deny("no");
        if (!plugin.config.teams.includes(pod.metadata.labels?.team)) ctx.deny("no");
      });
    reads: [object.metadata.labels.team., object.spec.containers.image.]
  - code: |
      plugin.mutate(kinds.Pod, (pod, ctx) => { if (!ctx.old && !("owner" in pod.metadata.labels)) ctx.deny("no"); });
    reads: [name, object.metadata.labels.owner., oldObject.]
  - code: |
      plugin.mutate(kinds.Pod, (pod, { namespace, user, dryRun, now }) => {});
    reads: [attributes, dryRun, namespace, now, object.]
  - code: |
      plugin.mutate(kinds.Pod, (pod) => { Object.keys(pod.metadata.labels); pod.metadata.annotations[""]; });
    reads: [object.metadata.annotations, object.metadata.labels]
  - code: |
      plugin.mutate(kinds.Pod, (pod) => {
        const own = {};
        pod.metadata.own = own;
        const copy = structuredClone(Object.freeze(pod.spec));
        const isSame = pod.metadata === pod.metadata && pod.metadata.own === own;
        own.ok = isSame && JSON.stringify(copy) === JSON.stringify({ ...pod.spec });
      });
    reads: [object.metadata.own, object.spec]
    patch: [{op: add, path: /metadata/own, value: {ok: true}}]

  # A patch depends on what it replaces, and on what it contains.
  - code: |
      plugin.mutate(kinds.Pod, (pod) => { pod.metadata.labels = { app: "web" }; delete pod.spec.containers[1].name; });
    reads: [object.metadata.labels, object.spec.containers.name]
    patch: [{op: remove, path: /metadata/labels/team}, {op: remove, path: /spec/containers/1/name}]
  - code: |
      plugin.mutate(kinds.Pod, (pod) => { pod.spec.nodeSelector = pod.metadata.labels; });
    reads: [object.metadata.labels, object.spec.nodeSelector]
    patch: [{op: add, path: /spec/nodeSelector, value: {app: web, team: a}}]
  - code: |
      plugin.mutate(kinds.Pod, (pod) => { pod.spec.containers.pop(); });
    reads: [object.spec.containers]
    patch: [{op: replace, path: /spec/containers, value: [{name: a, image: "a:1", args: [x]}]}]
  - code: |
      plugin.mutate(kinds.Pod, (pod) => { for (const container of Object.values(pod.spec)[0]) container.tty ??= false; });
    reads: [object.spec]
    patch: [{op: add, path: /spec/containers/0/tty, value: false}, {op: add, path: /spec/containers/1/tty, value: false}]

  # `stateful` is a part of the reason.
  - code: |
      let calls = 0;
      plugin.mutate(kinds.Pod, () => { calls++; });
    stateful: "changed `calls` in plugin.ts"
  - code: |
      export const { cache } = { cache: { seen: new Map() } };
      plugin.mutate(kinds.Pod, (pod) => { cache.seen.set(pod.metadata.name, pod); });
    stateful: a call has changed
  - code: |
      const PATTERN = /web/g;
      plugin.mutate(kinds.Pod, (pod) => { PATTERN.test(pod.metadata.name); });
    stateful: "changed `PATTERN`"
  - code: |
      plugin.mutate(kinds.Pod, () => { plugin.config.teams.push("b"); });
    stateful: changed plugin.config
  - code: |
      plugin.mutate(kinds.Pod, function check() { check.calls = 1; });
    stateful: changed handler 1
  - code: |
      plugin.mutate(kinds.Pod, () => { const store = Math; store.calls = 1; });
    stateful: "changed `Math`"
  - code: |
      const counter = (calls = 0) => ({ next() { return calls++; } });
      const { next } = counter();
      plugin.mutate(kinds.Pod, () => { next(); });
    stateful: "`next` in plugin.ts holds a function"
  - code: |
      for (let calls of [0]) plugin.mutate(kinds.Pod, () => { calls++; });
    stateful: handler 1 holds a function
  - code: |
      const push = [].push.bind([]);
      plugin.mutate(kinds.Pod, () => { push(1); });
    stateful: a bound function
  - code: |
      const numbers = (function* () { yield 1; })();
      plugin.mutate(kinds.Pod, () => { numbers.next(); });
    stateful: Generator
  - code: |
      const counter = new (class { #calls = 0; next() { this.#calls++; } })();
      plugin.mutate(kinds.Pod, () => counter.next());
    stateful: "uses `#calls`"
  - code: |
      plugin.mutate(kinds.Pod, () => { globalThis.calls = 1; });
    stateful: "uses `globalThis`"
  - code: |
      const { next } = (async function* () { yield 1; })();
      plugin.mutate(kinds.Pod, () => { next(); });
    stateful: resumes a promise or an async generator
  - code: |
      const { resolve } = Promise.withResolvers();
      plugin.mutate(kinds.Pod, () => { resolve(1); });
    stateful: resumes a promise or an async generator
  - code: |
      const seen = Object.freeze([Object.freeze(new Set())]);
      plugin.mutate(kinds.Pod, () => { seen[0].add(1); });
    stateful: "changed `seen`"
