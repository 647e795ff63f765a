// Edits objects as YAML. Nothing is written until the user has reviewed the result of a server-side dry run.
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { call, hasCode, load, MANAGER, patch, type Json } from "../api";
import type { DiffLine, Editor } from "../editor/editor";
import type { Types } from "../editor/schema";
import { useAnswer } from "../live";
import { apiVersion, discover, objectPage, ofKind, pathOf, pathOfObject, root, type Resource } from "../resources";
import { Badge, Dialog, Head, Loaded, Problem, tell, useEvent, useWork } from "../ui";
import type { Shown } from "./object";
import { TEMPLATES } from "./templates";

/** Cached only while one editor is open, because types can be added and changed. */
let documents: Record<string, Promise<Json>> = {};

const TYPES: Types = {
  all: async () => (await discover()).map((resource) => ({ apiVersion: apiVersion(resource), kind: resource.kind })),
  async schemas(version, kind) {
    const resource = await ofKind(version, kind);
    if (!resource) return;
    const path = `/openapi/v3${root(resource)}`;
    const fetched = (documents[path] ??= call(path));
    return (await fetched.catch((error) => (delete documents[path], Promise.reject(error)))).components.schemas;
  },
};

/** Removes the fields that only the server writes. */
function own(object: Json) {
  const { status, metadata, apiVersion, kind, ...rest } = object;
  const { managedFields, resourceVersion, generation, uid, creationTimestamp, name, namespace, ...meta } = metadata;
  return { apiVersion, kind, metadata: { name, namespace, ...meta }, ...rest };
}

const isMap = (value: Json) => value && typeof value === "object" && !Array.isArray(value);

/** Computes a merge patch, so that concurrent changes to other fields are kept. */
function changes(from: Json, to: Json): Json {
  if (!isMap(from) || !isMap(to)) return to;
  const differs = (key: string) => JSON.stringify(from[key]) !== JSON.stringify(to[key]);
  const keys = Object.keys({ ...from, ...to }).filter(differs);
  return Object.fromEntries(keys.map((key) => [key, changes(from[key], to[key]) ?? null]));
}

interface Step {
  resource: Resource;
  before?: Json;
  after: Json;
  /** No dry run was possible, because the object's namespace does not exist yet. */
  isUnchecked?: boolean;
  write: () => Promise<Json>;
}

const STRICT = { ...MANAGER, fieldValidation: "Strict" };
const DRY = { dryRun: "All" };

async function applying(objects: Json[], fallback: string) {
  const steps: Step[] = [];
  for (const object of objects) {
    const { name, generateName, namespace = fallback } = object.metadata ?? {};
    const resource = await ofKind(object.apiVersion, object.kind);
    if (!resource) throw new Error(`The cluster has no kind ${object.kind} in ${object.apiVersion}.`);
    if (typeof (name ?? generateName) !== "string") throw new Error(`The ${object.kind} needs a metadata.name.`);
    const path = pathOf(resource, namespace, name);
    const before =
      name && (await call(path).catch((error) => (hasCode(error, 404) ? undefined : Promise.reject(error))));
    const write = (query = {}) =>
      before
        ? call(path, {
            method: "PATCH",
            type: "application/apply-patch+yaml",
            body: object,
            query: { ...STRICT, force: "true", ...query },
          })
        : call(pathOf(resource, namespace), { method: "POST", body: object, query: { ...STRICT, ...query } });
    const isUnchecked =
      resource.namespaced &&
      steps.some((s) => !s.before && s.after.kind === "Namespace" && s.after.metadata.name === namespace);
    steps.push({ resource, before, after: isUnchecked ? object : await write(DRY), isUnchecked, write });
  }
  return steps;
}

export const Diff = ({ lines }: { lines: DiffLine[] }) => (
  <div class="diff" role="group" aria-label="Differences" tabIndex={0}>
    {lines.map(([sign, text]) =>
      sign === "+" ? <ins>+ {text}</ins> : sign === "-" ? <del>- {text}</del> : <div>{`  ${text}`}</div>,
    )}
    {!lines.length && <div>No changes.</div>}
  </div>
);

interface Props {
  editor: Editor;
  text: string;
  plan: (objects: Json[]) => Promise<Step[]>;
  onDone: (resource: Resource, written: Json) => void;
  children?: Json;
}

function Workbench({ editor, text, plan, onDone, children }: Props) {
  const box = useRef<HTMLDivElement>(null);
  const current = useRef(text);
  const [faults, setFaults] = useState<string[]>([]);
  const [steps, setSteps] = useState<Step[]>();
  const [check, apply] = [useWork(), useWork()];
  const planned = async () => {
    const objects = editor.parse(current.current);
    if (!objects.length) throw new Error("The text contains no objects.");
    return plan(objects);
  };
  const review = useRef(() => {});
  review.current = () => check.run(async () => setSteps(await planned()));
  useLayoutEffect(() => {
    documents = {};
    const onText = (text: string) => ((current.current = text), check.forget());
    return editor.mount(box.current!, {
      text,
      types: TYPES,
      onText,
      onErrors: setFaults,
      onSubmit: () => review.current(),
    });
  }, []);
  useEvent("beforeunload", (event) => current.current !== text && event.preventDefault());
  const diff = ({ before, after }: Step) => editor.diff(before && own(before), own(after));
  const write = async () => {
    const signed = (all: Step[]) =>
      JSON.stringify(all.map((step) => step.before && diff(step).filter(([sign]) => sign !== " ")));
    const fresh = await planned();
    if (signed(fresh) !== signed(steps!)) {
      setSteps(fresh);
      throw new Error("The object was modified in the meantime. Review the updated changes.");
    }
    const written: Json[] = [];
    for (const step of fresh)
      written.push(
        await step.write().catch((error) => {
          throw new Error(
            written.length
              ? `${written.length} of ${fresh.length} were applied before this error: ${error.message}`
              : error.message,
          );
        }),
      );
    tell(`Applied: ${written.map((object) => `${object.kind} ${object.metadata.name}`).join(", ")}.`);
    setSteps(undefined);
    const main = Math.max(
      0,
      written.findIndex((object) => object.kind !== "Namespace"),
    );
    onDone(fresh[main].resource, written[main]);
  };
  return (
    <>
      <div class="row spread">
        <div class="row">{children}</div>
        <button class="primary" aria-busy={check.isBusy} onClick={() => review.current()}>
          Review changes
        </button>
      </div>
      <Problem error={check.error} />
      <div class="editor" ref={box} />
      <ul class="bare faults" aria-live="polite">
        {faults.slice(0, 5).map((fault) => (
          <li key={fault}>{fault}</li>
        ))}
      </ul>
      <p class="muted">Ctrl+Space suggests fields, Ctrl+Enter reviews, Escape and then Tab leaves the editor.</p>
      {steps && (
        <Dialog label="Review" class="large" onClose={() => setSteps(undefined)}>
          <div class="stack">
            <h2>Changes to apply</h2>
            {steps.map((step) => (
              <>
                <h3>
                  {step.after.kind} {step.after.metadata.name} {!step.before && <Badge state="new" tone="good" />}{" "}
                  {step.isUnchecked && <Badge state="validated after its namespace is created" tone="warn" />}
                </h3>
                <Diff lines={diff(step)} />
              </>
            ))}
            <Problem error={apply.error} />
            <div class="row end">
              <button onClick={() => setSteps(undefined)}>Cancel</button>
              <button class="primary" aria-busy={apply.isBusy} onClick={() => apply.run(write)}>
                Apply
              </button>
            </div>
          </div>
        </Dialog>
      )}
    </>
  );
}

const useEditor = () => useAnswer([], () => load<Editor>("editor"));

export function Create({ namespace }: { namespace: string }) {
  const [template, setTemplate] = useState("Deployment");
  const onDone = (resource: Resource, object: Json) => (location.hash = objectPage(resource, object.metadata));
  return (
    <>
      <Head title="Create" above={`In ${namespace}, unless the manifest sets a namespace`} />
      <Loaded live={useEditor()}>
        {(editor) => (
          <Workbench
            key={template}
            editor={editor}
            text={TEMPLATES[template]}
            plan={(objects) => applying(objects, namespace)}
            onDone={onDone}>
            <div class="switch" role="group" aria-label="Template">
              {Object.keys(TEMPLATES).map((name) => (
                <button aria-pressed={name === template} onClick={() => setTemplate(name)}>
                  {name}
                </button>
              ))}
            </div>
          </Workbench>
        )}
      </Loaded>
    </>
  );
}

export function Edit({ resource, object }: Shown) {
  const [base, setBase] = useState(object);
  const [isRevealed, reveal] = useState(object.kind !== "Secret");
  const [isWhole, setWhole] = useState(false);
  useEffect(() => setBase(object), [isRevealed]);
  const live = useEditor();
  const path = pathOfObject(resource, base);
  const plan = async ([edited, more]: Json[]): Promise<Step[]> => {
    if (more) throw new Error("This page edits one object. To apply several, use Create.");
    const body = changes(JSON.parse(JSON.stringify(own(base))), edited);
    body.metadata = { ...body.metadata, uid: base.metadata.uid };
    const write = (query = {}) => patch(path, body, "merge", { ...STRICT, ...query });
    return [{ resource, before: await call(path), after: await write(DRY), write }];
  };
  if (!isRevealed)
    return (
      <div class="row">
        <button onClick={() => reveal(true)}>Show the Secret</button>
      </div>
    );
  const { managedFields, ...metadata } = object.metadata;
  return (
    <Loaded live={live}>
      {(editor) => (
        <>
          <Workbench
            key={base.metadata.resourceVersion}
            editor={editor}
            text={editor.stringify(own(base))}
            plan={plan}
            onDone={(_, written) => setBase(written)}>
            <button onClick={() => setWhole(true)}>Show full object</button>
            {JSON.stringify(own(base)) !== JSON.stringify(own(object)) && (
              <button onClick={() => setBase(object)}>The object has changed: reload</button>
            )}
          </Workbench>
          {isWhole && (
            <Dialog label="Full object" class="large" onClose={() => setWhole(false)}>
              <div class="stack">
                <div class="row spread">
                  <h2>{metadata.name}</h2>
                  <button onClick={() => setWhole(false)}>Close</button>
                </div>
                <pre>{editor.stringify({ ...object, metadata })}</pre>
              </div>
            </Dialog>
          )}
        </>
      )}
    </Loaded>
  );
}
