// The types that the console's scripts share. Only `tests/lint/run` reads this file.

interface JSON { rawJSON(text: string): object }

/** Anything that can be rendered. */
type Html = object | string | number | boolean | null | undefined;
type Tone = "good" | "warn" | "bad" | "plain";
type Permission = import("./api/permissions.js").Permission;
type Params = Record<string, string | number | boolean | null | undefined>;
/** The values of a form, or a JSON object that is only displayed. */
type Values = Record<string, any>;

interface Route { view: string; name: string; params: Record<string, string>; visit: number }
/** A token has no name. */
/** `name` is that of a local user, and `person` that of a single sign-on. `header` is empty if a proxy adds it. */
interface SignedIn { header: string; name: string | null; person?: string; role?: string; scopes?: string[] | null; fleets?: string[] | null }
/**
 * `data` is set only while it is current. `last` is the latest result, current or not: show it through `whenLoaded`,
 * which marks it, or use it for what states no fact, such as the options of a filter.
 */
interface Loaded<T> { data?: T; last?: T; loadedAt?: number; error?: any }
interface Slice<T> { items: T[]; next?: string | null; unanswered?: string[]; total?: number; incomplete?: boolean }
interface Pages<T> extends Loaded<Slice<T>> { number: number; previous?: () => void; next?: () => void }
/** `keys` maps the titles of the sortable columns to the server's sort keys. */
interface Sorting { keys: Record<string, string>; sort: string; order: string; set(sort: string, order: string): void }

/** `note` says what the value covers. */
interface Figure { label: string; value: string; link?: string; tone?: Tone | false; note?: string; icon?: import("./ui/icons.js").IconName }

interface Log<T> {
  entries: (T & { serial: number })[];
  total: number;
  paused: boolean;
  setPaused(paused: boolean): void;
  add(entry: T): void;
  clear(): void;
}

interface Field {
  name: string;
  label: string;
  type?: "text" | "password" | "number" | "datetime-local" | "select" | "checkbox" | "checks" | "textarea" | "pem" | "file";
  options?: (string | [value: string, label: string])[];
  hint?: string;
  placeholder?: string;
  autocomplete?: string;
  required?: boolean;
  disabled?: boolean;
  narrow?: boolean;
  /** Shown under "More settings". */
  advanced?: boolean;
  rows?: number;
  min?: number;
  max?: number;
}

// The types of API calls. `Api` and `ApiPaths` are generated into `console_api.d.ts`.

/** Stands for the result of `segment`, so that the type of a path identifies its route. */
type Segment = "{}";
/** Stands for the result of `query`. */
type Query = "?";
type PathPattern<P> = P extends `${infer Head}{${string}}${infer Tail}` ? `${Head}${Segment}${PathPattern<Tail>}` : P;
type ApiRoutes = { [P in keyof ApiPaths as PathPattern<P>]: ApiPaths[P] } & {
  "openapi.json": { GET: { body: never; response: Values } };
};
type ApiPath = keyof ApiRoutes | `${keyof ApiRoutes}${Query}`;
type Method = "GET" | "PUT" | "POST" | "DELETE";

type OperationsOf<P> = ApiRoutes[(P extends `${infer Bare}${Query}` ? Bare : P) & keyof ApiRoutes];
/** The field `K` of each member of `T` that has it. */
type FieldOf<T, K> = T extends unknown ? T[K & keyof T] : never;
type BodyOf<P, M> = FieldOf<FieldOf<OperationsOf<P>, M>, "body">;
type ResponseOf<P, M = "GET"> = WithNames<FieldOf<FieldOf<OperationsOf<P>, M>, "response">>;
/** Requests and responses share a resource's schema, but only a request may omit the name. */
type WithNames<R> = R extends { items: (infer Item)[] } ? { items: (Item & { name: string })[] } : R;
type ResourcePath = { [P in keyof ApiRoutes]: ResponseOf<P> extends { items: unknown } ? P : never }[ReadablePath];
type ReadablePath = { [P in keyof ApiRoutes]: "GET" extends keyof ApiRoutes[P] ? P : never }[keyof ApiRoutes];
/** The routes whose response says where the next page starts. */
type PagedPath = { [P in ReadablePath]: keyof ResponseOf<P> & ("next" | "cursor") extends never ? never : P }[ReadablePath];

/** `bytes` is the real size of a payload that the node has cut. */
type MessagePayload = Partial<Pick<Api.QueuedMessage, "payload" | "payload_base64" | "payload_hidden" | "bytes">>;
