// A publisher and a subscriber on MQTT.js, MQTT 5, with persistent sessions. Each goes to the next port when cut off.
//
//   pair.mjs MODULE TOPIC HEARD_AS USER PASSWORD PORT...
//
// Publishes numbers at QoS 2 until standard input ends. Prints each number that arrives, and at last how many were sent.

import { createRequire } from "node:module";
import { setTimeout as pause } from "node:timers/promises";

const UNDER_WAY_MAX = 8;
const PUBLISH_EVERY_MS = 20;
const REST_WITHIN_MS = 20_000;

const [library, topic, heardAs, username, password, ...ports] = process.argv.slice(2);
const mqtt = createRequire(import.meta.url)(library);

function client(role) {
  const servers = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));
  ports.push(ports.shift());
  const session = { clientId: `${topic}-${role}`, clean: false, properties: { sessionExpiryInterval: 3600 } };
  const again = { reconnectPeriod: 100, reconnectOnConnackError: true, resubscribe: false };
  // A node that is down refuses, and the next one is tried.
  return mqtt.connect({ servers, username, password, protocolVersion: 5, ...session, ...again }).on("error", () => {});
}

const [publisher, subscriber] = [client("pub"), client("sub")];
const heard = new Set();
subscriber.on("message", (_, payload) => {
  heard.add(payload.toString());
  console.log(payload.toString());
});
await subscriber.subscribeAsync(heardAs, { qos: 2 });

let [sent, completed] = [0, 0];
process.stdin.resume();
while (!process.stdin.readableEnded) {
  if (publisher.connected && sent - completed < UNDER_WAY_MAX) {
    publisher.publish(topic, String(sent++), { qos: 2 }, () => completed++);
  }
  await pause(PUBLISH_EVERY_MS);
}
const deadline = Date.now() + REST_WITHIN_MS;
while (heard.size < sent && Date.now() < deadline) await pause(PUBLISH_EVERY_MS);
console.log(String(sent));
process.exit(0);
