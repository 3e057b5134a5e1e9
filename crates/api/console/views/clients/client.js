// The page of one device. It starts with whether the device is online, and shows only the parts that have content.

import { segment } from "../../api/http.js";
import { can } from "../../api/permissions.js";
import { FAST_MS, useQuery } from "../../api/polling.js";
import { useReloadOnTransition } from "../../api/streams.js";
import { href } from "../../router.js";
import { Button, Card, Page, unansweredNotice, whenLoaded } from "../../ui/parts.js";
import { html, useEffect, useState } from "../../ui/preact.js";
import { table } from "../../ui/table.js";
import { alertTable } from "../fleets/alerts.js";
import { CallForm, focusCallForm } from "./call_form.js";
import { DecommissionButton } from "./decommission.js";
import { denialTable } from "./denials.js";
import { connectionCard, deviceCard } from "./device_cards.js";
import { findings, stateBadge, summary } from "./device_summary.js";
import { PacketTrace } from "./packet_trace.js";
import { sessionCard, subscriptionsCard } from "./session_cards.js";
import { KickButton } from "./status.js";
import { Timeline } from "./timeline.js";

/** @param {Route} route */
export function Client({ name }) {
  return html`<${DevicePage} key=${name} id=${name} />`;
}

/** @param {{ id: string }} props */
function DevicePage({ id }) {
  const loaded = useQuery(`devices/${segment(id)}`, FAST_MS);
  useReloadOnTransition(id);
  const [calls, openCall] = useTool(focusCallForm);
  const [traces, openTrace] = useTool(() => document.getElementById("trace")?.scrollIntoView());

  const { data, last, error } = loaded;
  const state = data?.state ?? "unknown";
  const isHidden = error?.code === "unknown_client";
  const isRemovable = data && (data.state !== "no_record" || data.details?.session || data.credential?.certificates[0]);

  const actions = !isHidden && html`
    <${Button} needs="call" onClick=${openCall}>Call…<//>
    <${Button} needs="operator" onClick=${openTrace}>Trace packets…<//>
    ${can("viewer") && html`<a class="button" href=${href("history", "", { client_id: id })}>Message history</a>`}
    ${state === "online" && html`<${KickButton} id=${id} />`}
    ${isRemovable && html`<${DecommissionButton} id=${id} />`}`;

  return html`
    <${Page} title=${id} parent=${can("read") ? ["clients", "Clients"] : ["fleets", "Fleets"]} actions=${actions}
      badge=${html`<span id="status" role="status">${Boolean(last || error) && !isHidden && stateBadge(state)}</span>`}>
      ${whenLoaded(loaded, (device) => content(device, state))}
      ${calls && html`<${CallForm} id=${id} />`}
      ${traces && html`<${PacketTrace} clientId=${id} />`}
    <//>`;
}

/**
 * A card that is hidden until its button is pressed. Each press calls `reveal` once the card is rendered.
 * @param {() => void} reveal
 * @returns {[isOpen: boolean, open: () => void]}
 */
function useTool(reveal) {
  const [presses, setPresses] = useState(0);
  useEffect(() => {
    if (presses > 0) reveal();
  }, [presses]);
  return [presses > 0, () => setPresses(presses + 1)];
}

/**
 * @param {Api.DeviceReport} device
 * @param {string} state
 */
function content(device, state) {
  const { alerts, details } = device;
  const online = state === "unknown" ? null : state === "online";
  const cards = [deviceCard(device), details && connectionCard(details)].filter(Boolean);

  return html`
    ${summary(device, state)}
    ${unansweredNotice(device.unavailable)}
    ${findings(device)}
    ${alerts.length > 0 && html`<${Card} title="Open alerts" id="alerts">${table(alerts, alertTable("Device"))}<//>`}
    ${cards.length > 1 ? html`<div class="columns">${cards}</div>` : cards}
    ${
      details && html`
      ${
        details.refusals.length > 0
        && html`<${Card} title="Recent rejections" id="denials">${denialTable(details.refusals, false)}<//>`
      }
      ${details.presence && html`<${Timeline} id=${device.client_id} recent=${details.connections} online=${online} />`}
      ${sessionCard(details)}
      ${subscriptionsCard(details)}`
    }`;
}
