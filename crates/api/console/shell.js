// The frame around every view: navigation, the search, the user's menu, dialogs and toasts.

import { Account } from "./account.js";
import { useHealthCheck } from "./api/health.js";
import { can, describeRequirement } from "./api/permissions.js";
import { useLoad } from "./api/polling.js";
import { loadRole } from "./api/sign_in.js";
import { Menu, Tabs } from "./navigation.js";
import { route } from "./router.js";
import { SearchBox } from "./search_box.js";
import { DialogHost } from "./ui/dialog.js";
import { LastFindings } from "./ui/findings.js";
import { icon } from "./ui/icons.js";
import { OutageBanner } from "./ui/outage.js";
import { Empty, ErrorNotice, Notice, Page } from "./ui/parts.js";
import { html, useErrorBoundary, useLayoutEffect, useState } from "./ui/preact.js";
import { useStore } from "./ui/store.js";
import { Toasts } from "./ui/toast.js";
import { findView, permittedSections, requirementOf } from "./views.js";
import { ROLL_CALL_SUFFIX } from "./views/fleets/roll_call_source.js";

/** An administrator may change the role while the tab is open. */
const ROLE_MS = 10_000;

/** @param {{ credential: SignedIn }} props */
export function Shell({ credential }) {
  const requested = useStore(route);
  const sections = permittedSections();
  const home = sections[0]?.views[0].path ?? "overview";
  const current = requested.view === "overview" ? { ...requested, view: home } : requested;
  const sectionOf = (/** @type {string} */ view) =>
    sections.find(({ views }) => views.some(({ path }) => path === view));
  const section = sectionOf(current.view);
  // A roll call has a menu entry of its own, although its address is below its fleet's.
  const isRollCall = current.view === "fleets" && current.name.endsWith(ROLL_CALL_SUFFIX);
  const [menuOpen, setMenuOpen] = useState(false);
  useLayoutEffect(() => {
    setMenuOpen(false);
    if (current.visit === 0) return;
    scrollTo(0, 0);
    // Screen readers announce the new view through its heading.
    focus("h1");
  }, [current.visit]);
  useHealthCheck();
  useLoad("role", loadRole, ROLE_MS);
  const skip = (/** @type {Event} */ event) => {
    event.preventDefault();
    focus("h1");
  };
  return html`
    <a class="skip" href="#main" onClick=${skip}>Skip to content</a>
    <header class="top">
      <button class="menu quiet" aria-label="Menu" aria-expanded=${menuOpen} aria-controls="side" onClick=${() =>
        setMenuOpen(!menuOpen)}>${icon("menu")}</button>
      <a class="brand" href="#/overview"><img src="console/icon.svg" alt="" width="26" height="26" />Rollcall</a>
      <${SearchBox} sections=${sections} />
      <${Account} credential=${credential} />
    </header>
    <${Menu} sections=${sections} current=${isRollCall ? sectionOf("roll-call") : section} open=${menuOpen} />
    <main id="main">
      <${OutageBanner} />
      ${section && html`<${Tabs} section=${section} current=${current.view} />`}
      <${LastFindings} key="findings-${current.visit}" />
      <${CurrentView} key=${current.visit} current=${current} />
    </main>
    <${DialogHost} />
    <${Toasts} />`;
}

/** @param {{ current: Route }} props */
function CurrentView({ current }) {
  const [error] = useErrorBoundary();
  if (error) return html`<${Page} title="This view failed"><${ErrorNotice} error=${error} /><//>`;

  const view = findView(current.view);
  if (!view) return html`<${Page} title="Page not found"><${Empty}>Choose a view from the menu.<//><//>`;

  const needed = requirementOf(view, current.name);
  if (!can(needed)) {
    return html`<${Page} title=${view.label}><${Notice}>This page requires ${describeRequirement(needed)}.<//><//>`;
  }

  return html`<${(current.name && view.detail) || view.page} ...${current} />`;
}

/** @param {string} selector */
function focus(selector) {
  /** @type {HTMLElement | null} */ (document.querySelector(selector))?.focus({ preventScroll: true });
}
