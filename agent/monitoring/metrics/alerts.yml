# Prometheus alert rules for gossip-agent. They assume one scrape job per datacenter.
# Every agent reports the whole pool, so rules about the pool aggregate to a single alert.
groups:
  - name: gossip
    rules:
      # The recording rules come first, because the alerts read their results in the same evaluation.
      #
      # If the job gives its targets the label `member`, as `up` then shows, Prometheus renames ours
      # to `exported_member`. These three rules undo that.
      - record: gossip:failed_members
        expr: >-
          max by (job, instance, pool, member) (
            gossip_failed_members unless on (job, instance, member) up
            or label_replace(
              gossip_failed_members and on (job, instance, member) up,
              "member", "$1", "exported_member", "(.*)"
            )
          )

      - record: gossip:missing_members
        expr: >-
          max by (job, instance, pool, member) (
            gossip_missing_members unless on (job, instance, member) up
            or label_replace(
              gossip_missing_members and on (job, instance, member) up,
              "member", "$1", "exported_member", "(.*)"
            )
          )

      - record: gossip:unhealthy_members
        expr: >-
          max by (job, instance, member) (
            gossip_unhealthy_members unless on (job, instance, member) up
            or label_replace(
              gossip_unhealthy_members and on (job, instance, member) up,
              "member", "$1", "exported_member", "(.*)"
            )
          )

      # First term: an agent answers scrapes and lists failures, while another lists it as failed.
      # Second term: agents that have too many failures to name them all have shared no side ID
      # for a minute.
      - record: gossip:partition
        expr: >-
          group by (job, pool) (
            label_replace(gossip_own_name{agent!=""} == 1, "member", "$1", "agent", "(.*)")
            and on (job, instance, pool) gossip:failed_members > 0
            and on (job, pool, member) gossip:failed_members
          )
          or group by (job, pool) (
            max by (job, pool) (min_over_time(gossip_side_id[1m]) and gossip_side_id > 0)
            > min by (job, pool) (max_over_time(gossip_side_id[1m]) and gossip_side_id > 0)
          )

      # Each scraped agent's live members. In a partition, that is the size of its side.
      - record: gossip:side_size
        expr: max by (job, instance, pool) (gossip_members{status="alive"})

      # Without a partition, an agent with fewer members may be of another pool, so it still counts.
      # The side ID covers the minute that it takes to confirm a large partition.
      - record: gossip:smaller_side
        expr: >-
          gossip:side_size < on (job, pool) group_left max by (job, pool) (gossip:side_size)
          and on (job, pool) (gossip:partition or gossip_isolated == 1 or gossip_side_id > 0)

      # The agents whose failed and missing members are ignored. They are on a smaller side, or
      # run the previous release beside a current one. Only current ones have gossip_own_name,
      # and omit the members that were replaced.
      - record: gossip:overruled
        expr: >-
          gossip:smaller_side
          or (gossip:side_size unless on (job, instance, pool) gossip_own_name)
          and on (job, pool) (gossip_own_name unless on (job, instance, pool) gossip:smaller_side)

      # The other rules need an agent that answers. A job counts as ours if it has had our
      # metrics, and for as long as this alert lasts. The job needs static targets: if service
      # discovery removes them all, there is no `up`, and the job looks retired.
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

      - alert: GossipPartition
        expr: gossip:partition
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.pool }} pool is partitioned: running agents list each other as failed."
          description: >-
            Run `gossip members` on each scraped agent to see the sides, and check the network
            between them. The members of a smaller side also raise GossipMemberFailed.

      # One alert for each member that the largest side names, and one for the rest. If a partition
      # has several largest sides, all of them must name the member. The last term covers agents
      # that name nobody.
      - alert: GossipMemberFailed
        expr: >-
          max by (job, pool, member) (
            gossip:failed_members unless on (job, instance, pool) gossip:overruled
          ) > 0
          unless (
            count by (job, pool, member) (
              gossip:failed_members > 0 unless on (job, instance, pool) gossip:smaller_side
            )
            < on (job, pool) group_left count by (job, pool) (gossip:side_size unless gossip:smaller_side)
            and on (job, pool) gossip:partition
          )
          or on (job, pool) max by (job, pool) (
            gossip_members{status="failed"} unless on (job, pool) gossip:failed_members
          ) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ if $labels.member }}{{ $labels.member }} has failed in the {{ $labels.pool }} pool.
            {{- else }}Failed members of the {{ $labels.pool }} pool that no alert names: {{ $value }}.{{ end }}
          description: Run `gossip members -status failed`, then `gossip explain NODE`.

      # A client that hangs in its reboot has the status "left", like a retired one.
      - alert: GossipMemberMissing
        expr: >-
          max by (job, pool, member) (
            gossip:missing_members unless on (job, instance, pool) gossip:overruled
          ) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ if $labels.member }}{{ $labels.member }} is late after a shutdown in the {{ $labels.pool }} pool.
            {{- else }}Late members of the {{ $labels.pool }} pool that no alert names: {{ $value }}.{{ end }}
          description: Run `gossip top` to see who is late, and check whether the machine has started.

      # The member has already waited for its report_checks delay.
      - alert: GossipMemberUnhealthy
        expr: max by (job, member) (gossip:unhealthy_members) > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ or $labels.member "A member" }} has reported a critical check or a failed deployment, and no recovery yet.'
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
