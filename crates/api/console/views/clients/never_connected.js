// The devices that match a search of the client list, but are not in it because they never connected.

import { findNeverConnected } from "../../api/devices.js";
import { useLoad } from "../../api/polling.js";
import { SEARCH_MS } from "../../api/search.js";
import { Card, clientLink, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { stateBadge } from "./device_summary.js";

/** These filters describe a connection. */
const CONNECTION_FILTERS = ["username", "address", "online", "node", "changed"];

/** @param {Pick<Route, "params">} props */
export function NeverConnected({ params }) {
  const { prefix = "", text = prefix } = params;
  const applies = Boolean(text) && !CONNECTION_FILTERS.some((name) => params[name]);
  const loaded = useLoad(
    applies ? `never connected ${text}` : null,
    (signal) => findNeverConnected(text, signal),
    SEARCH_MS,
  );

  const matches = loaded.last?.ids.filter((id) => id.startsWith(prefix)) ?? [];
  const isPartial = loaded.last?.isComplete === false;
  if (matches.length === 0 && !isPartial && !loaded.error) return null;

  const rows = table(matches, {
    label: "Devices that never connected",
    empty: "No match was found.",
    key: (id) => id,
    columns: [["Client id", clientLink], ["Status", () => stateBadge(loaded.data ? "never_connected" : "unknown")]],
  });
  const note = isPartial && html`<p class="soft">There may be more matches. Enter more of the id.</p>`;

  return html`<${Card} title="Never connected" id="never-connected">${whenLoaded(loaded, () => [rows, note])}<//>`;
}
