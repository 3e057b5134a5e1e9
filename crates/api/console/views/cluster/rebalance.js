// The button that evens out connections across nodes, and the progress of a rebalance.

import { request } from "../../api/http.js";
import { showForm } from "../../ui/dialog.js";
import { number, plural } from "../../ui/format.js";
import { Button, Notice } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";

/** @type {Record<Api.Rebalance["state"], string>} */
const HEADLINES = {
  running: "Rebalancing",
  balanced: "The last rebalance evened out the connections",
  cancelled: "The last rebalance was cancelled",
  incomplete: "The last rebalance is incomplete",
};

/** @type {() => void} */
function start() {
  showForm({
    title: "Rebalance the connections?",
    intro:
      "The fuller nodes disconnect clients until the nodes are even. Each client is disconnected at most once, and its will is published.",
    fields: [
      { name: "rate", label: "Disconnects per second", type: "number", min: 1, max: 1000, required: true },
      {
        name: "include_clean_sessions",
        label: "Include subscribers with clean sessions",
        type: "checkbox",
        hint: "They miss the messages that are published while they reconnect.",
      },
    ],
    initial: { rate: "100", include_clean_sessions: false },
    label: "Rebalance",
    submit: ({ rate, include_clean_sessions }) =>
      request("rebalance", { method: "POST", body: { rate: Number(rate), include_clean_sessions } }).then(() =>
        "Started the rebalance."
      ),
  });
}

/** @type {() => void} */
function cancel() {
  showForm({
    title: "Stop the rebalance?",
    intro: "Clients that moved stay where they are.",
    label: "Stop",
    submit: () => request("rebalance", { method: "DELETE" }).then(() => "Cancelled the rebalance."),
  });
}

/** @param {{ rebalance?: Api.Rebalance | null }} props */
export function RebalanceButton({ rebalance }) {
  const running = rebalance?.state === "running";
  return html`<${Button} needs="operator" onClick=${running ? cancel : start}>${
    running ? "Stop rebalance" : "Rebalance"
  }<//>`;
}

/** @param {{ rebalance: Api.Rebalance }} props */
export function RebalanceProgress({ rebalance: { state, reason, rate, disconnected, reconnected } }) {
  const counts = `${plural(disconnected, "client")} disconnected at up to ${number(rate)} per second, ${
    number(reconnected)
  } reconnected.`;
  return html`<${Notice} tone=${state === "incomplete" ? "warn" : "plain"}>${HEADLINES[state]}${
    reason && `: ${reason}`
  }. ${counts}<//>`;
}
