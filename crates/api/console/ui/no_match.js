// Reports a search, filter or name that matches nothing, and links to the nearest value.

import { query, request } from "../api/http.js";
import { ONCE, useLoad } from "../api/polling.js";
import { href, route } from "../router.js";
import { nearest } from "./nearest.js";
import { code, Notice, Page } from "./parts.js";
import { html } from "./preact.js";

/** The largest page of the API's lists. A suggestion from a longer list considers only this many values. */
const CANDIDATES_MAX = 1000;

/** @typedef {string[] | ((text: string, signal: AbortSignal) => Promise<string[]>)} Candidates */

/**
 * Loads the candidates from one field of a list.
 * @type {(path: PagedPath | "refusals", list: string, field: string) => Candidates}
 */
export const valuesOf = (path, list, field) => async (_text, signal) => {
  /** @type {Values} */
  const page = await request(`${path}${query({ limit: CANDIDATES_MAX })}`, { signal });
  return page[list].map((/** @type {Values} */ item) => item[field]).filter(Boolean);
};

/**
 * A suggestion is optional, so a failure to load the candidates shows nothing.
 * @param {{ text: string, candidates: Candidates, target: (value: string) => string }} props
 */
export function DidYouMean({ text, candidates, target }) {
  const isGiven = Array.isArray(candidates);
  const loaded = useLoad(isGiven ? null : text, async (signal) => (isGiven ? [] : candidates(text, signal)), ONCE);
  const value = nearest(text, isGiven ? candidates : loaded.last ?? []);

  return value !== undefined && html` Did you mean <a class="suggestion" href=${target(value)}>${value}</a>?`;
}

/**
 * Follows `message` with a suggestion for each of these parameters that the route has.
 * @type {(message: Html, candidates: Record<string, Candidates>) => Html}
 */
export function noMatch(message, candidates) {
  const { view, name, params } = route.value;

  const suggestions = Object.entries(candidates).filter(([param]) => params[param]).map(([param, values]) => {
    const target = (/** @type {string} */ value) => href(view, name, { ...params, [param]: value });
    return html`<${DidYouMean} key=${param} text=${params[param]} candidates=${values} target=${target} />`;
  });
  return [message, suggestions];
}

/**
 * Reports a parameter of the route that is none of the values, for a view that would otherwise ignore it.
 * @type {(param: string, noun: string, values: string[] | undefined) => Html}
 */
export function unknownParam(param, noun, values) {
  const given = route.value.params[param];
  if (!given || !values || values.includes(given)) return null;

  return html`<${Notice} tone="warn"><p>${
    noMatch(html`There is no ${noun} ${code(given)}.`, { [param]: values })
  }</p><//>`;
}

/**
 * The page of a resource that does not exist. Its list has the same path in the console and in the API.
 * @param {{ kind: "fleets" | "rules" | "sinks" | "sources", noun: string, name: string }} props
 */
export function MissingResource({ kind, noun, name }) {
  /** @type {Candidates} */
  const names = async (_text, signal) => (await request(kind, { signal })).items.map((item) => item.name);
  const target = (/** @type {string} */ value) => href(kind, value);

  return html`
    <${Page} title="No such ${noun}" parent=${[kind, `All ${kind}`]}>
      <${Notice} tone="warn">
        <p>The ${noun} ${
          code(name)
        } does not exist. It may have been deleted.<${DidYouMean} text=${name} candidates=${names} target=${target} /></p>
      <//>
    <//>`;
}
