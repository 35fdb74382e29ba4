# Prometheus alerting rules for quorlock. troubleshooting.md explains how to respond to each alert.
#
# A counter does not exist until its first event, so `increase` alone misses that event. A counter
# also vanishes while scrapes fail, so its reappearance alone is not an event. Each rule for rare
# events therefore fires for about five minutes if the counter:
#
#   1. increased;
#   2. is new, or differs from its last sample in the day before the five-minute window; or
#   3. was missing from a successful scrape five minutes ago, as it is after a process restart.
groups:
  - name: quorlock
    rules:
      - alert: QuorlockNodeDown
        expr: quorlock_node_down > 0
        for: 1m
        annotations:
          summary: "{{ $labels.node }} is down. Locks keep working while a quorum of nodes is up."
      - alert: QuorlockNodeFails
        expr: >
          increase(quorlock_node_failures_total{reason=~"auth|config|protocol|server"}[5m]) > 0
          or quorlock_node_failures_total{reason=~"auth|config|protocol|server"}
            unless quorlock_node_failures_total{reason=~"auth|config|protocol|server"}
            == last_over_time(quorlock_node_failures_total{reason=~"auth|config|protocol|server"}[1d] offset 5m)
          or quorlock_node_failures_total{reason=~"auth|config|protocol|server"}
            unless quorlock_node_failures_total{reason=~"auth|config|protocol|server"} offset 5m
            and on (job, instance) (up offset 5m == 1 or quorlock_node_down offset 5m)
        annotations:
          summary: "{{ $labels.node }} fails with {{ $labels.reason }} errors. Run quorlock check."
      - alert: QuorlockNoQuorum
        expr: >
          increase(quorlock_requests_total{outcome="no_quorum"}[5m]) > 0
          or quorlock_requests_total{outcome="no_quorum"} unless quorlock_requests_total{outcome="no_quorum"}
            == last_over_time(quorlock_requests_total{outcome="no_quorum"}[1d] offset 5m)
          or quorlock_requests_total{outcome="no_quorum"} unless quorlock_requests_total{outcome="no_quorum"} offset 5m
            and on (job, instance) (up offset 5m == 1 or quorlock_node_down offset 5m)
        annotations:
          summary: "Lock requests fail because too few nodes can vote."
      - alert: QuorlockLost
        expr: >
          increase(quorlock_lost_total[5m]) > 0
          or quorlock_lost_total unless quorlock_lost_total
            == last_over_time(quorlock_lost_total[1d] offset 5m)
          or quorlock_lost_total unless quorlock_lost_total offset 5m
            and on (job, instance) (up offset 5m == 1 or quorlock_node_down offset 5m)
        annotations:
          summary: "A lock was lost while held ({{ $labels.reason }}). Work may have run unprotected."
      - alert: QuorlockNodeRestarted
        expr: >
          increase(quorlock_node_restarts_total[5m]) > 0
          or quorlock_node_restarts_total unless quorlock_node_restarts_total
            == last_over_time(quorlock_node_restarts_total[1d] offset 5m)
          or quorlock_node_restarts_total unless quorlock_node_restarts_total offset 5m
            and on (job, instance) (up offset 5m == 1 or quorlock_node_down offset 5m)
        annotations:
          summary: "{{ $labels.node }} restarted. If that was not planned, read its log."
      # `last_over_time` keeps a failed scrape from resolving these two alerts or restarting `for`.
      - alert: QuorlockNodeForgets
        expr: last_over_time(quorlock_node_problems{problem=~"evicts|unidentified"}[5m]) > 0
        annotations:
          summary: "{{ $labels.node }} can evict locks or restart undetected ({{ $labels.problem }})."
      - alert: QuorlockRotationHalfWay
        expr: last_over_time(quorlock_node_problems{problem=~"login_refused|stale_certificates"}[5m]) > 0
        for: 1h
        annotations:
          summary: "A password or certificate change for {{ $labels.node }} is incomplete ({{ $labels.problem }})."
      # Fires at more than ten plus twice the timeouts of the same hour yesterday. An instance with
      # no samples from that hour is compared with the highest of its job, or else with zero.
      - alert: QuorlockTimeouts
        expr: >
          increase(quorlock_requests_total{outcome="timed_out"}[1h]) > 10 + 2 * (
            increase(quorlock_requests_total{outcome="timed_out"}[1h] offset 1d)
            or 0 * increase(quorlock_requests_total{outcome="timed_out"}[1h]) + on (job, resource) group_left ()
              max by (job, resource) (increase(quorlock_requests_total{outcome="timed_out"}[1h] offset 1d))
            or 0 * increase(quorlock_requests_total{outcome="timed_out"}[1h])
          )
        annotations:
          summary: "More lock requests than usual time out. A job may hold its lock for too long."
