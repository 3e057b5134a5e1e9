// The menu of sections, and the tabs of the current section.

import { href } from "./router.js";
import { html } from "./ui/preact.js";

/** @typedef {import("./views.js").Section} Section */

/** @param {{ sections: Section[], current?: Section, open: boolean }} props */
export function Menu({ sections, current, open }) {
  return html`
    <nav id="side" class="side ${open ? "open" : ""}" aria-label="Sections">
      <ul class="sections">
        ${
          sections.map((section) => html`
          <li><a href=${href(section.views[0].path)} aria-current=${
            section === current ? "true" : undefined
          }>${section.title}</a></li>`)
        }
      </ul>
      <ul class="help" aria-label="Help">
        <li><a href="console/manual" target="_blank">Manual</a></li>
        <li><a href="api/v1/" target="_blank">API reference</a></li>
      </ul>
    </nav>`;
}

/** @param {{ section: Section, current: string }} props */
export function Tabs({ section, current }) {
  const listed = section.views.filter(({ unlisted }) => !unlisted);
  return listed.length > 1 && html`
    <nav class="tabs" aria-label=${section.title}>
      ${
        listed.map(({ path, label }) =>
          html`<a href=${href(path)} aria-current=${path === current ? "page" : undefined}>${label}</a>`
        )
      }
    </nav>`;
}
