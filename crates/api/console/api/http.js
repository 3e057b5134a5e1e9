// Calls to the management API, and their errors.

import { Store } from "../ui/store.js";
import { parseJson, readJson } from "./json.js";
import { isChangingPassword, session, signOut } from "./session.js";

const REQUEST_TIMEOUT_MS = 15_000;
/** Longer than the time that a node allows a search or a connection test. */
const SLOW_REQUEST_TIMEOUT_MS = 35_000;
const READ_ONLY_POSTS = ["device-sheets/preview", "policies/explain", "roll-call", "rules/test"];

/**
 * @typedef {object} Call
 * @property {string} [method]
 * @property {unknown} [body] sent as JSON, except for a Blob
 * @property {AbortSignal} [signal]
 * @property {Record<string, string>} [headers]
 * @property {SignedIn | null} [credential] used instead of the session's
 */

export class ApiError extends Error {
  /**
   * @param {number} status 0 if there was no response
   * @param {string} code
   * @param {string} detail
   */
  constructor(status, code, detail) {
    super(detail);
    this.status = status;
    this.code = code;
  }
}

/** Counts the changes made through this tab. Views reload when it increases. */
export const changes = new Store(0);

/** What the node reported about the last change made through this tab. */
export const lastFindings = new Store(/** @type {Api.ChangeFinding[]} */ ([]));

export const reload = () => changes.set(changes.value + 1);

export const segment = /** @type {(name: string) => Segment} */ (encodeURIComponent);

/** The header that makes a PUT fail instead of replacing an object. */
export const CREATE_ONLY = { "If-None-Match": "*" };

/**
 * Builds a query string from the parameters that are not empty.
 * @param {Params} params
 */
export function query(params) {
  const given = Object.entries(params).filter(([, value]) => (value ?? "") !== "");
  const text = given.length ? `?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}` : "";
  return /** @type {Query} */ (text);
}

/**
 * Explains a rejection that does not come from the API itself.
 * @param {Response} response
 */
function fromGateway(response) {
  if (response.headers.get("Content-Type")?.includes("problem+json")) return null;

  if (response.status === 431) {
    return new ApiError(
      431,
      "headers_too_large",
      "The token or the cookies are too large for the node or its gateway. A token may have 64 KiB.",
    );
  }
  if (response.type === "opaqueredirect" || response.status === 401 || response.status === 403) {
    return new ApiError(
      response.status,
      "gateway",
      "A gateway in front of the node rejected the request. Reload the page to sign in there again.",
    );
  }
  return null;
}

/**
 * Returns a successful response, or throws an `ApiError`. The caller bounds the wait with `signal`.
 * @param {string} path below `/api/v1/`
 * @param {Call} [call]
 */
export async function open(
  path,
  { method = "GET", body, signal, headers = {}, credential = session.value.credential } = {},
) {
  // Browsers resolve these segments even when they are escaped, so the call would reach another object.
  if (path.split("?")[0].split("/").some((part) => part === "." || part === "..")) {
    throw new ApiError(
      0,
      "dot_segment",
      "A browser cannot request a name that is only one or two dots. Use the command line.",
    );
  }

  const isQuery = method === "GET" || (method === "POST" && READ_ONLY_POSTS.includes(path.split("?")[0]));
  const isChange = !isQuery && !path.startsWith("dry-run/") && !Object(body).dry_run;
  const response = await fetch(`api/v1/${path}`, {
    method,
    signal,
    body: body === undefined || body instanceof Blob ? body : JSON.stringify(body),
    // With X-Requested-With, the node's 401 does not make the browser open its own password prompt.
    headers: {
      "X-Requested-With": "XMLHttpRequest",
      ...(credential?.header && { Authorization: credential.header }),
      ...headers,
    },
    // A gateway in front of the node may admit the browser by a cookie.
    credentials: "same-origin",
    // The API never redirects, and a gateway's sign-in page must not pass for its response.
    redirect: "manual",
    cache: "no-store",
  }).catch((error) => {
    if (error.name === "AbortError") throw error;
    const outcome = isChange ? " The change may still have been made." : "";
    throw new ApiError(
      0,
      "unreachable",
      `The node ${error.name === "TimeoutError" ? "did not respond in time" : "cannot be reached"}.${outcome}`,
    );
  });
  if (response.ok && isChange) {
    lastFindings.set(parseJson(response.headers.get("Rollcall-Findings") ?? "[]"));
  }
  if (response.ok) return response;
  const gatewayError = fromGateway(response);
  if (response.status === 401 && credential && credential === session.value.credential && !isChangingPassword()) {
    signOut(gatewayError?.message ?? "Your credentials are no longer valid. Sign in again.");
  }
  if (gatewayError) throw gatewayError;
  /** @type {Partial<Api.Problem>} */
  const problem = (await readJson(response).catch(() => null)) ?? {};
  throw new ApiError(
    response.status,
    problem.code ?? "",
    problem.detail ?? `The node responded with status ${response.status}.`,
  );
}

/**
 * Like `open`, with a timeout.
 * @param {string} path
 * @param {Call} [call]
 */
export function send(path, call = {}) {
  const isSlow = path.startsWith("search/") || (call.method === "POST" && path.endsWith("/test"));
  const timeout = AbortSignal.timeout(isSlow ? SLOW_REQUEST_TIMEOUT_MS : REQUEST_TIMEOUT_MS);
  return open(path, { ...call, signal: call.signal ? AbortSignal.any([call.signal, timeout]) : timeout });
}

/**
 * Returns the JSON of a response, or null if it has no body.
 * @template {ApiPath} P
 * @template {Method} [M="GET"]
 * @param {P} path
 * @param {Omit<Call, "method" | "body"> & { method?: M, body?: BodyOf<P, M> }} [call]
 * @returns {Promise<ResponseOf<P, M>>}
 */
export async function request(path, call) {
  return readJson(await send(path, call));
}

/**
 * Returns the plan of a change without making it.
 * @param {string} path
 * @param {Call} call
 * @returns {Promise<Api.DryRun>}
 */
export const dryRun = async (path, call) => readJson(await send(`dry-run/${path}`, call));

/**
 * Reads an object to edit it. With `headers`, the later PUT fails if another user has changed the object.
 * @template {ReadablePath} P
 * @param {P} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<{ value: ResponseOf<P>, headers: Record<string, string> }>}
 */
export async function readForUpdate(path, signal) {
  const response = await send(path, { signal });
  const tag = response.headers.get("ETag");
  return { value: await readJson(response), headers: tag ? { "If-Match": tag } : {} };
}

/** @param {unknown} error */
export function describe(error) {
  if (error instanceof ApiError && error.code === "not_found") {
    return "This node does not support this call. It may run an older release.";
  }
  if (error instanceof ApiError && error.code === "precondition_failed") {
    return "The name is already in use, or the object was changed after you opened it. Nothing was saved.";
  }
  if (error instanceof DOMException && error.name === "AbortError") return "The action was stopped before it finished.";
  const text = error instanceof Error ? error.message : String(error);
  return /[.!?]$/.test(text) ? text : `${text}.`;
}
