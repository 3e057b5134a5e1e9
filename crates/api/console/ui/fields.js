// Form controls, rendered from a list of field descriptions.

import { html, useId } from "./preact.js";

/** The size limit of a sink or source. This guards against choosing the wrong file. */
const PEM_BYTES_MAX = 512 * 1024;

/** @type {(text: string | undefined) => string[]} */
export const splitLines = (text) => (text ?? "").split("\n").filter((line) => line.trim() !== "");

/** @type {(text: string | undefined) => number | undefined} */
export const optionalNumber = (text) => (text ? Number(text) : undefined);

/** @type {Field} */
export const QOS_FIELD = { name: "qos", label: "QoS", type: "select", options: ["0", "1", "2"], narrow: true };

/** @type {Field} */
export const EXPIRY_FIELD = {
  name: "expires_in_s",
  label: "Expires",
  type: "select",
  options: [
    ["3600", "In 1 hour"],
    ["86400", "In 1 day"],
    ["2592000", "In 30 days"],
    ["31536000", "In 1 year"],
    ["", "Never"],
  ],
};

/** @param {{ fields: Field[], values: Values, onChange: (values: Values) => void }} props */
export function Fields({ fields, values, onChange }) {
  return fields.map((field) => html`
    <${Control} key=${field.name} field=${field} value=${values[field.name]} set=${(value) =>
      onChange({ ...values, [field.name]: value })} />`
  );
}

/** @type {(field: Field) => string[][]} */
const optionsOf = (field) =>
  (field.options ?? []).map((option) => (typeof option === "string" ? [option, option] : option));

/**
 * The browser cannot report an invalid field in a closed section, and would ignore the submit without a message.
 * @param {Event} event
 */
function reveal({ target }) {
  const section = /** @type {Element} */ (target).closest("details");
  if (section) section.open = true;
}

/** @param {{ field: Field, value: any, set: (value: unknown) => void }} props */
function Control({ field, value, set }) {
  const id = useId();
  const { name, label, type = "text", required, disabled, placeholder } = field;
  const hint = field.hint && html`<small id="${id}-hint">${field.hint}</small>`;
  const common = {
    id,
    name,
    required,
    disabled,
    "aria-describedby": hint ? `${id}-hint` : undefined,
    onInvalid: reveal,
  };
  if (type === "checkbox") {
    return html`
      <div class="field toggle">
        <label class="check"><input type="checkbox" ...${common} checked=${Boolean(value)} onChange=${(event) =>
          set(event.target.checked)} />${label}</label>
        ${hint}
      </div>`;
  }
  if (type === "checks") {
    /** @type {string[]} */
    const chosen = value ?? [];
    return html`
      <fieldset class="field">
        <legend>${label}</legend>
        <div class="row">
          ${
            optionsOf(field).map(([option, text]) => html`
            <label class="check">
              <input type="checkbox" name=${name} value=${option} checked=${chosen.includes(option)}
                onChange=${(event) =>
                  set(
                    event.target.checked ? [...chosen, option] : chosen.filter((other) => other !== option),
                  )} />${text}
            </label>`)
          }
        </div>
        ${hint}
      </fieldset>`;
  }
  const bound = { ...common, value: value ?? "", onInput: (/** @type {any} */ event) => set(event.target.value) };
  const literal = {
    placeholder,
    autocomplete: field.autocomplete ?? (type === "password" ? "new-password" : "off"),
    autocapitalize: "none",
    spellcheck: false,
  };
  let control;
  if (type === "select") {
    control = html`<select ...${bound} onChange=${bound.onInput}>${
      optionsOf(field).map(([option, text]) => html`<option value=${option}>${text}</option>`)
    }</select>`;
  } else if (type === "textarea" || type === "pem") {
    control = html`<textarea rows=${field.rows ?? 3} ...${bound} ...${literal} />`;
  } else if (type === "file") {
    // Forms compare their values as JSON, in which all files are equal.
    control = html`<input type="file" ...${common} onChange=${(event) =>
      set({ file: event.target.files[0], chosenAt: event.timeStamp })} />`;
  } else {
    control = html`<input type=${type} min=${field.min} max=${field.max} ...${bound} ...${literal} />`;
  }
  return html`
    <div class="field ${field.narrow ? "narrow" : ""}">
      <label for=${id}>${label}</label>
      ${control}
      ${
        type === "pem"
        && html`<input type="file" aria-label="${label}: read from a file" onInvalid=${reveal} onChange=${(event) =>
          readPem(event.target, set)} />`
      }
      ${hint}
    </div>`;
}

/**
 * @param {HTMLInputElement} input
 * @param {(text: string) => void} set
 */
async function readPem(input, set) {
  const file = input.files?.[0];
  if (!file) return;
  input.setCustomValidity(
    file.size > PEM_BYTES_MAX ? `This file is too large: the limit is ${PEM_BYTES_MAX / 1024} KiB.` : "",
  );
  if (input.reportValidity()) set(await file.text());
}
