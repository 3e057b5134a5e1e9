// One source: its counters and its dead letters.

import { segment } from "../../api/http.js";
import { FAST_MS, isNotFound, useQuery } from "../../api/polling.js";
import { bytes, number } from "../../ui/format.js";
import { MissingResource } from "../../ui/no_match.js";
import { code, figures, Notice, Page, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { connectorActions, stateBadge } from "./connectors.js";
import { DeadLetters } from "./dead_letters.js";

/** @param {Route} route */
export function Source({ name }) {
  const path = /** @type {const} */ (`sources/${segment(name)}`);
  const loaded = useQuery(`${path}/status`, FAST_MS);
  if (isNotFound(loaded.error)) return html`<${MissingResource} kind="sources" noun="source" name=${name} />`;

  const status = loaded.data;
  return html`
    <${Page} title=${name} parent=${["sources", "Sources"]} intro=${loaded.last?.endpoint} actions=${
      connectorActions("source", name)
    }
      badge=${loaded.last && html`<span id="status">${stateBadge(status?.state)}</span>`}>
      ${
        whenLoaded(loaded, (status) => html`
        ${status.error && html`<${Notice} tone="bad">${status.error}<//>`}
        ${
          figures([
            { label: "Published", value: number(status.published) },
            { label: "Failed", value: number(status.dropped), note: "Includes retried dead letters" },
            { label: "Dead letters", value: number(status.dead), tone: status.dead > 0 && "warn" },
            { label: "Retrying", value: number(status.retrying) },
            { label: "Not stored", value: number(status.not_stored), tone: status.not_stored > 0 && "warn" },
            { label: "Spool", value: bytes(status.spool_bytes) },
          ])
        }`)
      }
      <${DeadLetters} path=${path} count=${status?.dead} retryEffect="They are published with the source's current settings."
        column=${["Key", (/** @type {Api.SourceDeadLetter} */ { record }) => code(record.key)]} />
    <//>`;
}
