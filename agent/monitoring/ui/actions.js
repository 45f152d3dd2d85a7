// The page's only two writes. Each is confirmed by typing the name.

import { get, isRefusal, openLines, request } from "./api.js";
import { $, bdi, fill, html, muted, wordsIn } from "./dom.js";
import { number, plural, short, visible } from "./format.js";
import { addCard, showFailure, showReceipts } from "./receipts.js";
import { followFire } from "./runs.js";
import { setView, state, view } from "./state.js";

const GOSSIP_MAX = 512; // bytes of a payload
const LARGE_MAX = 1024 * 1024;
const PAYLOAD_SHOWN = 1000; // characters
const PRESENT = [1, 2]; // the `Status` of a member that is alive or leaving
// Consul, as behind a load balancer, refuses this pattern instead of firing at all members.
const EXACT_GUARD = "(where and member need gossip-agent 0.5.0";

const PENDING = "Waiting for the agent. Closing this dialog does not take it back.";
const UNANSWERED = "The agent did not answer. Check the result before you try again.";

let latest; // the `write` of the latest confirmation

/**
 * Ask, then call `write`, again for each retry. It can outlast the dialog, and gets a function that
 * says whether that is still open. If it returns a function, call it after closing the dialog.
 */
function confirmThen({ verb, name, text, payload }, write) {
  const [dialog, input, button] = [$("confirm"), $("confirm-name"), $("confirm-button")];
  const isOpen = () => latest === write && dialog.open;
  function setPending(isPending) {
    input.readOnly = isPending;
    button.disabled = isPending || input.value.trim() !== visible(name).trim();
    fill($("confirm-pending"), isPending && PENDING);
    fill($("confirm-cancel"), isPending ? "Close" : "Cancel");
  }
  latest = write;
  fill($("confirm-title"), `${verb} `, bdi(name), "?");
  fill($("confirm-text"), text);
  fill($("confirm-payload"), payload);
  fill($("confirm-error"));
  fill(button, verb);
  input.value = "";
  setPending(false);
  input.oninput = () => setPending(input.readOnly);
  $("confirm-form").onsubmit = async () => {
    input.focus(); // a disabled button would lose the focus
    fill($("confirm-error"));
    setPending(true);
    try {
      const next = await write(isOpen);
      if (!isOpen()) return;
      dialog.close();
      next?.();
    } catch (error) {
      if (latest !== write) return;
      setPending(false);
      fill($("confirm-error"), error.status ? error.message : UNANSWERED);
      if (!dialog.open) dialog.showModal();
      $("confirm-error").focus();
    }
  };
  dialog.showModal();
}

/** A random UUID. Over plain HTTP, only localhost has `crypto.randomUUID`. */
function newId() {
  const digit = () => (crypto.getRandomValues(new Uint8Array(1))[0] % 16).toString(16);
  return "xxxxxxxx-xxxx-4xxx-8xxx-xxxxxxxxxxxx".replace(/x/g, digit);
}

async function fire(event, id, card) {
  const { wait } = event;
  const query = new URLSearchParams(wait && { receipts: "handled", progress: "", wait });
  query.set("request-id", id); // `id` would override the agent's `serf_events`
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
  showReceipts(card, lines, controller).then(() => card.isConnected && followFire(event.name, Boolean(wait)));
  const isUnedited = $("event-name").value.trim() === event.name && $("event-payload").value === event.payload;
  if (isUnedited) $("event-name").value = $("event-payload").value = "";
}

function describePayload({ payload, size }) {
  if (!size) return muted("No payload.");
  const text = html("bdi", { class: "output", tabindex: 0 }, short(payload, PAYLOAD_SHOWN));
  return [muted(`Payload, ${plural(size, "byte")}:`), text];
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
  const verb = event.isLarge ? "Fire large event" : "Fire";
  const id = newId();
  let card;
  let mayHaveFired = false;
  confirmThen({ verb, name: event.name, text, payload: describePayload(event) }, async (isOpen) => {
    card?.remove();
    card = addCard(event);
    try {
      await fire(event, id, card);
    } catch (error) {
      // Only the agent knows the size with the name and the encoding.
      const needsLarge = !event.isLarge && error.message.includes("add ?large");
      mayHaveFired ||= !needsLarge && !isRefusal(error);
      showFailure(card, error, mayHaveFired);
      if (!isOpen()) return;
      if (!mayHaveFired) card.remove();
      if (!needsLarge) throw error;
      return () => confirmEvent({ ...event, isLarge: true });
    }
  });
}

export function fireEvent() {
  const name = $("event-name").value.trim();
  const payload = $("event-payload").value;
  const wait = $("event-wait").value;
  const tags = wordsIn("event-tags");
  const members = wordsIn("event-members");
  const { size } = new Blob([payload]);
  const tooLarge = `The payload has ${number(size)} bytes. The limit is ${number(LARGE_MAX)} (1 MiB).`;
  const refusal = name ? size > LARGE_MAX && tooLarge : "Enter the name of the event.";
  fill($("fire-error"), refusal);
  if (!refusal) confirmEvent({ name, payload, size, wait, tags, members, isLarge: size > GOSSIP_MAX });
}

export function forgetMember() {
  const text = "All members remove it from their lists and stop reconnecting. It can join again.";
  const name = view.member;
  confirmThen({ verb: "Remove", name, text }, async () => {
    const members = await get("agent/members"); // the page's own list is old after an outage
    if (members.some(({ Name, Status }) => Name === name && PRESENT.includes(Status))) {
      throw Object.assign(new Error("It has returned, and was not removed."), { status: 409 });
    }
    await request(`agent/force-leave/${encodeURIComponent(name)}?prune`, { method: "PUT" });
    return () => {
      setView({ member: "" });
      $("member").close(); // at once, because nothing behind it can take the focus
      $("members").focus();
    };
  });
}
