// Modal dialogs: forms, confirmations and read-only details. One is open at a time.

import { ApiError, query, reload, request } from "../api/http.js";
import { navigate, route } from "../router.js";
import { Fields } from "./fields.js";
import { DeletionFindings, findingNotices, forGrowingBacklog, hasDryRun } from "./findings.js";
import { SubmitRow, useSubmit } from "./form.js";
import { Button } from "./parts.js";
import { html, useLayoutEffect, useRef, useState } from "./preact.js";
import { Store, useStore } from "./store.js";
import { toast } from "./toast.js";

/** @typedef {{ title: string, content: Html, serial: number }} Dialog */

const current = new Store(/** @type {Dialog | null} */ (null));
let opened = 0;

const close = () => current.set(null);

/** @type {(title: string, content: Html) => void} */
const show = (title, content) => current.set({ title, content, serial: ++opened });

export function DialogHost() {
  const dialog = useStore(current);
  // A dialog belongs to its view and its user, and may show a secret.
  useLayoutEffect(() => close, [useStore(route).visit]);
  return dialog && html`<${Modal} key=${dialog.serial} ...${dialog} />`;
}

/** @param {Dialog} props */
function Modal({ title, content, serial }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    // Closing the element, rather than only removing it, returns the focus to the button that opened it.
    return () => dialog?.close();
  }, []);
  return html`
    <dialog ref=${element} aria-labelledby="dialog-title" onClose=${() => current.value?.serial === serial && close()}>
      <h2 id="dialog-title">${title}</h2>
      ${content}
    </dialog>`;
}

/**
 * @param {string} title
 * @param {Html} content
 */
export function showDetails(title, content) {
  show(
    title,
    html`<div class="stack">${content}<div class="row submit"><button onClick=${close}>Close</button></div></div>`,
  );
}

/**
 * @typedef {object} FormOptions
 * @property {string} title
 * @property {Html} [intro] says what submitting will do
 * @property {Field[] | ((values: Values) => Field[])} [fields]
 * @property {Values} [initial]
 * @property {string} [label] of the submit button
 * @property {boolean} [danger]
 * @property {(values: Values) => Html} [footer] shown below the fields
 * @property {(values: Values) => Promise<Html>} [review] returns what the user must see before submitting these values
 * @property {(values: Values) => Promise<Api.DryRun | undefined>} [plan] runs first; the form shows it and waits if it does harm
 * @property {(values: Values, confirm?: string) => Promise<string | void>} submit returns the text of the toast; `confirm`
 *   limits the change to its plan
 */

/** @param {FormOptions} options */
export function showForm(options) {
  show(options.title, html`<${DialogForm} ...${options} />`);
}

/** @param {FormOptions} props */
function DialogForm({ intro, fields = [], initial = {}, label = "Save", danger, footer, review, plan, submit }) {
  const [values, setValues] = useState(initial);
  const [reviewed, setReviewed] = useState(
    /** @type {{ values: Values, content: Html, confirm?: string } | null} */ (null),
  );
  const isReviewed = JSON.stringify(reviewed?.values) === JSON.stringify(values);
  const summary = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => {
    if (reviewed) summary.current?.scrollIntoView();
  }, [reviewed]);
  const form = useSubmit(async () => {
    if (review && !isReviewed) {
      setReviewed({ values, content: await review(values) });
      return;
    }

    const planned = plan && !isReviewed ? await plan(values) : undefined;
    if (planned?.findings.some((finding) => finding.needs_consent)) {
      setReviewed({ values, content: findingNotices(planned.findings), confirm: planned.confirm });
      return;
    }

    const dialog = current.value;
    const confirmation = await submit(values, (planned ?? reviewed)?.confirm).catch((error) => {
      if (error instanceof ApiError && error.code === "plan_changed") setReviewed(null);
      // A change that failed may be partly made, or may have failed because the page was out of date.
      reload();
      throw error;
    });

    // `submit` may have opened a dialog with its result.
    if (current.value === dialog) close();
    if (confirmation) toast(confirmation);
    reload();
  });

  const isHarmful = Boolean(plan) && isReviewed;
  let submitLabel = isHarmful ? `${label} anyway` : label;
  if (review && !isReviewed) submitLabel = "Review";

  const all = typeof fields === "function" ? fields(values) : fields;
  const group = (/** @type {boolean} */ advanced) => html`
    <${Fields} fields=${
      all.filter((field) => Boolean(field.advanced) === advanced)
    } values=${values} onChange=${setValues} />`;
  return html`
    <form class="stack" onSubmit=${form.submit}>
      ${intro && html`<div class="prose">${intro}</div>`}
      ${group(false)}
      ${
        all.some((field) => field.advanced)
        && html`<details><summary>More settings</summary><div class="stack">${group(true)}</div></details>`
      }
      ${footer?.(values)}
      ${(review || plan) && html`<div role="status" ref=${summary}>${isReviewed && reviewed?.content}</div>`}
      <${SubmitRow} ...${form} label=${submitLabel} kind=${
        danger || isHarmful ? "danger" : "primary"
      }><button type="button" onClick=${close}>Cancel</button><//>
    </form>`;
}

/**
 * A button that deletes an object after a confirmation, and opens the view `then`.
 * @param {{ path: ApiPath, what: string, effect: Html, needs?: Permission, label?: string, done?: string, then?: string }} props
 */
export function DeleteButton({ path, what, effect, needs = "admin", label = "Delete", done = "Deleted", then }) {
  // Only a loss that the dialog has shown counts as confirmed.
  let confirmation = "";
  /** @param {Api.DryRun} plan */
  const onShown = ({ confirm }) => {
    confirmation = query({ confirm: forGrowingBacklog(confirm) });
  };

  const submit = async () => {
    await request(/** @type {ApiPath} */ (path + confirmation), { method: "DELETE" });
    if (then) navigate(then);
    return `${done} ${what}.`;
  };
  const footer = () => hasDryRun(path) && html`<${DeletionFindings} path=${path} onShown=${onShown} />`;
  const confirm = () => showForm({ title: `${label} ${what}?`, intro: effect, footer, label, danger: true, submit });
  return html`<${Button} needs=${needs} kind="risky" aria-label="${label} ${what}" onClick=${confirm}>${label}<//>`;
}
