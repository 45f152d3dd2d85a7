"""What the fields of the responses mean. OpenAPI and the manual both show these texts."""

__all__ = ["MEANINGS"]

MEANINGS: dict[str, dict[str, str]] = {
    "Selection": {
        "Members": "The number of selected members that are alive or failed, before `?service=` "
        "is applied.",
        "Events": "The number of events that were fired to name the members.",
        "Unreachable": "Selected members that do not get the event, each with the reason.",
        "Away": "Selected members that have left or are leaving.",
        "AwayUnreachable": "Away members that do not get the event, each with the reason. At most "
        "16 further events name away members, starting with the last to leave.",
        "Unknown": "Names in `?member=` that the agent does not know. They make receipts "
        "incomplete; with `?dc=*`, only if no datacenter knows them.",
        "Warnings": "Sentences about partial matches, and about conditions on tags that the event "
        "has no room for.",
        "Retired": "Members in `Away` and `AwayUnreachable` that were removed on purpose, if there "
        "are any. `gossip event` does not call them away.",
    },
    "LastRuns": {
        "Unfinished": "A rollout that has stopped, has had a failure, or still runs. `Flags` has "
        "its options and `Reason` its bad states, if they are known. It is `Settled` if it has "
        "stopped, but leaves nothing to resume. The command and the web UI then omit it.",
        "Retained": "The retained events of this name.",
        "Behind": "The members that have run neither the retained event that selects them nor a "
        "newer event that selects them.",
        "Ahead": "The members with a newer payload than the retained event that selects them.",
        "Expect": "The payload of `?expect=`, in base64.",
        "AllowsMaintenance": "With `?expect=`: whether maintenance was excused. If the field is "
        "absent, it was not.",
        "HasCritical": "A selected member has `Critical`.",
        "HasLost": "With `?expect=`: a selected member has a `Lost` check.",
        "OnlyUnselected": "Without `?expect=`: the result is incomplete only because of members "
        "that cannot answer, and that no known event selects.",
        "Mixed": "The selected members last ran different payloads.",
        "InProgress": "Without `?expect=`: a rollout has not stopped, and its members show recent "
        "work.",
    },
    "LastRun": {
        "ID": "The ID of the event, or of its rollout if it belongs to one.",
        "LTime": "The Lamport time of that event or rollout.",
        "Payload": "The first 512 of `Size` bytes. With a retention of 0, no payload is stored, "
        "so it is null after a restart.",
        "At": "The start of the run, by the member's clock; the year 1970 if that time is lost.",
        "Right": "Whether this member lets `gossip receipts` exit with 0.",
        "Problem": "Why the member is not `Right`, if its state does not say so.",
        "Critical": "The names of the member's critical checks. Maintenance is one. A token needs "
        "`service:read` to see the name of a service's check.",
        "Lost": "With `?expect=`: names a check that was removed and not replaced, as far as the "
        "token may read it. One that counts against the member is in `Problem` instead.",
        "Unchecked": "With `?expect=`: names a check that is not critical, but has had no good "
        "result since the handler ended. The member passes on its earlier status.",
        "FailedRuns": "How many extra runs of that check have failed since then, if any has.",
        "OnlyExtraRuns": "With `?expect=`: the checks in `Critical` have failed their extra runs, "
        "but their status is not critical.",
        "Maintenance": "With `?expect=`: the member or one of its services is in maintenance.",
        "NotReached": "The member is wrong only because an unfinished rollout has not come to it.",
        "InProgress": "The member is wrong only because its rollout needs more time, as while it "
        "waits out `-healthy`. Its `State` may be `unhealthy`.",
    },
    "EventEntry": {
        "Origin": "The sender. `Origin`, `Run`, `Seq` and `FiredAt` are null if the event came "
        "without a number, as from Serf or Consul.",
        "Run": "The series in which the sender numbers its events.",
        "Seq": "The event's number in that series.",
        "FiredAt": "When the event was fired, by the sender's clock.",
    },
    "MissedEntry": {
        "Count": "The number of events of `Origin`, from `First` to `Last`, that this agent never "
        "got, whatever their names and filters.",
    },
    "GapEntry": {
        "Count": "The number of entries that expired before they were read. Null for the cursor "
        "of another agent, and for a lost or damaged log.",
    },
    "Consumer": {
        "Events": "The names of its events. Empty if it gets all.",
        "Cursor": "Its position: none of its events up to here waits.",
        "Backlog": "The entries that wait for an acknowledgement. A gap is one.",
        "BacklogSince": "When the oldest of them arrived at this agent.",
        "LastContact": "When a client last created it, read its feed or acknowledged. Null if none "
        "has since the agent's start.",
        "Persistent": "False with `-dev`, and while the agent cannot write its position.",
    },
    "History": {
        "Node": "The observer.",
        "Since": "The response covers the time from `Since` to `Now`.",
        "Entries": "Oldest first.",
        "Rollouts": "The rollouts that began in that time.",
        "Retained": "The events that were retained in that time, except those in `Rollouts`.",
        "Events": "User events, counted by name and minute of arrival.",
        "EventsSince": "`Events` is complete from this time on.",
        "Warning": "At a client, why no server has given the incidents of other datacenters.",
    },
    "Rollout": {
        "Flags": "The rollout's options.",
        "Reason": "Why the rollout stopped, if it did.",
        "Token": "The name of the token that started the rollout at this agent.",
    },
    "PastRetainedEvent": {
        "Payload": "In base64. With a retention of 0, it may be null after a restart.",
        "Flags": "The event's selectors.",
    },
    "EventCount": {
        "Tokens": "The names of the `http_tokens` that fired these events at this agent.",
    },
    "HistoryEntry": {
        "End": "Null while it lasts. A group lasts from its first start to its last end.",
        "Spans": "Each member's own part in an incident. Other entries have none.",
    },
    "MemberSpan": {
        "End": "Null while it lasts for this member.",
        "EndSeen": "False if it was over by `End` but may have ended earlier, for example while "
        "this agent was not running.",
        "Cause": "Why the member failed, in a few words. Empty for other kinds than `failed`, "
        "and if it was not stored.",
    },
    "Change": {
        "Index": "Grows by one per change, and across restarts.",
        "Time": "In UTC. For an old failure, the time of the failure.",
        "Since": "When the state `After` began. This is `Time`, except that a refutation keeps "
        "the time at which the member became alive.",
        "FirstSight": "True if `Since` is only when this agent met the pool, as after its own "
        "restart. The member may have been alive for longer.",
        "Before": "`none`, `alive`, `suspect`, `leaving`, `left`, `failed` or `forgotten`.",
        "After": "The same values. Both are `alive` when the agent refuted an accusation of "
        "itself. An old failure goes from `none` to `failed`.",
        "Planned": "True for a failure after an announced restart, and for the return from it.",
        "Accusers": "The first accuser that the agent heard of, then up to 7 that confirmed.",
        "Way": "`probe`, `timeout`, `gossip`, `exchange` (push/pull), `intent` or `snapshot`.",
        "Source": "The sender's name or IP address, if there was a sender.",
        "Probe": "The agent's own failed probe, or null.",
        "Score": "The agent's health score.",
        "Stalled": "The seconds lost to the agent's stalls that ended in the minute before.",
        "Text": "What happened, in words.",
        "Next": "The next step, if there is one.",
    },
    "Probe": {
        "Nacks": "The relays that had no answer either.",
        "TCP": "`refused`, `filtered`, `silent`, `closed`, `unreachable` or `untried`.",
    },
    "Explanation": {
        "Past": "The member's entries in the history.",
        "LastRuns": "The last run of up to five event names, newest first. Each needs `event` read.",
    },
    "MemberChecks": {
        "Known": "The member has sent its list of failing checks.",
        "Problem": "Otherwise, why not. `Failing` may still name some.",
        "Reports": "The member has `report_checks`.",
        "Failing": "Up to 16 checks that are critical, or were reported and have not recovered.",
        "Omitted": "The number of further ones, with those that the token may not read.",
        "OutputHidden": "Why the checks have no `Output`, or empty.",
        "Notes": "Those of the explanation's `Notes` that only repeat these fields.",
        "Warnings": "Up to 16 checks whose status is `warning`. Null if the member has not said.",
        "WarningsOmitted": "The number of those beyond 16.",
        "Troubles": "Up to 8 open troubles, and then the last 8 that have ended, newest first. Null "
        "if the member has not said.",
        "TroublesOmitted": "The number of those that the token may not read.",
        "MaintenanceOverdue": "The seconds by which its maintenance has outlasted `-for`, or 0.",
    },
    "FailingCheck": {
        "Critical": "False during the delay after a repair.",
        "HasResult": "False while the check only has the status with which it started.",
        "Reported": "The member has told the pool of it.",
        "Output": "Up to 512 characters, from both ends. Null unless the member has "
        "`report_checks`, and the token has `agent` read for it.",
        "Removed": "Its service was deregistered for being critical. It is listed for up to a minute.",
    },
    "WarningCheck": {"Output": "As in a `FailingCheck`."},
    "Trouble": {
        "Output": "The last critical one before the report. Otherwise as in a `FailingCheck`.",
        "Start": "The first critical result, by the member's clock. Null if that is unknown.",
        "End": "When the check became good, or was removed. Null with any other `Ending`.",
        "Ending": "`recovered`, `removed`, `unwatched` if `report_checks` was turned off, `unknown`, "
        "or empty while it lasts.",
        "SpansRestart": "The member's agent was stopped meanwhile, so the true end may be earlier.",
    },
    "MemberRun": {
        "Payload": "Its first 512 bytes, or null if the member has not kept it.",
        "State": "As in a receipt, or `unknown` if the outcome was not stored.",
        "Time": "When the run began, by the member's clock.",
    },
}
"""By the name of the schema, and then of the field. A field whose name says all has no entry."""
