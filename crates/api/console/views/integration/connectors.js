// The lists of sinks and sources, with their state.

import { request, segment } from "../../api/http.js";
import { useLoad } from "../../api/polling.js";
import { href } from "../../router.js";
import { DeleteButton } from "../../ui/dialog.js";
import { duration, number, words } from "../../ui/format.js";
import { badge, Button, Card, code, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { editResource, typeName } from "./resource_form.js";
import { warningNotices } from "./warnings.js";

/** @typedef {{ name: string } & Pick<Api.Sink | Api.Source, "type" | "warnings"> & Partial<Api.SinkStatus | Api.SourceStatus>} Row */

/** @type {Record<string, Tone>} */
const TONES = { connected: "good", failing: "bad", disabled: "plain" };

export const stateBadge = (state = "unknown") => badge(TONES[state] ?? "warn", words(state));

/** @type {(status: Partial<Api.SinkStatus>) => string} */
export const lag = (
  { pending, oldest_pending_age_ms: age },
) => (pending === 0 || typeof age === "number" ? duration(age ?? 0) : "Unknown");

/** @type {(kind: "sink" | "source", name: string) => Html} */
export const connectorActions = (kind, name) => html`
  <${Button} needs="admin" aria-label="Edit ${kind} ${name}" onClick=${() => editResource(`${kind}s`, name)}>Edit<//>
  <${DeleteButton} path="${kind}s/${segment(name)}" what="${kind} ${name}" then=${href(`${kind}s`)}
    effect=${
      kind === "sink"
        ? "Its pending records and dead letters are deleted permanently."
        : "It stops publishing, and its dead letters are deleted permanently."
    } />`;

/** @param {{ kind: "sink" | "source", intro: string, counters: import("../../ui/table.js").Table<Row>["columns"] }} props */
function Connectors({ kind, intro, counters }) {
  /** @type {Loaded<Row[]>} */
  const loaded = useLoad(kind, async (signal) => {
    const { items } = await request(`${kind}s`, { signal });
    // A status that fails leaves only its own row unknown.
    const status = (/** @type {{ name: string }} */ { name }) =>
      request(`${kind}s/${segment(name)}/status`, { signal }).catch((error) => ({ error: error.message }));
    return Promise.all(items.map(async (item) => ({ ...item, ...(await status(item)) })));
  });
  return html`
    <${Page} title="${
      words(kind)
    }s" intro=${intro} actions=${html`<${Button} needs="admin" kind="primary" onClick=${() =>
      editResource(`${kind}s`)}>Create ${kind}<//>`}>
      <${Card}>
        ${
          whenLoaded(loaded, (items) => table(items, {
            label: `${kind}s`,
            empty: `No ${kind}s.`,
            key: ({ name }) => name,
            columns: [
              ["Name", ({ name }) => html`<a href=${href(`${kind}s`, name)}>${name}</a>`],
              ["Endpoint", ({ type, endpoint }) => html`${typeName(type)} ${code(endpoint)}`],
              [
                "State",
                ({ state, error, warnings }) =>
                  html`${stateBadge(loaded.data && state)}${error && html`<div class="soft">${error}</div>`}${
                    warningNotices(warnings)
                  }`,
              ],
              ...counters,
              ["Actions", ({ name }) => connectorActions(kind, name), "actions"],
            ],
          }))
        }
      <//>
    <//>`;
}

export const Sinks = () => html`
  <${Connectors} kind="sink" intro="Sinks deliver what rules select. Lag is the age of the oldest pending record." counters=${[
    ["Pending", (/** @type {Partial<Api.SinkStatus>} */ sink) => number(sink.pending), "number"],
    ["Lag", (/** @type {Partial<Api.SinkStatus>} */ sink) => lag(sink), "number"],
    ["Delivered", (/** @type {Partial<Api.SinkStatus>} */ sink) => number(sink.delivered), "number"],
    ["Dead letters", (/** @type {Partial<Api.SinkStatus>} */ sink) => number(sink.dead), "number"],
  ]} />`;

export const Sources = () => html`
  <${Connectors} kind="source" intro="Sources publish messages from Kafka, RocketMQ or another MQTT broker." counters=${[
    ["Published", (/** @type {Partial<Api.SourceStatus>} */ source) => number(source.published), "number"],
    ["Failed", (/** @type {Partial<Api.SourceStatus>} */ source) => number(source.dropped), "number"],
    ["Dead letters", (/** @type {Partial<Api.SourceStatus>} */ source) => number(source.dead), "number"],
  ]} />`;
