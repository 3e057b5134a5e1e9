// Whether a registered certificate is accepted. Its stored state is only one of the conditions.

import { words } from "../../ui/format.js";
import { badge } from "../../ui/parts.js";
import { html } from "../../ui/preact.js";

/** @typedef {{ authorities?: Api.CertificateAuthority[], lists?: Api.RevocationList[] }} Trust */

/** @type {(certificate: { not_after: number }) => boolean} */
const isExpired = ({ not_after }) => not_after * 1000 < Date.now();

/** @type {(certificate: Api.Certificate | Api.CertificateAuthority, trust: Trust) => Html} */
export function certificateState(certificate, { authorities, lists }) {
  const { state } = certificate;
  if (state !== "ACTIVE") return badge(state === "REVOKED" ? "bad" : "plain", words(state));
  if (isExpired(certificate)) return badge("bad", "Expired");
  if (!authorities || !lists) return badge("warn", "Unknown");

  const authority = "authority" in certificate && authorities.find(({ id }) => id === certificate.authority);
  if (authority && authority.state !== "ACTIVE") return badge("bad", "CA inactive");
  if (authority && isExpired(authority)) return badge("bad", "CA expired");

  // The API does not report which certificates a list revokes. A CA can be revoked only by another one.
  const mayBeListed = lists.some(({ serials }) => serials > 0) && (authority || authorities.length > 1);
  return mayBeListed
    ? html`${badge("plain", "Registered")}<div class="soft">A revocation list may revoke it.</div>`
    : badge("good", "Active");
}
