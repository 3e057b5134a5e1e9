// The search in the header. It suggests devices, fleets and pages, and Enter alone opens the client id as typed.

import { query, request } from "./api/http.js";
import { can } from "./api/permissions.js";
import { ONCE, useLoad } from "./api/polling.js";
import { href, navigate } from "./router.js";
import { TYPING_PAUSE_MS } from "./ui/form.js";
import { icon } from "./ui/icons.js";
import { html, useEffect, useRef, useState } from "./ui/preact.js";
import { viewHref } from "./views.js";

const DEVICES_MAX = 6;
const FLEETS_MAX = 3;
const PAGES_MAX = 3;

/** @typedef {{ text: string, note: string, icon: import("./ui/icons.js").IconName, target: string }} Suggestion */

/** @type {(name: string, text: string) => boolean} */
const contains = (name, text) => name.toLowerCase().includes(text.toLowerCase());

/**
 * A source that fails or that the user may not read adds nothing.
 * @type {(text: string, signal: AbortSignal) => Promise<Suggestion[]>}
 */
async function findInCluster(text, signal) {
  const byPrefix = query({ prefix: text, limit: DEVICES_MAX });
  const isLimited = !can("read");
  const [clients, identities, fleets] = await Promise.all([
    request(isLimited ? `clients${byPrefix}` : `search/clients${query({ text, limit: DEVICES_MAX })}`, { signal })
      .then((page) => page.clients, () => []),
    isLimited
      ? []
      : request(`device-identities${byPrefix}`, { signal }).then((page) => page.device_identities, () => []),
    request("fleets", { signal }).then((list) => list.items, () => []),
  ]);

  // A device that never connected has only an identity.
  const notes = new Map(clients.map(({ client_id, online }) => [client_id, online ? "Online" : "Offline"]));
  for (const { client_id } of identities) {
    if (!notes.has(client_id)) notes.set(client_id, "Device");
  }

  /** @type {Suggestion[]} */
  const found = [];
  for (const [id, note] of [...notes].slice(0, DEVICES_MAX)) {
    found.push({ text: id, note, icon: "device", target: href("clients", id) });
  }
  for (const { name } of fleets.filter((fleet) => contains(fleet.name, text)).slice(0, FLEETS_MAX)) {
    found.push({ text: name, note: "Fleet", icon: "fleets", target: href("fleets", name) });
  }
  return found;
}

/** @type {(text: string, sections: import("./views.js").Section[]) => Suggestion[]} */
function findPages(text, sections) {
  const pages = sections.flatMap((section) =>
    section.views.filter((view) => contains(view.label, text))
      .map((view) => ({ text: view.label, note: "Page", icon: section.icon, target: viewHref(view) }))
  );
  return pages.slice(0, PAGES_MAX);
}

/** @param {{ sections: import("./views.js").Section[] }} props */
export function SearchBox({ sections }) {
  const input = useRef(/** @type {HTMLElement | null} */ (null));
  const [text, setText] = useState("");
  const [settledText, setSettledText] = useState("");
  const [isOpen, setOpen] = useState(false);
  // The choice is kept by its target, because suggestions that arrive later move the others.
  const [chosen, setChosen] = useState("");

  useEffect(() => {
    const timer = setTimeout(setSettledText, TYPING_PAUSE_MS, text);
    return () => clearTimeout(timer);
  }, [text]);

  useEffect(() => {
    const onKey = (/** @type {KeyboardEvent} */ event) => {
      const typing = event.target instanceof Element && event.target.closest("input, textarea, select, dialog");
      if (event.key !== "/" || typing || event.ctrlKey || event.metaKey || event.altKey) return;
      event.preventDefault();
      input.current?.focus();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);

  const isSettled = text !== "" && text === settledText;
  const found = useLoad(isSettled ? text : null, (signal) => findInCluster(text, signal), ONCE).data ?? [];
  const suggestions = isOpen && text ? [...found, ...findPages(text, sections)] : [];
  const position = suggestions.findIndex(({ target }) => target === chosen);

  const type = (/** @type {string} */ value) => {
    setText(value);
    setChosen("");
    setOpen(true);
  };
  const go = (/** @type {string} */ target) => {
    navigate(target);
    type("");
  };
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    go(suggestions[position]?.target ?? href("clients", text));
  };
  const onKeyDown = (/** @type {KeyboardEvent} */ event) => {
    if (event.key === "Escape") setOpen(false);
    if (event.key !== "ArrowDown" && event.key !== "ArrowUp") return;

    event.preventDefault();
    setOpen(true);
    const next = event.key === "ArrowDown"
      ? suggestions[position + 1]
      : suggestions.at(position < 0 ? -1 : position - 1);
    setChosen(next?.target ?? "");
  };
  // The field would lose the focus, and so close the list, before the click arrives.
  const keepFocus = (/** @type {Event} */ event) => event.preventDefault();

  const options = suggestions.map((one, index) => html`
    <li id="suggestion-${index}" role="option" aria-selected=${index === position} onClick=${() => go(one.target)}>
      ${icon(one.icon)}<span>${one.text}</span><small>${one.note}</small>
    </li>`);
  return html`
    <form class="search" role="search" aria-label="Console" onSubmit=${submit}>
      ${icon("search")}
      <input id="find-client" ref=${input} role="combobox" aria-label="Search devices, fleets and pages"
        aria-autocomplete="list" aria-controls="suggestions" aria-expanded=${options.length > 0}
        aria-activedescendant=${position < 0 ? undefined : `suggestion-${position}`}
        placeholder="Search devices, fleets and pages" autocomplete="off" autocapitalize="none" spellcheck=${false}
        value=${text} onInput=${(event) => type(event.target.value)} onKeyDown=${onKeyDown}
        onFocus=${() => setOpen(true)} onBlur=${() => setOpen(false)} />
      <kbd aria-hidden="true">/</kbd>
      <ul id="suggestions" class="popup" role="listbox" aria-label="Suggestions" hidden=${options.length === 0}
        onMouseDown=${keepFocus}>${options}</ul>
    </form>`;
}
