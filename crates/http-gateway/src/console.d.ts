// The types that the console's scripts share. Only `tests/lint/run` reads this file.

/** Anything that can be rendered. */
type Html = object | string | number | boolean | null | undefined;
type Tone = "good" | "warn" | "bad" | "plain";
type Params = Record<string, string | number | boolean | null | undefined>;
/** The values of a form, or a JSON object that is only displayed. */
type Values = Record<string, any>;

interface Route { view: string; name: string; params: Record<string, string>; visit: number }
/** A token has no name. */
interface SignedIn { header: string; name: string | null; role?: string | null }
interface Loaded<T> { data?: T; error?: any }
interface Slice<T> { items: T[]; next: string | null; unanswered?: string[] }
interface Pages<T> extends Loaded<Slice<T>> { number: number; previous?: () => void; next?: () => void }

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
  type?: "text" | "password" | "number" | "select" | "checkbox" | "checks" | "textarea" | "pem";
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

/** Responses of the management API, as far as the console reads them. */
declare namespace Api {
  interface Cluster {
    name: string; id: string; version: string; node: string; leader: string | null; replicas: number; lease_ms: number;
    members: Member[]; missing_quorum?: string; missing_redundancy?: Record<string, string>;
  }
  interface Member {
    id: number; name: string; zone: string | null; mesh: string; partitions: number;
    alive: boolean; leaving: boolean; draining: boolean; votes: boolean;
  }
  interface Rebalance {
    state: "running" | "balanced" | "cancelled" | "incomplete"; reason: string | null; rate: number; disconnected: number; reconnected: number;
  }
  interface Partition { partition: number; leader: number | null; moving: boolean; replicas: number[]; lags?: (number | null)[] }
  interface Figures {
    online: number; sessions: number; subscriptions: number;
    received_per_second: number; sent_per_second: number; dropped_per_second: number;
  }
  interface Stats {
    interval_ms: number; totals: Figures; nodes: (Figures & { node: string })[]; history: (Figures & { at: number })[]; unanswered: string[];
  }
  interface Alarm { name: string; node: string | null; severity: string; message: string; since: number }

  interface Client {
    client_id: string; online: boolean; epoch: number | null; node: string | null; since: number | null; username: string | null;
    last_disconnect: { at: number; reason: string } | null; protocol_version: number | null; keep_alive: number | null;
  }
  interface Session {
    client_id: string; username: string; connected: boolean; subscriptions: number;
    queued_messages: number; queued_bytes: number; dropped_messages: number; expiry_s: number; expires_in_ms: number | null;
  }
  interface Connection { node: string | null; address: string; connected_at: number; disconnected_at: number | null; reason: string | null }
  interface Refusal { at: number; times: number; address: string; client_id: string | null; username: string | null; why: string; action?: string }
  interface Details {
    client_id: string;
    presence: Client | null;
    connection: { node: string; address: string; username: string | null; protocol_version: number; keep_alive: number; in_flight: number } | null;
    session: Session | null;
    subscriptions: { filter: string; qos: number; no_local: boolean; retain_as_published: boolean; where?: string; suspended?: string }[];
    will: (Message & { due_at?: number | null }) | null;
    queue: { messages: Message[]; total: number } | null;
    refusals: Refusal[];
    connections: Connection[];
    findings: { cause: string; message: string; at: number | null }[];
    unavailable: string[];
  }

  /** `bytes` is the real size of a payload that the node has cut. */
  interface Payload { payload?: string; payload_base64?: string; bytes?: number }
  interface Properties {
    content_type?: string; response_topic?: string; correlation_data_base64?: string; message_expiry_interval?: number;
    payload_format_indicator?: number; user_properties?: { name: string; value: string }[];
  }
  interface Message extends Payload { topic: string; qos: number; retain: boolean; properties?: Properties }
  interface Recorded extends Message { id: string; at: number; client_id: string; username: string; address: string }
  interface Packet extends Payload { at: number; node: string; client_id: string; direction: "in" | "out"; packet: string; summary: string }

  interface Policy {
    name: string; effect: "allow" | "deny"; actions: string[]; resources: string[];
    client_id: string | null; username: string | null; ip: string | null; qos: number[]; retain: number;
  }
  interface UnreachablePolicy { name: string; shadowed_by: string[] }
  interface PolicyPreview {
    order: string[]; unreachable: UnreachablePolicy[]; with_share_prefix: string[];
    impact: {
      clients_checked: number; clients_affected: number; clients_losing_connect: number; clients_losing_publish: number;
      subscriptions_suspended: number; subscriptions_removed: number; subscriptions_resumed: number;
      examples: string[]; complete: boolean;
    };
  }
  interface Kind {
    kind: string; singular: string; description: string; read_role: string; write_role: string;
    count: number; count_max: number; secret_fields: string[]; example: Values;
  }
}
