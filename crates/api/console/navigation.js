// The menu of sections with its badges, and the tabs of the current section.

import { can } from "./api/permissions.js";
import { isStale, useQueryIf } from "./api/polling.js";
import { number } from "./ui/format.js";
import { icon } from "./ui/icons.js";
import { html } from "./ui/preact.js";
import { viewHref } from "./views.js";
import { unmutedAlerts } from "./views/fleets/list.js";

/** @typedef {import("./views.js").Section} Section */

const BADGES_MS = 10_000;

/**
 * A count that could not be refreshed shows as a question mark, because no badge would mean that all is well.
 * @type {(loaded: Loaded<unknown>, count: number, tone: Tone, meaning: string) => Html}
 */
function countBadge(loaded, count, tone, meaning) {
  if (isStale(loaded)) return html`<span class="count plain" title="Unknown">?</span>`;
  return count > 0 && html`<span class="count ${tone}">${number(count)}<span class="unseen"> ${meaning}</span></span>`;
}

/** @returns {Record<string, Html>} the badges by the path of their section's first view */
function useBadges() {
  const counts = useQueryIf(can("status"), "fleet-counts", BADGES_MS);
  const alarms = useQueryIf(can("read"), "alarms", BADGES_MS);

  const active = alarms.data?.alarms ?? [];
  const isCritical = active.some(({ severity }) => severity === "critical");
  return {
    alerts: countBadge(counts, unmutedAlerts(counts.data?.fleets ?? []), "bad", "open"),
    alarms: countBadge(alarms, active.length, isCritical ? "bad" : "warn", "active"),
  };
}

/** @param {{ sections: Section[], current?: Section, open: boolean }} props */
export function Menu({ sections, current, open }) {
  const badges = useBadges();
  const entry = (/** @type {Section} */ section) => html`
    <li><a href=${viewHref(section.views[0])} aria-current=${section === current ? "true" : undefined}>
      ${icon(section.icon)}${section.title}${badges[section.views[0].path]}
    </a></li>`;
  const groups = [...new Set(sections.map(({ group }) => group))].map((group) => html`
    <div>
      ${group && html`<p aria-hidden="true">${group}</p>`}
      <ul aria-label=${group}>${sections.filter((section) => section.group === group).map(entry)}</ul>
    </div>`);

  return html`
    <nav id="side" class="side ${open ? "open" : ""}" aria-label="Sections">
      <div class="sections">${groups}</div>
      <ul class="help" aria-label="Help">
        <li><a href="console/manual" target="_blank">${icon("book")}Manual</a></li>
        <li><a href="api/v1/" target="_blank">${icon("code")}API reference</a></li>
      </ul>
    </nav>`;
}

/** @param {{ section: Section, current: string }} props */
export function Tabs({ section, current }) {
  return section.views.length > 1 && html`
    <nav class="tabs" aria-label=${section.title}>
      ${
        section.views.map((view) =>
          html`<a href=${viewHref(view)} aria-current=${view.path === current ? "page" : undefined}>${view.label}</a>`
        )
      }
    </nav>`;
}
