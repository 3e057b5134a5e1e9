// The small building blocks of all views.

import { health } from "../api/health.js";
import { describe } from "../api/http.js";
import { can } from "../api/permissions.js";
import { href } from "../router.js";
import { NONE, time } from "./format.js";
import { icon } from "./icons.js";
import { html, useEffect, useState } from "./preact.js";
import { toast } from "./toast.js";

/** @param {{ title: string, intro?: Html, parent?: [string, string], badge?: Html, actions?: Html, children?: Html }} props */
export function Page({ title, intro, parent, badge, actions, children }) {
  useEffect(() => void (document.title = `${title} · Rollcall`), [title]);
  return html`
    <div class="page-head">
      <div>
        ${parent && html`<a class="parent" href=${href(parent[0])}>${parent[1]}</a>`}
        <div class="row"><h1 tabindex="-1">${title}</h1>${badge}</div>
        ${intro && html`<p class="soft">${intro}</p>`}
      </div>
      <div class="row">${actions}</div>
    </div>
    ${children}`;
}

/** @param {{ title?: string, id?: string, actions?: Html, children?: Html }} props */
export function Card({ title, id, actions, children }) {
  return html`
    <section class="card" id=${id}>
      ${title && html`<div class="card-head"><h2>${title}</h2><div class="row">${actions}</div></div>`}
      ${children}
    </section>`;
}

/**
 * A button that is shown only with the permission `needs`. A failure of `onClick` is shown as a toast.
 * @param {{ needs?: Permission, kind?: string, type?: string, onClick?: () => unknown, children?: Html }} props
 */
export function Button({ needs, kind, type = "button", onClick, ...rest }) {
  const [busy, setBusy] = useState(false);
  if (needs && !can(needs)) return null;

  const click = async () => {
    if (busy) return;

    setBusy(true);
    try {
      await onClick?.();
    } catch (error) {
      toast(describe(error), "bad");
    }
    setBusy(false);
  };
  return html`<button type=${type} class=${kind} aria-busy=${busy} onClick=${click} ...${rest} />`;
}

/** @type {(tone: Tone, text: string) => Html} */
export const badge = (tone, text) => html`<span class="badge ${tone}">${text}</span>`;

/** @type {(text: string | null | undefined) => Html} */
export const code = (text) => (text ? html`<code>${text}</code>` : NONE);

/** @type {(id: string | null | undefined) => Html} */
export const clientLink = (id) => (id ? html`<a class="id" href=${href("clients", id)}>${id}</a>` : NONE);

/** @param {{ tone?: Tone, children: Html }} props */
export const Notice = ({ tone = "plain", children }) => html`<div class="notice ${tone}">${children}</div>`;

/** @param {{ children: Html }} props */
export const Empty = ({ children }) => html`<p class="empty">${children}</p>`;

/** @param {{ error: unknown }} props */
export const ErrorNotice = (
  { error },
) => (error ? html`<p class="notice bad" role="alert">${describe(error)}</p>` : null);

/** @param {string[] | undefined} names */
export function unansweredNotice(names) {
  return names?.length ? html`<${Notice} tone="warn">Incomplete: no response from ${names.join(", ")}.<//>` : null;
}

/**
 * Renders loaded data. Data that is not current is grey, and has the time at which it was loaded.
 * @template T
 * @param {Loaded<T>} loaded
 * @param {(data: T) => Html} content
 */
export function whenLoaded({ data, last, loadedAt, error }, content) {
  if (last === undefined) {
    return error ? html`<${ErrorNotice} error=${error} />` : html`<p class="empty loading">Loading…</p>`;
  }

  const isStale = data === undefined;
  // During an outage, the banner gives the cause once for the whole page.
  return html`
    <${ErrorNotice} error=${!health.value.outage && error} />
    ${isStale && html`<p class="stale-note">May be out of date. Loaded at ${time(loadedAt)}.</p>`}
    <div class="loaded ${isStale ? "stale" : ""}">${content(last)}</div>`;
}

/**
 * A list of names and values. Entries whose value is null or undefined are left out.
 * @param {[string, Html][]} entries
 */
export function facts(entries) {
  const given = entries.filter(([, value]) => value !== null && value !== undefined);
  return html`<dl class="facts">${
    given.map(([name, value]) => html`<div key=${name}><dt>${name}</dt><dd>${value}</dd></div>`)
  }</dl>`;
}

/** @param {Figure} figure */
function figureTile({ label, value, link, tone, note, icon: iconName }) {
  return html`
    <div class=${tone || undefined}>
      <dt>${link ? html`<a href=${link}>${label}</a>` : label}${iconName && icon(iconName)}</dt>
      <dd>${value}</dd>
      ${note && html`<dd class="note">${note}</dd>`}
    </div>`;
}

/** @type {(entries: Figure[]) => Html} */
export const figures = (entries) => html`<dl class="figures">${entries.map(figureTile)}</dl>`;

/** @param {{ label: string, options: [string, string][], value: string, onChange: (value: string) => void }} props */
export function Segmented({ label, options, value, onChange }) {
  return html`
    <div class="segmented" role="group" aria-label=${label}>
      ${
        options.map(([option, text]) =>
          html`<button type="button" aria-pressed=${option === value} onClick=${() =>
            onChange(option)}>${text}</button>`
        )
      }
    </div>`;
}

/** @param {{ label: string, value: number, max: number, warn?: boolean }} props */
export function Meter({ label, value, max, warn }) {
  return html`<progress class=${warn ? "warn" : undefined} aria-label=${label} value=${
    Math.min(value, max)
  } max=${max} />`;
}
