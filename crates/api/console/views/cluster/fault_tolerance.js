// The failures that the cluster survives, and how to raise that number.

import { useQuery } from "../../api/polling.js";
import { capitalize, plural } from "../../ui/format.js";
import { badge, Card, code, Notice, whenLoaded } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";

/**
 * Shows the parts between backticks as code.
 * @param {string} text
 */
function sentence(text) {
  return `${capitalize(text)}.`.split("`").map((part, index) => (index % 2 ? code(part) : part));
}

/** @param {Api.FaultTolerance} tolerance */
function badges({ node_failures: nodes, survives_zone_failure: zone = null, unavailable_groups: unavailable }) {
  if (unavailable.length > 0) return badge("bad", `${plural(unavailable.length, "group")} without a majority`);

  return [
    nodes > 0 ? badge("good", `${plural(nodes, "node")} may fail`) : badge("warn", "No node may fail"),
    zone !== null && (zone ? badge("good", "Any zone may fail") : badge("warn", "Not every zone may fail")),
  ];
}

/** @param {Api.FaultTolerance} tolerance */
function description({ summary, remedy, unavailable_groups: unavailable }) {
  return html`
    <p>${sentence(summary)}</p>
    ${remedy && html`<${Notice} tone=${unavailable.length > 0 ? "bad" : "plain"}>${sentence(remedy)}<//>`}`;
}

export function FaultTolerance() {
  const loaded = useQuery("fault-tolerance");
  return html`
    <${Card} title="Fault tolerance" id="fault-tolerance" actions=${loaded.data && badges(loaded.data)}>
      ${whenLoaded(loaded, description)}
    <//>`;
}
