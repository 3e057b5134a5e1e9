// Maps the URL fragment to a route: `#/clients/VIN1?a=b` is the view `clients`, the name `VIN1` and one parameter.

import { query } from "./api/http.js";
import { Store } from "./ui/store.js";

/** @param {string} target a URL fragment */
export function parseTarget(target) {
  const [path, ...search] = target.replace(/^#\/?/, "").split("?");
  const [view, ...rest] = path.split("/");
  let name = rest.join("/");
  try {
    name = decodeURIComponent(name);
  } catch {
    // A lone % was typed by hand, and stands for itself.
  }
  const params = Object.fromEntries(new URLSearchParams(search.join("?")));
  return { view: view || "overview", name, params };
}

/**
 * @param {number} visit counts navigations, so that each one starts its view afresh
 * @returns {Route}
 */
const parse = (visit) => ({ ...parseTarget(location.hash), visit });

export const route = new Store(parse(0));
addEventListener("hashchange", () => route.set(parse(route.value.visit + 1)));

/**
 * @param {string} view
 * @param {string} [name]
 * @param {Params} [params]
 */
export function href(view, name = "", params = {}) {
  return `#/${view}${name && `/${encodeURIComponent(name)}`}${query(params)}`;
}

/** @param {string} target from `href` */
export function navigate(target) {
  location.hash = target;
}

/**
 * Stores a view's filters in the URL, without a new entry in the browser's history.
 * @param {Params} params
 */
export function setParams(params) {
  const { view, name, visit } = route.value;
  history.replaceState(null, "", href(view, name, params));
  route.set(parse(visit));
}
