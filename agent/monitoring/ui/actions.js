// The page's only two writes. Each is confirmed by typing the name.

import { openLines, request } from "./api.js";
import { $, bdi, fill, wordsIn } from "./dom.js";
import { number, visible } from "./format.js";
import { showReceipts } from "./receipts.js";
import { setView, state, view } from "./state.js";

const GOSSIP_MAX = 512; // bytes of a payload
const LARGE_MAX = 1024 * 1024;
// Consul, as behind a load balancer, refuses this pattern instead of firing at all members.
const EXACT_GUARD = "(where and member need gossip-agent 0.5.0";

/** Ask, then call `write`. If that returns a function, call it after the dialog has closed. */
function confirmThen(verb, name, consequence, write) {
  const [input, button] = [$("confirm-name"), $("confirm-button")];
  fill($("confirm-title"), `${verb} `, bdi(name), "?");
  fill($("confirm-text"), consequence);
  fill($("confirm-error"));
  fill(button, verb);
  input.value = "";
  button.disabled = true;
  input.oninput = () => (button.disabled = input.value.trim() !== visible(name).trim());
  $("confirm-form").onsubmit = async () => {
    button.disabled = true;
    try {
      const next = await write();
      $("confirm").close();
      next?.();
    } catch (error) {
      const unknown = "The agent did not answer. Check the result before you try again.";
      fill($("confirm-error"), error.status ? error.message : unknown);
      $("confirm-error").focus();
      button.disabled = false;
    }
  };
  $("confirm").showModal();
}

async function fire(event, wait) {
  const query = new URLSearchParams(wait && { receipts: "handled", progress: "", wait });
  if (event.isLarge) query.set("large", "");
  for (const tag of event.tags) query.append("where", tag);
  for (const name of event.members) query.append("member", name);
  if (query.has("where") || query.has("member")) query.set("node", EXACT_GUARD);
  const path = `event/fire/${encodeURIComponent(event.name)}?${query}`;
  const options = { method: "PUT", body: event.payload };
  const controller = new AbortController();
  const lines = wait
    ? await openLines(path, options, controller)
    : [JSON.stringify(await (await request(path, options)).json())];
  showReceipts(event, lines, controller);
  $("event-name").value = $("event-payload").value = "";
}

function confirmEvent(event) {
  const tags = event.tags.length ? ` with ${event.tags.join(" and ")}` : "";
  const names = event.members.length ? ` named ${event.members.join(" or ")}` : "";
  const members = `Every member of ${state.overview.Datacenter}${names}${tags}`;
  const text = event.isLarge
    ? `This event is too large for gossip, and has not been fired. ${members} that supports large ` +
      "events can fetch it and run its handlers. Serf and Consul will not get it, " +
      "and it will not be in the list of events."
    : `${members} receives it and runs its handlers.`;
  confirmThen(event.isLarge ? "Fire large event" : "Fire", event.name, text, async () => {
    try {
      await fire(event, $("event-wait").value);
    } catch (error) { // only the agent knows the size with the name and the encoding
      if (event.isLarge || !error.message.includes("add ?large")) throw error;
      return () => confirmEvent({ ...event, isLarge: true });
    }
  });
}

export function fireEvent() {
  const [name, payload] = [$("event-name").value, $("event-payload").value];
  const tags = wordsIn("event-tags");
  const members = wordsIn("event-members");
  const { size } = new Blob([payload]);
  const refusal = `The payload has ${number(size)} bytes. The limit is ${number(LARGE_MAX)} (1 MiB).`;
  fill($("fire-error"), size > LARGE_MAX && refusal);
  if (size <= LARGE_MAX) confirmEvent({ name, payload, tags, members, isLarge: size > GOSSIP_MAX });
}

export function forgetMember() {
  const text = "All members remove it from their lists and stop reconnecting. It can join again.";
  const name = view.member;
  confirmThen("Remove", name, text, async () => {
    await request(`agent/force-leave/${encodeURIComponent(name)}?prune`, { method: "PUT" });
    setView({ member: "" });
  });
}
