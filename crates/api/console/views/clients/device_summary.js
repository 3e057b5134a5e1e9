// The top of a device's page: whether it is online, since when and why, and what is wrong with it.

import { similarDeviceIds } from "../../api/devices.js";
import { can } from "../../api/permissions.js";
import { href } from "../../router.js";
import { ago, disconnectReason, plural, time, words } from "../../ui/format.js";
import { DidYouMean } from "../../ui/no_match.js";
import { badge } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";
import { statusBadge } from "./status.js";

/** @param {string} state */
export function stateBadge(state) {
  if (state === "online" || state === "offline") return statusBadge(state === "online");
  return state === "unknown" ? statusBadge(null) : badge("plain", words(state));
}

/**
 * @param {Api.DeviceReport} device
 * @param {string} state
 */
export function summary(device, state) {
  const { tone, headline, text } = describe(device, state);
  const sentences = [
    text,
    device.identity?.enabled === false && "Its identity is disabled, so it cannot connect.",
    device.retired && "It is retired, and returns to its fleets when it connects.",
    device.alerts.length > 0 && `It has ${plural(device.alerts.length, "open alert")}.`,
  ].filter(Boolean);
  const isUnknown = state === "no_record" && !lastRejection(device);
  const suggestion = isUnknown
    && html`<${DidYouMean} text=${device.client_id} candidates=${similarDeviceIds} target=${(
      /** @type {string} */ id,
    ) => href("clients", id)} />`;
  const search = isUnknown && can("read")
    && html`<a class="button" href=${
      href("clients", "", { text: device.client_id.trim() })
    }>Find ids that contain it</a>`;

  return html`
    <div id="summary" class="notice ${tone}">
      <div class="row spread">
        <div><h2>${headline}</h2>${sentences.length > 0 && html`<p>${sentences.join(" ")}${suggestion}</p>`}</div>
        ${search}
      </div>
    </div>`;
}

/** @param {Api.DeviceReport} device */
function lastRejection({ details, since }) {
  // A connection that loses its login is listed with the rejections, but it was accepted.
  const accepted = new Set(details?.connections.map(({ address }) => address));
  const attempts = details?.refusals.filter(({ action, address }) => action === "connect" && !accepted.has(address));
  return attempts?.find(({ at }) => at > (since ?? 0));
}

/**
 * @param {Api.DeviceReport} device
 * @param {string} state
 * @returns {{ tone: Tone, headline: string, text: string }}
 */
function describe(device, state) {
  const since = `since ${time(device.since)} (${ago(device.since)})`;
  const rejection = lastRejection(device);
  const rejected = rejection ? `Its last attempt to connect was rejected ${ago(rejection.at)}.` : "";

  switch (state) {
    case "online": {
      const isHealthy = device.details?.findings.length === 0 && device.alerts.length === 0
        && device.unavailable.length === 0;
      return { tone: "good", headline: `Online ${since}`, text: isHealthy ? "No problems found." : "" };
    }
    case "offline": {
      const reason = device.reason ? `${disconnectReason(device.reason)}.` : "";
      const tone = device.alerts.length > 0 || rejection ? "bad" : "plain";
      return { tone, headline: `Offline ${since}`, text: `${reason} ${rejected}`.trim() };
    }
    case "never_connected":
      return {
        tone: rejection ? "bad" : "plain",
        headline: "Never connected",
        text: rejected || "The device has an identity, but no connection is recorded.",
      };
    case "no_record":
      return rejection ? { tone: "bad", headline: "Not connected", text: rejected } : {
        tone: "plain",
        headline: "There is no record of this client id",
        text: "Client ids are case-sensitive. A decommissioned device has no record either.",
      };
    default:
      return { tone: "warn", headline: "The state is unknown", text: "The cluster cannot confirm it at the moment." };
  }
}

/** @param {Api.DeviceReport} device */
export function findings({ details, reason }) {
  // The summary already gives the reason for the disconnect.
  const found = (details?.findings ?? []).filter(({ cause, at }) =>
    cause !== reason || at !== details?.presence?.since
  );
  return found.length > 0 && html`
    <div id="findings" class="stack">
      ${
        found.map(({ cause, message, at }) => html`
        <div class="notice warn" data-cause=${cause}>
          <div class="row spread"><b>${words(cause)}</b>${at && html`<span>${ago(at)}</span>`}</div>
          <p>${message}</p>
        </div>`)
      }
    </div>`;
}
