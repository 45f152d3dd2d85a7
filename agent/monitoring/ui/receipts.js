// The receipts of the events that this tab fired, newest first. runs.js lists members in the same way.

import { $, bdi, fill, html, memberButton, muted, output, status } from "./dom.js";
import { clock, compare, ending, inOneLine, number, plural, sentence, short } from "./format.js";
import { view } from "./state.js";

const KEPT = 10;
const MAX_WAITING = 3; // browsers allow six connections per host, and the page needs the others
const CARD_ROOM = 200; // pixels
const FIRST_SHOWN = 50; // members per state, until the reader asks for all

const STATES = { // the worst first: [tone, explanation]
  failed: ["failed", "A handler failed or was interrupted."],
  unhealthy: ["failed", "Ran the event, but failed the health check of its rollout."], // only among the last runs
  missing: ["failed", "Has left, and is not back at the time that it announced."], // likewise
  missed: ["failed", "Never got the event, and can no longer fetch it."],
  down: ["failed", "Listed as failed, so it could not be asked."],
  left: ["failed", "Left before it confirmed the event."],
  silent: ["suspect", "Has not answered. It may have the event."],
  pending: ["suspect", "Answered, but does not have the event yet."],
  running: ["suspect", "A handler is still running or queued."],
  unsupported: ["left", "Cannot confirm events, like Serf and Consul."],
  filtered: ["left", "The event's filters exclude it."],
  received: ["alive", "Got the event, and has no handler for it."],
  superseded: ["alive", "Skipped the event for a newer one of its name."],
  handled: ["alive", "Got the event, and all its handlers succeeded."],
  // Only among the last runs:
  waiting: ["leaving", "Ran the event, and has yet to pass the health check of its rollout."],
  none: ["left", "Has a handler, but no record of a run."],
  "no handler": ["left", "Has no handler for this name."],
  away: ["left", "Has left, so it could not be asked."],
};
export const toneOfRun = (name) => STATES[name]?.[0] ?? "left"; // a later release may add states
export const isBad = (name) => ["failed", "suspect"].includes(toneOfRun(name));
/** A running handler has output only if it cannot be started. */
export const isStillRunning = ({ State, Stderr }) => State === "running" && !Stderr;
const counted = (name, count, tone = STATES[name][0]) => status(tone, `${number(count)} ${name}`);

const BAD_STATE = "the event failed or is unconfirmed at some members"; // a `Reason` of the agent
const LARGE = "Large event: it is not in the list of events, and unsupported members do not get it.";
const JOINING = " This agent has not joined its pool yet.";
const REPEATED = "An earlier try had fired it, so it was not fired again.";
const waiting = new Set(); // the AbortControllers of open requests, oldest first
const updates = new WeakMap(); // card -> a function that takes the members' last runs

function member([name, { State, Exit, Stderr, Remark, Newer, Problem, Critical, NotReached, InProgress, IsAhead }]) {
  const label = view.wan ? bdi(short(name)) : memberButton(name); // receipts are from the LAN
  const remark = State === "failed" ? ending(Exit) : Remark || (Newer && `by ${Newer}`);
  const note = (text, style) => html("div", { class: style }, sentence(text));
  const look = NotReached || InProgress || IsAhead ? "muted" : "problem";
  const problem = Problem && Problem !== remark && note(Problem, look);
  const critical = Critical && Critical !== Problem && note(Critical, "problem");
  return html("li", {}, label, remark && muted(` ${remark}`), Stderr && output(Stderr), problem, critical);
}

/** Group [name, receipt] pairs into [state, pairs], the worst state first. */
export function byState(members) {
  const groups = Map.groupBy(members, ([, { State }]) => State);
  return Object.keys(STATES).filter((name) => groups.has(name)).map((name) => [name, groups.get(name)]);
}

/** The members in one state. A `note` replaces the state's explanation, and a `tone` its color. */
export function group(name, members, note, tone) {
  members.sort(([a], [b]) => compare(a, b));
  const names = html("ul", {}, members.slice(0, FIRST_SHOWN).map(member));
  const more = html("button", {}, `Show all ${number(members.length)}`);
  more.onclick = () => {
    for (const one of members.slice(FIRST_SHOWN)) names.append(member(one));
    names.children[FIRST_SHOWN].querySelector("button")?.focus();
    more.remove();
  };
  const title = html("p", {}, counted(name, members.length, tone), " ", muted(note || STATES[name][1]));
  return html("div", { class: "group" }, title, names, members.length > FIRST_SHOWN && more);
}

/**
 * The agent's verdict covers all members, including those that the token may not read.
 * `lateAt` is the time of the receipts, if the wait has ended before some handlers did.
 */
function verdict({ Complete, Reason, Members }, states, lateAt) {
  const faults = Object.values(Members).filter((one) => isBad(one.State) && !isStillRunning(one));
  if (lateAt && Reason === BAD_STATE && !faults.length) {
    if (!states.includes("running")) return [status("alive", "Ended."), " These handlers succeeded after the wait."];
    return [status("leaving", `Still running at ${clock(lateAt)}.`), ' The wait has ended. See "Last runs" below.'];
  }
  const isHidden = Reason === BAD_STATE && !states.some(isBad);
  const cause = isHidden ? "the cause is at members that this token may not read" : Reason;
  return [
    Complete ? status("alive", "Complete.") : status("failed", "Incomplete."),
    cause && ` ${sentence(cause)}`,
    !isHidden && !states.length && " This token may not read any member.",
    lateAt && states.includes("running") && ` The states are from ${clock(lateAt)}.`,
  ];
}

function result(receipts, lateAt) {
  const { Members } = receipts;
  const groups = new Map(byState(Object.entries(Members)));
  const states = [...groups.keys()];
  const title = html("p", {}, verdict(receipts, states, lateAt));
  const counts = Object.fromEntries(states.map((name) => [name, groups.get(name).length]));
  const isLong = Object.keys(Members).length > FIRST_SHOWN;
  return [title, isLong && tally("In all:", counts), ...states.map((name) => group(name, groups.get(name)))];
}

/** One line for each of the first [name, remark] pairs. */
function remarks(pairs) {
  const lines = pairs.slice(0, FIRST_SHOWN).map(([name, remark]) =>
    html("p", {}, bdi(short(name)), muted(` ${remark}.`)));
  const hidden = pairs.length - FIRST_SHOWN;
  return hidden > 0 ? [...lines, html("p", {}, muted(`And ${number(hidden)} more.`))] : lines;
}

function selection({ Members, Unreachable, Away, AwayUnreachable, Unknown, Retired = [] }) {
  const mayReturn = (name) => !Retired.includes(name);
  const away = Away.filter(mayReturn);
  const reasons = [...Object.entries(Unreachable), ...Object.entries(AwayUnreachable)];
  const omitted = reasons.filter(([name]) => mayReturn(name));
  return [
    html("p", {}, `${plural(Members, away.length ? "present member" : "member")} selected.`),
    ...remarks(Unknown.map((name) => [name, "is not a known member"])),
    ...remarks(omitted.map(([name, reason]) => [name, `does not get the event: ${reason}`])),
    ...remarks(away.map((name) => [name, "is away, and will get the event on its return"])),
  ];
}

/** The number of members in each state. `tones` replaces the colors of some states. */
export function tally(label, counts, tones = {}) {
  const states = Object.keys(STATES).filter((name) => counts[name]);
  const parts = states.map((name) => counted(name, counts[name], tones[name]));
  return html("p", { class: "bar" }, muted(label), parts);
}

/** Add the card of an event that is being sent. */
export function addCard({ name, payload, isLarge }) {
  const time = html("time", {}, clock(Date.now()));
  const start = muted(bdi(short(inOneLine(payload.slice(0, 100)))));
  const body = html("div", {}, status("suspect", "Sent."), " The agent has not answered yet.");
  const title = html("p", {}, time, " ", html("b", {}, bdi(name)), " ", start);
  const card = html("li", {}, title, isLarge && html("p", {}, muted(LARGE)), body);
  $("receipts").prepend(card);
  $("receipts").children[KEPT]?.remove();
  $("receipts").scrollTop = 0;
  return card;
}

/** On a narrow page, the form leaves no room for a new card, which has yet to grow. */
export function revealCard(card) {
  const { top } = card.getBoundingClientRect();
  const lacking = Math.min(top + CARD_ROOM - innerHeight, top);
  if (lacking > 0) scrollBy(0, lacking);
}

export function showRefusal(card, cause) {
  fill(card.lastChild, status("failed", "Not fired."), " ", cause);
}

/** Show that the fire with this `id` has no answer. `retry` sends it again. */
export function showLost(card, id, cause, retry) {
  const outcome = html("p", {}, status("suspect", "It may have been fired."), " ", cause);
  const button = html("button", {}, "Try again…");
  button.onclick = retry;
  fill(card.lastChild, outcome, button);
  updates.set(card, (runs) => {
    if (!Object.values(runs).some(({ ID }) => ID === id)) return;
    fill(outcome, status("suspect", "Fired, but its answer was lost."), ' See "Last runs" below.');
    fill(button, "Get the receipts…");
  });
}

/** Show the last line of an answer. Handlers that outlast the wait get their states from "Last runs". */
function showAnswer(card, { ID, Receipts, Selection, Joining, Warning, AlreadyFired }) {
  const draw = (outcome) => fill(
    card.lastChild,
    AlreadyFired && html("p", {}, REPEATED),
    Selection && selection(Selection),
    outcome,
    Warning && html("p", {}, Warning),
  );
  if (!Receipts) return draw(["Fired without receipts.", Joining && JOINING]);
  const late = Object.entries(Receipts.Members).filter(([, { State }]) => State === "running");
  draw(result(Receipts, late.length > 0 && Date.now()));
  updates.set(card, (runs) => {
    const ended = late.filter(([name, { State }]) =>
      State === "running" && runs[name]?.ID === ID && ["handled", "failed"].includes(runs[name]?.State));
    for (const [name, receipt] of ended) {
      const { State, Exit, Stderr } = runs[name];
      Object.assign(receipt, { State, Exit, Stderr });
    }
    if (ended.length) draw(result(Receipts, Date.now()));
  });
}

/** Complete the cards with the members' last runs, by their names. */
export function updateCards(runs) {
  for (const card of $("receipts").children) updates.get(card)?.(runs);
}

/** Show the `lines` of a fired event's answer, which `controller` aborts. Return whether all have come. */
export async function showReceipts(card, lines, controller) {
  const body = card.lastChild;
  let counts = {};
  waiting.add(controller);
  if (waiting.size > MAX_WAITING) [...waiting][0].abort("replaced");
  fill(body, tally("Waiting:", counts));
  try {
    for await (const line of lines) {
      const answer = JSON.parse(line);
      if (!answer.Progress) {
        showAnswer(card, answer);
        return true;
      }
      counts = answer.Progress;
      fill(body, tally("Waiting:", counts));
    }
  } catch {
    // A broken connection is reported like an answer that ends early.
  } finally {
    waiting.delete(controller);
  }
  const cause = controller.signal.reason === "replaced"
    ? `The page waits for at most ${plural(MAX_WAITING, "event")} at a time.`
    : "The agent stopped answering.";
  const title = html("p", {}, status("suspect", "Fired, but the result is unknown."), " ", cause);
  fill(body, title, Object.keys(counts).length > 0 && tally("Last counts:", counts));
  return false;
}

/** Drop all receipts, because they belong to another token. */
export function clearReceipts() {
  for (const controller of waiting) controller.abort();
  $("receipts").replaceChildren();
}
