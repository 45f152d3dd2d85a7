// "What changed" and the list of user events, both newest first.
//
// A hidden tab has no stream, so user events arrive only while the page is visible.

import { $, bdi, fill, html, list, memberButton, muted, status } from "./dom.js";
import { clock, number, payload, short, some } from "./format.js";
import { outcomeOf, state } from "./state.js";

const SHOWN = 100;
const LATE = 60_000; // milliseconds after which an arriving event also shows when it was fired
const RETURNS = { // by the state before `alive`
  none: "joined",
  suspect: "answers again",
  alive: "corrected a report that it was down",
  leaving: "is still running",
};
// What an empty list says, by `state.loaded`.
const NO_CHANGES = { done: "Nothing has changed yet.", failed: "Cannot load earlier changes." };
const NO_EVENTS = { done: "none yet", failed: "cannot be loaded" };
// The list lacks large events, those for other members, and those from before the agent's start.
const ONLY_IN_TIMELINE = { ...NO_EVENTS, done: "none listed; see the timeline" };

function detailOf({ Before, After, Planned, Accusers, FirstSight, Member }) {
  if (Before === "none" && Member === state.overview?.Node) return "started";
  if (Before === "none" && FirstSight) return "first seen since this agent started";
  if (After === "alive") return RETURNS[Before] ?? "is back";
  if (After === "failed" && Planned) return "announced a restart";
  if (After === "leaving" || After === "left") return false; // its accusers belong to the failure
  return Accusers.length > 0 && `did not answer ${some(Accusers)}`;
}

/** A member that has failed cannot leave, so it was removed. */
function outcome(change) {
  const isRemoval = change.Before === "failed" && change.After === "left";
  return isRemoval ? status("left", "removed") : status(outcomeOf(change));
}

const counted = (count) => `${number(count)} event${count === 1 ? "" : "s"}`;
const origin = ({ Origin }) => (Origin ? [" ", muted("from ", bdi(short(Origin)))] : []);

function loss(notice) {
  const { Kind, Count, First, Last } = notice;
  if (Kind === "gap") return [`${Count ? counted(Count) : "events"} that left the log unread`];
  const numbers = Count === 1 ? `number ${First}` : `numbers ${First} to ${Last}`;
  return [counted(Count), ...origin(notice), ` (${numbers})`];
}

function content(item) {
  if (item.After) return [outcome(item), [memberButton(item.Member), " ", muted(detailOf(item))]];
  if (!item.ID) return [status("suspect", "missed"), loss(item)];
  const text = [bdi(short(item.Name)), " ", muted(bdi(short(payload(item)))), ...origin(item)];
  const isLate = Date.parse(item.Time) - Date.parse(item.FiredAt) > LATE;
  return [status("event"), [...text, isLate && muted(`, fired ${clock(item.FiredAt)}`)]];
}

function line([item, time]) {
  const [kind, text] = content(item);
  return html("li", {}, html("time", { title: item.Time }, time), kind, html("span", {}, text));
}

function row([item, firedAt]) {
  if (!item.ID) return html("li", {}, status("suspect", "missed"), " ", loss(item));
  const time = firedAt && [html("time", { title: `fired at ${item.FiredAt}` }, firedAt), " "];
  return html("li", {}, time, status("event", bdi(item.Name)), " ", bdi(payload(item)), origin(item));
}

export function renderFeed() {
  const { changes, events, notices, loaded } = state;
  $("feed").dataset.empty = NO_CHANGES[loaded.changes] ?? "Loading";
  const arrived = [...notices, ...events].filter((item) => item.AgentTime);
  const items = [...changes, ...arrived.map((item) => ({ ...item, Time: item.AgentTime }))];
  items.sort((a, b) => Date.parse(a.Time) - Date.parse(b.Time));
  list($("feed"), items.slice(-SHOWN).reverse().map((item) => [item, clock(item.Time)]), line);

  const last = events.at(-1);
  const summary = last && [`${number(events.length)} recent · latest: `, bdi(short(last.Name))];
  const missed = notices.reduce((sum, { Count }) => sum + (Count ?? 0), 0);
  const warning = missed ? [" · ", status("suspect", `${number(missed)} missed`)] : [];
  const empty = state.history?.events?.length ? ONLY_IN_TIMELINE : NO_EVENTS;
  fill($("events-summary"), summary ?? empty[loaded.events] ?? "loading", warning);
  const rows = [...events, ...notices].map((item) => [item, item.FiredAt && clock(item.FiredAt)]);
  list($("event-list"), rows.reverse(), row);
}
