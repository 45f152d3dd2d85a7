// The critical checks.

import { $, bdi, fill, html, list, muted, output, status } from "./dom.js";
import { number, short } from "./format.js";
import { state } from "./state.js";

export function buildCheck({ Node, Name, ServiceName, Output, Notes, Maintenance }) {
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

export function renderOutages() {
  const { Checks, ChecksOmitted } = state.overview;
  $("checks").hidden = !Checks.length;
  list($("check-list"), Checks, buildCheck);
  fill($("checks-note"), ChecksOmitted && `And ${number(ChecksOmitted)} more.`);
}
