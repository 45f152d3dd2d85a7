// Handles every `deploy` event as the agent's consumer `shop`. It needs Node.js 26, and no package.
//
// The agent keeps the position, so a restart of this program or of the agent loses nothing. An event
// comes again until it is acknowledged, so `handle` must be safe to repeat.

import { setTimeout as sleep } from "node:timers/promises";

// Does the work. An exception becomes the reason in the event's receipt.
async function handle(payload) {
  if (!payload) throw new Error("the version is missing");
  console.log("deploy", payload);
}

// Sends a request to this machine's agent. Add the header X-Consul-Token if it needs one.
async function ask(method, path, body) {
  const signal = AbortSignal.timeout(90_000);
  const answer = await fetch(`http://127.0.0.1:8500/v1/event/${path}`, { method, body, signal });
  const text = await answer.text();
  if (!answer.ok) throw new Error(`the agent refuses: ${text}`);
  return text;
}

// Handles and acknowledges each entry, until a request fails.
async function consume() {
  await ask("PUT", "consumer/shop?name=deploy"); // an existing consumer keeps its position
  while (true) {
    const page = JSON.parse(await ask("GET", "feed?consumer=shop&wait=1m"));
    for (const entry of page.Entries) {
      const ack = `ack/shop?cursor=${entry.Cursor}`;
      try {
        if (entry.Kind === "event") {
          const payload = Uint8Array.fromBase64(entry.Payload ?? "");
          await handle(new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(payload));
        } else {
          console.log("events were lost, and a deploy may be among them");
        }
      } catch (error) {
        await ask("PUT", `${ack}&failed`, error.message);
        continue;
      }
      await ask("PUT", ack);
    }
  }
}

while (true) {
  try {
    await consume();
  } catch (error) {
    console.log(error.cause ? `cannot reach the agent: ${error.cause.message}` : error.message);
  }
  await sleep(1000); // the agent may be restarting
}
