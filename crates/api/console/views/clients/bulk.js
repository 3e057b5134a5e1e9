// Selects clients in a list, and kicks them or deletes their sessions together.

import { request } from "../../api/http.js";
import { can } from "../../api/permissions.js";
import { showForm } from "../../ui/dialog.js";
import { number, plural } from "../../ui/format.js";
import { Button } from "../../ui/parts.js";
import { html, useState } from "../../ui/preact.js";
import { DELETE_SESSION_FIELD } from "./status.js";

/** The server's limit for one page, and for one request to kick. */
const BATCH_SIZE = 1000;
/** Selecting all matches takes one search per batch. */
const SELECT_ALL_MAX = 10_000;
const NAMED_MAX = 5;

/**
 * Returns a column of checkboxes and a toolbar, if the user may act. The selection spans pages, and ends when `key` changes.
 * @param {string} key
 * @param {Pages<{ client_id: string }>} pages
 * @param {import("../../api/paging.js").Fetcher<{ client_id: string }>} fetchSlice
 * @param {"client" | "session"} kind
 */
export function useBulkAction(key, { data }, fetchSlice, kind) {
  const [state, setState] = useState({ key, ids: /** @type {string[]} */ ([]) });
  if (state.key !== key) setState({ key, ids: [] });
  const ids = state.key === key ? state.ids : [];
  const select = (/** @type {string[]} */ next) => setState({ key, ids: [...new Set(next)] });
  const { items = [], total = 0 } = data ?? {};
  /** @type {import("../../ui/table.js").Column<{ client_id: string }>} */
  const column = ["Select", ({ client_id: id }) => html`
    <input type="checkbox" aria-label="Select ${id}" checked=${ids.includes(id)}
      onChange=${() => select(ids.includes(id) ? ids.filter((other) => other !== id) : [...ids, id])} />`, "select"];
  if (!can("operator")) return { columns: [], toolbar: null };

  const toolbar = (items.length > 0 || ids.length > 0) && html`
    <${Button} onClick=${() => select([...ids, ...items.map((one) => one.client_id)])}>Select page<//>
    ${
      total > items.length
      && html`<${Button} onClick=${async () => select(await allMatches(fetchSlice, total))}>Select all ${
        number(total)
      }<//>`
    }
    ${
      ids.length > 0 && html`
      <${Button} onClick=${() => select([])}>Clear selection<//>
      <${Button} needs="operator" kind="risky" onClick=${() => confirmKick(ids, kind, select)}>${
        kind === "client" ? "Kick" : "Delete"
      } ${plural(ids.length, kind)}<//>`
    }`;
  return { columns: [column], toolbar };
}

/**
 * @param {import("../../api/paging.js").Fetcher<{ client_id: string }>} fetchSlice
 * @param {number} total
 */
async function allMatches(fetchSlice, total) {
  if (total > SELECT_ALL_MAX) {
    throw new Error(`At most ${number(SELECT_ALL_MAX)} matches can be selected at once. Narrow the search.`);
  }
  const ids = [];
  /** @type {string | null} */
  let cursor = null;
  do {
    const slice = await fetchSlice(cursor, BATCH_SIZE, new AbortController().signal);
    ids.push(...slice.items.map((one) => one.client_id));
    cursor = slice.next ?? null;
  } while (cursor !== null && ids.length < SELECT_ALL_MAX);
  return ids;
}

/**
 * @param {string[]} ids
 * @param {"client" | "session"} kind
 * @param {(remaining: string[]) => void} select
 */
function confirmKick(ids, kind, select) {
  const [label, done, effect] = kind === "client"
    ? [
      "Kick",
      "Kicked",
      "The connections close. The clients can connect again at once; add a block rule to prevent that.",
    ]
    : [
      "Delete",
      "Deleted",
      "The subscriptions and queued messages are deleted permanently, and the connections close.",
    ];
  // A second attempt must not kick the clients that have reconnected since the first.
  let remaining = ids;
  let kicked = 0;
  showForm({
    title: `${label} ${plural(ids.length, kind)}?`,
    intro: html`
      <p><code>${ids.slice(0, NAMED_MAX).join(", ")}</code>${
        ids.length > NAMED_MAX && ` and ${number(ids.length - NAMED_MAX)} more`
      }</p>
      <p>${effect}</p>`,
    fields: kind === "client" ? [DELETE_SESSION_FIELD] : [],
    label,
    danger: true,
    async submit({ delete_session = kind === "session" }) {
      while (remaining.length > 0) {
        const result = await request("client-kicks", {
          method: "POST",
          body: { client_ids: remaining.slice(0, BATCH_SIZE), delete_session },
        });
        kicked += result.kicked;
        remaining = [...remaining.slice(BATCH_SIZE), ...result.unconfirmed];
        select(remaining);
        if (result.unconfirmed.length > 0) {
          throw new Error(
            `${done} ${number(kicked)} so far. Choose ${label} again for the remaining ${number(remaining.length)}.`,
          );
        }
      }
      return `${done} ${plural(kicked, kind)}${
        kicked < ids.length ? `; ${number(ids.length - kicked)} had already gone` : ""
      }.`;
    },
  });
}
