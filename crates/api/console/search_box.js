// The search in the header. It suggests devices, fleets and pages, and Enter alone opens the typed client id.

import { findDevices, similarDeviceIds } from "./api/devices.js";
import { describe, request } from "./api/http.js";
import { can } from "./api/permissions.js";
import { useLoad } from "./api/polling.js";
import { contains, SEARCH_MS } from "./api/search.js";
import { href, navigate } from "./router.js";
import { TYPING_PAUSE_MS } from "./ui/form.js";
import { words } from "./ui/format.js";
import { icon } from "./ui/icons.js";
import { nearest } from "./ui/nearest.js";
import { html, useEffect, useRef, useState } from "./ui/preact.js";
import { viewHref } from "./views.js";

const DEVICES_MAX = 6;
const FLEETS_MAX = 3;
const PAGES_MAX = 3;

/** @typedef {{ text: string, note: string, icon: import("./ui/icons.js").IconName, target: string }} Suggestion */

/** @type {(id: string, note: string) => Suggestion} */
const device = (id, note) => ({ text: id, note, icon: "device", target: href("clients", id) });

/** @type {(name: string, note: string) => Suggestion} */
const fleet = (name, note) => ({ text: name, note, icon: "fleets", target: href("fleets", name) });

/** @type {(text: string, signal: AbortSignal) => Promise<{ matches: Suggestion[], similar?: Suggestion }>} */
async function findInCluster(text, signal) {
  if (!can("status")) return { matches: [] };

  const [{ devices, hasMore }, { items }] = await Promise.all([
    findDevices(text, DEVICES_MAX, signal),
    request("fleets", { signal }),
  ]);
  const fleets = items.map(({ name }) => name);

  const matches = devices.map(({ id, state }) => device(id, words(state)));
  if (hasMore && can("read")) {
    matches.push({ text: "All matching devices", note: "", icon: "search", target: href("clients", "", { text }) });
  }
  matches.push(
    ...fleets.filter((name) => contains(name, text)).slice(0, FLEETS_MAX).map((name) => fleet(name, "Fleet")),
  );
  if (matches.length > 0) return { matches };

  const similar = nearest(text, [...fleets, ...(await similarDeviceIds(text, signal))]);
  if (similar === undefined) return { matches };
  return {
    matches,
    similar: fleets.includes(similar) ? fleet(similar, "Similar fleet") : device(similar, "Similar id"),
  };
}

/** @type {(found: Loaded<unknown>, hasMatches: boolean) => string} */
function searchStatus({ data, last, error }, hasMatches) {
  if (error) return `Devices and fleets cannot be searched. ${describe(error)}`;
  if (!data) return last ? "Devices and fleets cannot be searched at the moment." : "Searching…";
  return hasMatches ? "" : "No match was found.";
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
  const [typed, setTyped] = useState("");
  // A pasted id often has a space at one end.
  const text = typed.trim();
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
  const found = useLoad(isSettled && isOpen ? text : null, (signal) => findInCluster(text, signal), SEARCH_MS);
  const isShown = isOpen && text !== "";
  const matches = isShown ? [...found.data?.matches ?? [], ...findPages(text, sections)] : [];
  const suggestions = matches.length === 0 && found.data?.similar ? [found.data.similar] : matches;
  const status = isShown && searchStatus(found, matches.length > 0);
  const position = suggestions.findIndex(({ target }) => target === chosen);

  const type = (/** @type {string} */ value) => {
    setTyped(value);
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
        aria-autocomplete="list" aria-controls="suggestion-list" aria-expanded=${options.length > 0}
        aria-activedescendant=${position < 0 ? undefined : `suggestion-${position}`}
        placeholder="Search devices, fleets and pages" autocomplete="off" autocapitalize="none" spellcheck=${false}
        value=${typed} onInput=${(event) => type(event.target.value)} onKeyDown=${onKeyDown}
        onFocus=${() => setOpen(true)} onBlur=${() => setOpen(false)} />
      <kbd aria-hidden="true">/</kbd>
      <div id="suggestions" class="popup" hidden=${!isShown} onMouseDown=${keepFocus}>
        <p class="soft" role="status">${status}</p>
        <ul id="suggestion-list" role="listbox" aria-label="Suggestions" hidden=${options.length === 0}>${options}</ul>
      </div>
    </form>`;
}
