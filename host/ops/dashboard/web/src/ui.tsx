// Small components that all pages use.
import type { ComponentChildren as Children } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { hasCode } from "./api";
import type { Live } from "./live";

const ICONS = {
  logo: "M3 5h18c0 8-3 13-9 16C6 18 3 13 3 5zM4 11h16M7 16h10",
  menu: "M4 6h16M4 12h16M4 18h16",
  search: "M11 4a7 7 0 100 14 7 7 0 000-14zM16 16l5 5",
  plus: "M12 5v14M5 12h14",
  theme: "M12 3a9 9 0 109 9 7 7 0 01-9-9z",
  good: "M5 13l4.5 4.5L19 7",
  bad: "M6 6l12 12M18 6L6 18",
  warn: "M12 5v9M12 19v.01",
};

export const Icon = ({ name }: { name: keyof typeof ICONS }) => (
  <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
    <path d={ICONS[name]} />
  </svg>
);

export function toneOf(state: string) {
  if (
    /Not ?[rR]eady|Err|BackOff|Fail|Unschedulable|Unavailable|Lost|Refused|Degraded|Suspended|OOM|Evicted|Stalled/.test(
      state,
    )
  )
    return "bad";
  if (
    /Pending|Creating|Init|Terminating|Warning|pressure|Partly|RolledBack|No address|Loading|Unknown|^Full$/.test(state)
  )
    return "warn";
  if (/Shadow|Canary|Cordoned|SchedulingDisabled/.test(state)) return "info";
  return /^(Running|Ready|Active|Bound|Available)$/.test(state) ? "good" : "plain";
}

/** In a table, a long state such as `Init:CreateContainerConfigError` wraps between its words. */
export const Badge = ({ state, tone }: { state: string; tone?: string }) => (
  <span class={`badge ${tone ?? toneOf(state)}`}>
    {state.split(/(?<=[a-z:,])(?=[A-Z])/).map((word, at) => [at > 0 && <wbr />, word])}
  </span>
);

export const None = () => <span class="muted">–</span>;

export const number = (value: number) => value.toLocaleString("en");
export const plural = (count: number, word: string) => `${number(count)} ${word}${count === 1 ? "" : "s"}`;

export function Age({ since }: { since?: string }) {
  const [, redraw] = useState(0);
  const seconds = Math.max(0, (Date.now() - Date.parse(since ?? "")) / 1000);
  useEffect(() => {
    const timer = setTimeout(() => redraw(Date.now()), seconds < 120 ? 1000 : 30_000);
    return () => clearTimeout(timer);
  });
  if (!since) return null;
  const [size, unit] =
    seconds < 120 ? [1, "s"] : seconds < 7200 ? [60, "m"] : seconds < 172_800 ? [3600, "h"] : [86_400, "d"];
  return (
    <time dateTime={since} title={new Date(since).toLocaleString()}>
      {Math.floor(seconds / size) + unit}
    </time>
  );
}

export const Problem = ({ error, children }: { error?: Error; children?: Children }) =>
  error ? (
    <p class="problem" role="alert">
      {error.message} {children}
    </p>
  ) : null;

/** Renders live data, or says that it is missing or stale. */
export function Loaded<T>({ live, children }: { live: Live<T | undefined>; children: (value: T) => Children }) {
  const isStale = live.value !== undefined;
  return (
    <>
      <Problem error={live.error}>
        {isStale && "Showing the last known state."}
        {!isStale &&
          hasCode(live.error, 403) &&
          /cluster scope/.test(live.error!.message) &&
          "Try selecting a namespace."}
      </Problem>
      {live.value !== undefined ? children(live.value) : !live.error && <p class="empty">Loading…</p>}
    </>
  );
}

/** A page heading. It takes the focus, so that a screen reader announces the page. */
export function Head({ title, above, children }: { title: string; above?: Children; children?: Children }) {
  const heading = useRef<HTMLHeadingElement>(null);
  useLayoutEffect(() => {
    document.title = `${title} · Orlop`;
    heading.current!.focus({ preventScroll: true });
  }, [title]);
  return (
    <div class="head">
      <div>
        {above && <p class="above">{above}</p>}
        <h1 ref={heading} tabIndex={-1}>
          {title}
        </h1>
      </div>
      <div class="row">{children}</div>
    </div>
  );
}

export const Card = ({ title, side, children }: { title: string; side?: Children; children: Children }) => (
  <section class="card">
    <div class="row spread">
      <h2>{title}</h2>
      {side}
    </div>
    {children}
  </section>
);

interface TableProps {
  label: string;
  heads: Children[];
  /** The index of the column that the rows are sorted by, and the direction. */
  order?: [number, "ascending" | "descending"];
  class?: string;
  children: Children;
}

export const Table = (props: TableProps) => (
  <div class="scrolls" role="group" aria-label={props.label} tabIndex={0}>
    <table class={props.class}>
      <thead>
        <tr>
          {props.heads.map((head, at) => (
            <th scope="col" aria-sort={at === props.order?.[0] ? props.order[1] : undefined}>
              {head}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>{props.children}</tbody>
    </table>
  </div>
);

/** Entries without a value are omitted. */
export const Facts = ({ of }: { of: Record<string, Children> }) => (
  <dl class="facts">
    {Object.entries(of)
      .filter(([, value]) => value === 0 || (Array.isArray(value) ? value.length : value))
      .map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
  </dl>
);

interface DialogProps {
  label: string;
  onClose: () => void;
  /** A click outside does not close it. */
  isSticky?: boolean;
  class?: string;
  children: Children;
}

export function Dialog(props: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const opener = document.activeElement as HTMLElement;
    dialog.current!.showModal();
    return () => void setTimeout(() => document.activeElement === document.body && opener.focus());
  }, []);
  const onClick = (event: Event) => event.target === dialog.current && !props.isSticky && props.onClose();
  return (
    <dialog ref={dialog} class={props.class} aria-label={props.label} onClose={props.onClose} onClick={onClick}>
      <div>{props.children}</div>
    </dialog>
  );
}

/** Announces a completed action. */
export const tell = (text: string) => dispatchEvent(new CustomEvent("told", { detail: text }));

export function useEvent(name: string, listener: (event: any) => void) {
  useLayoutEffect(() => {
    addEventListener(name, listener);
    return () => removeEventListener(name, listener);
  });
}

export function Told() {
  const [told, setTold] = useState<CustomEvent>();
  useEvent("told", setTold);
  useEffect(() => {
    const timer = setTimeout(() => setTold(undefined), 5000);
    return () => clearTimeout(timer);
  }, [told]);
  return (
    <div class="told" role="status">
      {told && <p>{told.detail}</p>}
    </div>
  );
}

/** An action that the user starts. It runs one at a time, and keeps its error. */
export function useWork() {
  const [state, setState] = useState<{ isBusy?: boolean; error?: Error }>({});
  const run = async (work: () => Promise<unknown>) => {
    if (state.isBusy) return;
    setState({ isBusy: true });
    await work().then(
      () => setState({}),
      (error) => setState({ error }),
    );
  };
  return { ...state, run, forget: () => setState((now) => (now.error ? {} : now)) };
}

interface ActionProps {
  label: string;
  question: string;
  /** The label of the button that closes the dialog. */
  dismiss?: string;
  /** Runs the action, and announces its result. */
  act: (form: FormData) => Promise<string>;
  class?: string;
  children?: Children;
}

/** A button that asks for confirmation. */
export function Action({ label, question, dismiss = "Cancel", act, class: kind, children }: ActionProps) {
  const [isOpen, setOpen] = useState(false);
  const work = useWork();
  const submit = (event: Event) => {
    event.preventDefault();
    const form = new FormData(event.target as HTMLFormElement);
    work.run(async () => {
      tell(await act(form));
      setOpen(false);
    });
  };
  return (
    <>
      <button class={kind} onClick={() => setOpen(true)}>
        {label}
      </button>
      {isOpen && (
        <Dialog label={question} onClose={() => setOpen(false)}>
          <form class="stack" onSubmit={submit}>
            <h2>{question}</h2>
            {children}
            <Problem error={work.error} />
            <div class="row end">
              <button type="button" onClick={() => setOpen(false)}>
                {dismiss}
              </button>
              <button class={`primary ${kind ?? ""}`} aria-busy={work.isBusy}>
                {label}
              </button>
            </div>
          </form>
        </Dialog>
      )}
    </>
  );
}

export function download(name: string, content: Blob) {
  const href = URL.createObjectURL(content);
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
