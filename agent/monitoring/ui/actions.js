// The page's only two writes. Each is confirmed by typing the name.

import { describeError, get, isRefusal, openLines, request, token } from "./api.js";
import { $, bdi, fill, html, muted, status, wordsIn } from "./dom.js";
import { clock, compare, number, plural, some, visible } from "./format.js";
import { addCard, revealCard, showLost, showReceipts, showRefusal } from "./receipts.js";
import { followFire } from "./runs.js";
import { setView, state, view } from "./state.js";

const GOSSIP_MAX = 512; // bytes of a payload
const LARGE_MAX = 1024 * 1024;
const PAYLOAD_SHOWN = 1000; // characters
const NAMES_SHOWN = 5; // of the selected members
const ALIVE = 1; // a member's `Status`
const PRESENT = [1, 2]; // the `Status` of a member that is alive or leaving
// Consul, as behind a load balancer, refuses this pattern instead of firing at all members.
const EXACT_GUARD = "(where and member need gossip-agent 0.5.0";

const PENDING = "Waiting for the agent. Closing this dialog does not take it back.";
const OUTDATED = "The first try was fired, and another event has followed it. The next try takes a new ID.";
const UNKNOWN_RESULT = "The request may still have had its effect.";

let latest; // the `write` of the latest confirmation

/**
 * The fires that were sent and have no answer, as {id, event, at, card, mayHaveFired}, by `keyOf`.
 * A second try takes the first one's ID, and members run an ID once.
 */
const unanswered = new Map();
const keyOf = ({ name, payload, tags, members }) =>
  JSON.stringify([name, payload, tags.toSorted(), members.toSorted()]);

const causeOf = (error, right) => (error.status ? describeError(error, right) : "The agent did not answer.");

/**
 * Ask, then call `write`, again for each retry. It can outlast the dialog, and gets a function that
 * says whether that is still open. If it returns a function, call it after closing the dialog.
 * `right` is what a token needs for the write.
 */
function confirmThen({ verb, name, text, payload, right }, write) {
  const [dialog, input, button] = [$("confirm"), $("confirm-name"), $("confirm-button")];
  const isOpen = () => latest === write && dialog.open;
  function setPending(isPending) {
    input.readOnly = isPending;
    button.disabled = isPending || visible(input.value.trim()) !== visible(name.trim());
    fill($("confirm-pending"), isPending && PENDING);
    fill($("confirm-cancel"), isPending ? "Close" : "Cancel");
  }
  latest = write;
  fill($("confirm-title"), `${verb} `, bdi(name), "?");
  fill($("confirm-text"), text);
  fill($("confirm-selection"));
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
      fill($("confirm-error"), causeOf(error, right), !isRefusal(error) && [html("br", {}), UNKNOWN_RESULT]);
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

const selectorOf = ({ tags, members }) =>
  [...tags.map((tag) => ["where", tag]), ...members.map((name) => ["member", name])];

async function fire(event, id, card) {
  const { wait } = event;
  const query = new URLSearchParams(wait && { receipts: "handled", progress: "", wait });
  query.set("request-id", id); // `id` would override the agent's `serf_events`
  if (event.isLarge) query.set("large", "");
  for (const pair of selectorOf(event)) query.append(...pair);
  if (query.has("where") || query.has("member")) query.set("node", EXACT_GUARD);
  const path = `event/fire/${encodeURIComponent(event.name)}?${query}`;
  const options = { method: "PUT", body: event.payload, isLan: true };
  const controller = new AbortController();
  const lines = wait
    ? await openLines(path, options, controller)
    : [JSON.stringify(await (await request(path, options)).json())];
  showReceipts(card, lines, controller).then((isWhole) => {
    if (card.isConnected) followFire(event, { hasWaited: Boolean(wait), lostId: !isWhole && id });
  });
  const isUnedited = $("event-name").value.trim() === event.name && $("event-payload").value === event.payload;
  if (isUnedited) $("event-name").value = $("event-payload").value = "";
}

function describePayload({ payload, size }) {
  if (!size) return muted("No payload.");
  const letters = [...payload];
  const start = letters.slice(0, PAYLOAD_SHOWN).join("") + (letters.length > PAYLOAD_SHOWN ? "…" : "");
  const lines = start.split("\n").flatMap((line, index) => [index > 0 && html("br", {}), line]);
  return [muted(`Payload, ${plural(size, "byte")}:`), html("bdi", { class: "output", tabindex: 0 }, lines)];
}

function describeSelection(members) {
  const readable = token() ? " that this token may read" : "";
  if (!members.length) {
    return [status("suspect", `This selects no member${readable}.`), " Check the spelling, and separate with spaces."];
  }
  const names = some(members.map(({ Name }) => Name).sort(compare), NAMES_SHOWN);
  const absent = members.filter(({ Status }) => Status !== ALIVE).length;
  return [
    "This selects ", html("b", {}, plural(members.length, "member")), `${readable}: `, bdi(names), ".",
    absent > 0 && ` Failed or left: ${number(absent)}.`,
  ];
}

/** Ask the agent whom the dialog's event selects. The page's own list may be old, or the WAN's. */
async function showSelection(event) {
  const query = new URLSearchParams(selectorOf(event));
  if (!query.size) return;
  const own = latest;
  fill($("confirm-selection"), muted("Counting the selected members…"));
  const unknown = (error) => [status("suspect", "Cannot count the selected members."), " ", causeOf(error, "node read")];
  const content = await get(`agent/members?${query}`, { isLan: true }).then(describeSelection).catch(unknown);
  if (latest === own) fill($("confirm-selection"), content);
}

/** After v1 and then v2, another v1 is a rollback. With the first ID, it would run nowhere. */
function forgetOtherPayloads({ name, payload }) {
  for (const [key, { event }] of unanswered) {
    if (event.name === name && event.payload !== payload) unanswered.delete(key);
  }
}

/** Confirm and send an event. `earlier` is the unanswered fire that this one repeats. */
function confirmEvent(event, earlier) {
  const tags = event.tags.length ? ` with ${event.tags.join(" and ")}` : "";
  const names = event.members.length ? ` named ${event.members.join(" or ")}` : "";
  const members = `Every member of ${state.overview.Datacenter}${names}${tags}`;
  const text = event.isLarge
    ? `This event is too large for gossip, and has not been fired. ${members} that supports large ` +
      "events can fetch it and run its handlers. Serf and Consul will not get it, " +
      "and it will not be in the list of events."
    : `${members} receives it and runs its handlers.`;
  const verb = event.isLarge ? "Fire large event" : "Fire";
  const repeats = earlier && ` This repeats the unanswered fire of ${clock(earlier.at)} with the same ID, ` +
    "so no member runs it twice, unless the agent has serf_events.";
  const right = `event write on this name${selectorOf(event).length ? ", and node read on the selected members" : ""}`;
  const sent = earlier ?? { id: newId(), event, mayHaveFired: false };
  const question = { verb, name: event.name, text: [text, repeats], payload: describePayload(event), right };
  confirmThen(question, async (isOpen) => {
    if (earlier) sent.mayHaveFired = true; // its request may still be open
    sent.card?.remove();
    const card = addCard(event);
    sent.card = card;
    sent.at ??= Date.now();
    unanswered.set(keyOf(event), sent);
    try {
      await fire(event, sent.id, card);
    } catch (error) {
      // Only the agent knows the size with the name and the encoding.
      const needsLarge = !event.isLarge && error.message.includes("add ?large");
      if (sent.mayHaveFired && sent.card === card && error.message.includes("use a new ID")) {
        Object.assign(sent, { id: newId(), mayHaveFired: false }); // the first try is settled
        earlier = undefined;
        fill($("confirm-text"), text);
        error.message = OUTDATED;
      }
      const cause = causeOf(error, right);
      sent.mayHaveFired ||= !needsLarge && !isRefusal(error);
      if (sent.card !== card) return; // a second try has taken over
      if (sent.mayHaveFired) {
        forgetOtherPayloads(event);
        showLost(card, sent.id, cause, () => confirmEvent(event, sent));
        followFire(event, { lostId: sent.id });
      } else {
        unanswered.delete(keyOf(event));
        showRefusal(card, cause);
      }
      if (!isOpen()) return;
      if (!sent.mayHaveFired) card.remove();
      if (!needsLarge) throw error;
      return () => confirmEvent({ ...event, isLarge: true });
    }
    unanswered.delete(keyOf(event));
    forgetOtherPayloads(event);
    return () => revealCard(card);
  });
  showSelection(event);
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
  if (refusal) return;
  const event = { name, payload, size, wait, tags, members };
  const earlier = unanswered.get(keyOf(event));
  confirmEvent({ ...event, isLarge: earlier?.event.isLarge ?? size > GOSSIP_MAX }, earlier);
}

/** Enter fires, as in the other fields. Shift+Enter begins a line. */
export function handlePayloadKey(event) {
  if (event.key !== "Enter" || event.shiftKey || event.isComposing) return;
  event.preventDefault();
  $("fire-form").requestSubmit();
}

/** The button that opened the dialog may be gone: its member has returned, or its card was replaced. */
export function refocusAfterConfirmation() {
  const { activeElement } = document;
  if ($("confirm").open || (activeElement !== document.body && activeElement.checkVisibility())) return;
  ($("member").open ? $("close-member") : $("receipts")).focus({ preventScroll: true });
}

export function forgetMember() {
  const text = "All members remove it from their lists and stop reconnecting. It can join again.";
  const name = view.member;
  confirmThen({ verb: "Remove", name, text, right: "operator write" }, async () => {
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
