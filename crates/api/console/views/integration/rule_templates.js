// Statements from which a new rule can start.

/** @type {Record<string, { label: string, sql: string, dialect?: "rollcall" }>} */
export const RULE_TEMPLATES = {
  messages: { label: "Forward messages unchanged", dialect: "rollcall", sql: "SELECT * FROM 'sensors/#'" },
  threshold: {
    label: "Readings above a threshold",
    sql: "SELECT clientid, timestamp, payload.temp AS temp\nFROM \"sensors/#\"\nWHERE payload.temp > 30",
  },
  presence: {
    label: "Online status of each client",
    sql:
      "SELECT clientid, online, timestamp, reason, node, epoch\nFROM \"$events/client_disconnected\", \"$events/client_connected\"",
  },
  lost: {
    label: "Lost connections",
    dialect: "rollcall",
    sql:
      `SELECT clientid, reason, connected_at, disconnected_at\nFROM "$events/client_disconnected"\nWHERE reason IN ('connection_lost', 'keepalive_timeout')`,
  },
  subscriptions: {
    label: "Subscription changes",
    sql: "SELECT event, clientid, topic, qos\nFROM \"$events/session_subscribed\", \"$events/session_unsubscribed\"",
  },
  queues: {
    label: "Full queues",
    sql: "SELECT clientid, dropped_messages, timestamp\nFROM \"$events/session_queue_full\"",
  },
  alerts: { label: "Fleet alerts", sql: "SELECT * FROM \"$rollcall-alerts/raised\", \"$rollcall-alerts/cleared\"" },
  alarms: {
    label: "Cluster alarms",
    sql: `SELECT * FROM "$events/alarm_raised", "$events/alarm_cleared"\nWHERE severity <> 'info'`,
  },
};
