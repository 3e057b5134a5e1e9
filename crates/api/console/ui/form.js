// Forms: one that submits to the API and shows its error, and one that filters a list.

import { describe, reload } from "../api/http.js";
import { route, setParams } from "../router.js";
import { Fields } from "./fields.js";
import { Button, ErrorNotice } from "./parts.js";
import { html, useLayoutEffect, useRef, useState } from "./preact.js";
import { toast } from "./toast.js";

/** A filter or a check runs once typing has paused for this long. */
export const TYPING_PAUSE_MS = 300;

/**
 * Returns a submit handler that runs `action`, at most once at a time, and the state of the last run.
 * @param {() => Promise<unknown>} action
 */
export function useSubmit(action) {
  const [state, setState] = useState(/** @type {{ busy?: boolean, error?: unknown }} */ ({}));
  const isMounted = useRef(true);
  useLayoutEffect(() => () => void (isMounted.current = false), []);

  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (state.busy) return;

    setState({ busy: true });
    try {
      await action();
      setState({});
    } catch (error) {
      // The user may have closed the dialog or left the page while the request was in flight.
      if (isMounted.current) setState({ error });
      else toast(describe(error), "bad");
    }
  };
  return { ...state, submit };
}

/** @param {{ error: Html, busy?: boolean, label: string, kind?: string, needs?: Permission, children?: Html }} props */
export function SubmitRow({ error, busy, label, kind = "primary", needs, children }) {
  return html`
    <${ErrorNotice} error=${error} />
    <div class="row submit">${children}<${Button} type="submit" kind=${kind} needs=${needs} aria-busy=${busy}>${label}<//></div>`;
}

/**
 * Edits the route's parameters. With `button`, it waits for a submit; use that where partial input is invalid or a search is costly.
 * @param {{ fields: Field[], params: Values, button?: string }} props
 */
export function Filters({ fields, params, button }) {
  const [values, setValues] = useState(params);
  const timer = useRef(0);
  // The cleanup of a plain effect runs a frame later, when the timer could change the next view's parameters.
  useLayoutEffect(() => () => clearTimeout(timer.current), []);
  // Other controls, such as a table's header, have parameters of their own.
  const apply = (/** @type {Values} */ next) => {
    // Pasted text often has a space at one end.
    const own = fields.map(({ name }) => [name, next[name]?.trim()]);
    setParams({ ...route.value.params, ...Object.fromEntries(own) });
  };
  const change = (/** @type {Values} */ next) => {
    setValues(next);
    clearTimeout(timer.current);
    if (!button) timer.current = setTimeout(apply, TYPING_PAUSE_MS, next);
  };
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    apply(values);
    // The same search may have new results.
    reload();
  };
  return html`
    <form class="inline filters" onSubmit=${submit}>
      <${Fields} fields=${fields} values=${values} onChange=${change} />
      ${button && html`<button type="submit">${button}</button>`}
    </form>`;
}
