import { useState } from "preact/hooks";
import { call, sleep } from "../api";
import { useAnswer } from "../live";
import { listPage, MENU, objectPage } from "../resources";
import type { SearchResults } from "../responses";
import { Dialog, number, Problem } from "../ui";

export function Search({ namespace, onClose }: { namespace: string; onClose: () => void }) {
  const [text, setText] = useState("");
  const [chosen, choose] = useState(0);
  const q = text.trim();
  const { value, error } = useAnswer([q], async (signal) => {
    await sleep(150);
    return q ? call<SearchResults>("api/search", { query: { q, namespace }, signal }) : undefined;
  });
  const lists = Object.values(MENU).flatMap((group) =>
    group.map((resource) => ({ kind: "List", name: resource.title, href: listPage(resource) })),
  );
  const pages = [...lists, { kind: "Page", name: "Queues", href: "#/queues" }];
  const found: { kind: string; name: string; namespace?: string; href: string }[] = [
    ...pages.filter(({ name }) => q && name.toLowerCase().startsWith(q.toLowerCase())),
    ...(value?.items ?? []).map((o) => ({ ...o, href: objectPage({ group: o.group, name: o.resource }, o) })),
  ];
  const go = (at: number) => {
    if (!found[at]) return;
    location.hash = found[at].href;
    onClose();
  };
  const onKeyDown = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: found.length - 1 }[event.key];
    if (event.key === "Enter") go(chosen);
    else if (step && found.length) {
      choose((chosen + step) % found.length);
      document.getElementById(`found-${(chosen + step) % found.length}`)?.scrollIntoView({ block: "nearest" });
    } else return;
    event.preventDefault();
  };
  return (
    <Dialog label="Search" class="search" onClose={onClose}>
      <input
        role="combobox"
        aria-label="Search"
        aria-expanded={found.length > 0}
        aria-controls="found"
        aria-activedescendant={found[chosen] && `found-${chosen}`}
        placeholder="Name, kind, namespace or label=value"
        autocomplete="off"
        maxLength={200}
        onInput={(event) => (setText(event.currentTarget.value), choose(0))}
        onKeyDown={onKeyDown}
      />
      <ul id="found" role="listbox" aria-label="Found" hidden={!found.length}>
        {found.map((item, at) => (
          <li id={`found-${at}`} role="option" aria-selected={at === chosen} onClick={() => go(at)}>
            <strong>{item.name}</strong> <span class="muted">{item.namespace}</span>{" "}
            <span class="muted">{item.kind}</span>
          </li>
        ))}
      </ul>
      <Problem error={error} />
      <p class="muted" role="status">
        {!q
          ? "Searches all objects that you can list."
          : value
            ? `${number(value.total)} found`
            : !error && "Searching…"}
        {value && value.total > value.items.length && "; another word narrows it down"}
      </p>
    </Dialog>
  );
}
