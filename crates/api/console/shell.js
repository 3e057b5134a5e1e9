// The frame around every view: navigation, the client search, the user's controls, dialogs and toasts.

import { loadRole } from "./api/sign_in.js";
import { endSession } from "./api/sso.js";
import { Menu, Tabs } from "./navigation.js";
import { href, navigate, route } from "./router.js";
import { nextTheme, theme } from "./theme.js";
import { DialogHost } from "./ui/dialog.js";
import { LastFindings } from "./ui/findings.js";
import { Empty, ErrorNotice, Page } from "./ui/parts.js";
import { html, useEffect, useErrorBoundary, useLayoutEffect, useState } from "./ui/preact.js";
import { useStore } from "./ui/store.js";
import { Toasts } from "./ui/toast.js";
import { FLEET_SECTIONS, SECTIONS } from "./views.js";
import { changeOwnPassword } from "./views/access/users.js";

/** @param {{ credential: SignedIn }} props */
export function Shell({ credential }) {
  const requested = useStore(route);
  const current = credential.fleets && requested.view === "overview" ? { ...requested, view: "fleets" } : requested;
  const sections = credential.fleets ? FLEET_SECTIONS : SECTIONS;
  const section = sections.find(({ views }) => views.some(({ path }) => path === current.view));
  const [menuOpen, setMenuOpen] = useState(false);
  useLayoutEffect(() => {
    setMenuOpen(false);
    if (current.visit === 0) return;
    scrollTo(0, 0);
    // Screen readers announce the new view through its heading.
    focus("h1");
  }, [current.visit]);
  // The role may have changed since the tab was last loaded.
  useEffect(() => void loadRole(), []);
  const skip = (/** @type {Event} */ event) => {
    event.preventDefault();
    focus("h1");
  };
  return html`
    <a class="skip" href="#main" onClick=${skip}>Skip to content</a>
    <header class="top">
      <a class="brand" href="#/overview"><img src="console/icon.svg" alt="" width="24" height="24" />Rollcall</a>
      <${ClientSearch} />
      <button class="menu" aria-expanded=${menuOpen} aria-controls="side" onClick=${() =>
        setMenuOpen(!menuOpen)}>Menu</button>
      <${Account} credential=${credential} open=${menuOpen} />
    </header>
    <${Menu} sections=${sections} current=${section} open=${menuOpen} />
    <main id="main">
      ${section && html`<${Tabs} section=${section} current=${current.view} />`}
      <${LastFindings} key="findings-${current.visit}" />
      <${CurrentView} key=${current.visit} current=${current} section=${section} />
    </main>
    <${DialogHost} />
    <${Toasts} />`;
}

/** @param {{ current: Route, section?: import("./views.js").Section }} props */
function CurrentView({ current, section }) {
  const [error] = useErrorBoundary();
  if (error) return html`<${Page} title="This view failed"><${ErrorNotice} error=${error} /><//>`;
  const view = section?.views.find(({ path }) => path === current.view);
  if (!view) return html`<${Page} title="Page not found"><${Empty}>Choose a view from the menu.<//><//>`;
  return html`<${(current.name && view.detail) || view.page} ...${current} />`;
}

/** @param {{ credential: SignedIn, open: boolean }} props */
function Account({ credential, open }) {
  return html`
    <div class="account ${open ? "open" : ""}">
      <span class="soft who">${credential.name ?? credential.person ?? "API token"}${
        credential.role && ` (${credential.role})`
      }</span>
      ${
        credential.name && credential.role
        && html`<button class="quiet" onClick=${() => changeOwnPassword(credential)}>Password</button>`
      }
      <button class="quiet" onClick=${nextTheme}>Theme: ${useStore(theme)}</button>
      <button class="quiet" onClick=${endSession}>Sign out</button>
    </div>`;
}

function ClientSearch() {
  const [id, setId] = useState("");
  useEffect(() => {
    const onKey = (/** @type {KeyboardEvent} */ event) => {
      const typing = event.target instanceof Element && event.target.closest("input, textarea, select, dialog");
      if (event.key !== "/" || typing || event.ctrlKey || event.metaKey || event.altKey) return;
      event.preventDefault();
      focus("#find-client");
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, []);
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    navigate(href("clients", id));
    setId("");
  };
  return html`
    <form role="search" aria-label="Client" onSubmit=${submit}>
      <input id="find-client" aria-label="Go to client id" placeholder="Go to client id  ( / )" autocomplete="off" autocapitalize="none"
        spellcheck=${false} value=${id} onInput=${(event) => setId(event.target.value)} />
    </form>`;
}

/** @param {string} selector */
function focus(selector) {
  /** @type {HTMLElement | null} */ (document.querySelector(selector))?.focus({ preventScroll: true });
}
