# Prometheus alert rules for gossip-agent. They assume one scrape job per datacenter.
# Every agent reports the whole pool, so rules about the pool aggregate to a single alert.
groups:
  - name: gossip
    rules:
      # The other rules need an agent that answers. A job counts as ours if it has had our
      # metrics, and for as long as this alert lasts.
      - alert: GossipNoAgentScraped
        expr: >-
          max by (job) (up) == 0
          and on (job) (
            last_over_time(gossip_isolated[3d])
            or last_over_time(ALERTS{alertname="GossipNoAgentScraped"}[3d])
          )
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No agent of the job {{ $labels.job }} can be scraped, so its other alerts are silent."
          description: See the errors on Prometheus's page of targets. Run `gossip top` on any member.

      # One alert for each named member, and one for the rest. An agent that is cut off sees all
      # others as failed, so its names count only if no better agent is scraped. The last line
      # covers agents that name nobody.
      - alert: GossipMemberFailed
        expr: >-
          max by (job, pool, member) (
            gossip_failed_members
            unless on (job, instance, pool) (gossip_isolated == 1 and on (job, pool) gossip_isolated == 0)
          ) > 0
          or on (job, pool) max by (job, pool) (gossip_members{status="failed"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ if $labels.member }}{{ $labels.member }} has failed in the {{ $labels.pool }} pool.
            {{- else }}Failed members of the {{ $labels.pool }} pool that no alert names: {{ $value }}.{{ end }}
          description: Run `gossip members -status failed`, then `gossip explain NODE`.

      # A client that hangs in its reboot has the status "left", like a retired one.
      - alert: GossipMemberMissing
        expr: max by (job, pool) (gossip_missing_members) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Members of the {{ $labels.pool }} pool that are late after a shutdown: {{ $value }}."
          description: Run `gossip top` for their names, and check whether their machines have started.

      # The member has already waited for its report_checks delay.
      - alert: GossipMemberUnhealthy
        expr: max by (job, member) (gossip_unhealthy_members) > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ or $labels.member "A member" }} has reported a critical check, and no recovery yet.'
          description: Run `gossip top` for the members, then `gossip explain NODE` for the checks.

      - alert: GossipAgentIsolated
        expr: gossip_isolated == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reaches no other member."
          description: Check its network, its gossip key and its join addresses.

      - alert: GossipViewsDiffer
        expr: >-
          max by (job, pool) (gossip_members{status="alive"})
          - min by (job, pool) (gossip_members{status="alive"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Agents disagree about the number of live members.
          description: Run `gossip members -agreement` to see which agents differ.

      - alert: GossipFalseAccusations
        expr: max by (job, pool, accuser) (gossip_false_accusations > 0)
        labels: {severity: warning}
        annotations:
          summary: '{{ or $labels.accuser "A member" }} keeps accusing healthy members.'
          description: >-
            Check CPU and packet loss on the accuser. Suspect the accused only if several of them
            keep restarting or stalling.

      - alert: GossipPathFails
        expr: sum without (path) (rate(gossip_probes_total{path=~"relayed|tcp"}[5m])) > 0.05
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches some members only through relays or TCP."
          description: Check that UDP passes in both directions on the gossip port.

      - alert: GossipAgentStalls
        expr: max without (pool) (increase(gossip_stalled_seconds_total[5m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} did not run for over 5 s in the last 5 minutes."
          description: Check for CPU limits, swapping or a paused machine.

      - alert: GossipUndecryptable
        expr: rate(gossip_dropped_total{reason="undecryptable"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps receiving gossip that it cannot decrypt."
          description: >-
            Search its log for "cannot be decrypted", which names the sender. If that is a member,
            run `gossip keyring -list` and look for a key that some members lack. Otherwise
            correct the sender's key, or keep it away from the gossip port if it is a scraper.

      # increase() does not see what an agent counted before its first scrape. Here and below,
      # the term with the start time covers that.
      - alert: GossipEventsMissed
        expr: >-
          increase(gossip_events_missed_total[10m]) > 0
          or gossip_events_missed_total > 0
          and on (job, instance) time() - process_start_time_seconds < 600
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} never got some user events."
          description: Run `gossip events` on that agent to see their senders and numbers.

      # The gauge lasts as long as the fault. The counter shows a fault that no scrape saw.
      - alert: GossipEventLogFails
        expr: >-
          gossip_event_log_failing > 0
          or increase(gossip_event_log_errors_total[5m]) > 0
          or gossip_event_log_errors_total > 0
          and on (job, instance) time() - process_start_time_seconds < 300
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its event log."
          description: >-
            Search its log for "event log", and check the space and permissions of its data
            directory. A file that was unusable at the start or was deleted also needs a restart.
            A restart may repeat events.

      - alert: GossipHandlerHoldsUpEvents
        expr: gossip_handler_oldest_event_age_seconds > 60
        labels: {severity: warning}
        annotations:
          summary: "Events have waited over a minute for a handler on {{ $labels.instance }}."
          description: Run `gossip top` on that agent to see which handler hangs or cannot be started.

      - alert: GossipHandlerFails
        expr: >-
          increase(gossip_handler_runs_total{outcome="failed"}[10m]) > 0
          or gossip_handler_runs_total{outcome="failed"} > 0
          and on (job, instance) time() - process_start_time_seconds < 600
        labels: {severity: warning}
        annotations:
          summary: "A handler has failed on {{ $labels.instance }}."
          description: Its log has the exit status and the end of the standard error.

      - alert: GossipDeploymentFailed
        expr: gossip_retained_events_failed > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} may lack a retained version, because its handler failed."
          description: Run `gossip top` on that agent for the event, and `gossip receipts` for the error.

      - alert: GossipNotificationsFail
        expr: increase(gossip_notifications_total{outcome="failed"}[20m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps failing to notify a receiver."
          description: Run `gossip notify -test` on that agent to see which one, and why.

      - alert: GossipNotificationDropped
        expr: >-
          increase(gossip_notifications_total{outcome="dropped"}[10m]) > 0
          or gossip_notifications_total{outcome="dropped"} > 0
          and on (job, instance) time() - process_start_time_seconds < 600
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has given up a notification."
          description: Its log names the incident and the receiver. `gossip history` shows what happened.
