// The banner above every page while the node cannot confirm its data.

import { health } from "../api/health.js";
import { time } from "./format.js";
import { html } from "./preact.js";
import { useStore } from "./store.js";

const ADVICE = {
  unreachable: "If it stays down, open the console of another node.",
  no_quorum: "Changes fail until a majority of the nodes is connected.",
};

export function OutageBanner() {
  const { outage } = useStore(health);

  return outage && html`
    <div id="outage" class="notice bad" role="alert">
      <b>${outage.detail}</b>
      <p>Since ${time(outage.since)}, the grey data may be out of date. ${ADVICE[outage.kind]}</p>
    </div>`;
}
