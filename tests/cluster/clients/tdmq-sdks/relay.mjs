// Makes the calls of tdmq.py with the SDK for Node.js. tdmq_relay.py describes the protocol.

import { createInterface } from "node:readline";
import { mqtt } from "tencentcloud-sdk-nodejs/tencentcloud/services/mqtt/index.js";

const profile = { httpProfile: { protocol: "http://", endpoint: process.argv[2] } };
for await (const line of createInterface({ input: process.stdin })) {
  const [secretId, secretKey, action, ...parameters] = line.split(" ");
  const client = new mqtt.v20240516.Client({ credential: { secretId, secretKey }, region: "ap-guangzhou", profile });
  const response = await client
    .request(action, JSON.parse(parameters.join(" ")))
    .catch((error) => ({ Error: { Code: error.code, Message: error.message }, RequestId: error.requestId }));
  console.log(JSON.stringify({ Response: response }));
}
