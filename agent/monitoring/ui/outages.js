// The critical checks and the other datacenters.

import { $, bdi, fill, html, list, muted, output, status } from "./dom.js";
import { number, plural, short } from "./format.js";
import { state } from "./state.js";

const TONES = { alive: "alive", left: "left", unknown: "suspect" }; // all others are outages
// "alive" says only that its servers answer, and nothing about its other members.
const WORDS = { alive: "reachable", leaderless: "no leader" };

function buildCheck({ Node, Name, ServiceName, Output, Notes, Maintenance }) {
  const title = [
    Maintenance ? status("leaving", "maintenance") : status("failed", "critical"),
    " ",
    html("b", {}, bdi(short(ServiceName || Name, 64))),
    " on ",
    bdi(short(Node)),
    ServiceName && !Maintenance && muted(" · ", bdi(short(Name, 64))),
  ];
  const text = (Maintenance ? Notes : Output).trim();
  return html("li", {}, html("p", {}, title), text && output(text));
}

function buildDatacenter({ Name, State, Alive, Failed, Flaps, Port, Expected, Suspected }) {
  const details = [
    Port && `requests to port ${Port} fail`,
    Alive && `${plural(Alive, "server")} ${Suspected ? "silent" : "alive"}`,
    Failed && `${plural(Failed, "server")} failed`,
    Flaps && `flapping, ${Flaps} times`,
    Expected && "a server is expected back",
  ];
  const word = State === "alive" && Suspected
    ? status("suspect", "suspected")
    : status(TONES[State] ?? "failed", WORDS[State] ?? State);
  const name = html("b", {}, bdi(short(Name)));
  return html("li", {}, word, " ", name, muted(["", ...details.filter(Boolean)].join(" · ")));
}

export function renderOutages() {
  const { Checks = [], ChecksOmitted, Datacenters = [] } = state.overview;
  $("checks").hidden = !Checks.length;
  list($("check-list"), Checks, buildCheck);
  fill($("checks-note"), ChecksOmitted && `And ${number(ChecksOmitted)} more.`);
  $("datacenters").hidden = !Datacenters.length;
  const isCalm = ({ State }) => State === "alive" || State === "left";
  const troubledFirst = Datacenters.toSorted((a, b) => isCalm(a) - isCalm(b));
  list($("datacenter-list"), troubledFirst, buildDatacenter);
}
