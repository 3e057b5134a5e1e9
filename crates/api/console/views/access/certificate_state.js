// Whether a registered certificate is accepted. Its stored state is only one of the conditions.

import { words } from "../../ui/format.js";
import { badge } from "../../ui/parts.js";

/** @typedef {{ authorities?: Api.CertificateAuthority[] }} Trust */

/** @type {(certificate: { not_after: number }) => boolean} */
const isExpired = ({ not_after }) => not_after * 1000 < Date.now();

/** @type {(certificate: Api.Certificate | Api.CertificateAuthority, trust: Trust) => Html} */
export function certificateState(certificate, { authorities }) {
  const { state } = certificate;
  if (state !== "ACTIVE") return badge(state === "REVOKED" ? "bad" : "plain", words(state));
  if (isExpired(certificate)) return badge("bad", "Expired");
  if (certificate.revoked_by_list) return badge("bad", "Revoked by a list");
  if (!authorities) return badge("warn", "Unknown");

  const authority = "authority" in certificate && authorities.find(({ id }) => id === certificate.authority);
  if (authority && authority.state !== "ACTIVE") return badge("bad", "CA inactive");
  if (authority && isExpired(authority)) return badge("bad", "CA expired");

  return badge("good", "Active");
}
