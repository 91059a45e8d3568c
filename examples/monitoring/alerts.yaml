# Alert rules for Prometheus, on the metrics of dynamokv.contrib.prometheus.
groups:
  - name: dynamokv
    rules:
      - alert: DynamokvNotReady
        expr: dynamokv_ready == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot serve some requests"
          description: "python -m dynamokv status says why. If most hosts are down: docs/operate/failures.md, A majority is lost."
      - alert: DynamokvKeysCannotBeRead
        expr: dynamokv_ownerless_partitions > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} reaches no owner of {{ $value }} partitions"
          description: "Start the members that are down, or restore the link."
      - alert: DynamokvHintsFull
        expr: dynamokv_hints_full > 0
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} has no room for more hints, so sloppy writes fail"
          description: "Bring the absent members back, or raise hint_bytes and hint_bytes_per_target."
      - alert: DynamokvMemberDown
        expr: max(dynamokv_members{state="down"}) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value }} members are down for longer than a restart takes"
          description: "Start them again, or replace them: docs/operate/failures.md, Replace a lost member. Do not replace the members of a region that is only cut off."
      - alert: DynamokvRegionCutOff
        expr: max by (region) (dynamokv_region_cut_off) == 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "The region {{ $labels.region }} cannot be reached from another one"
          description: "Restore the link. Giving the region up loses the writes that only it holds: docs/guides/regions.md, A cut."
      - alert: DynamokvRegionWaits
        expr: max by (region) (dynamokv_region_stage{stage="waiting"}) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "The region {{ $labels.region }} has too few members to own data. Is its name misspelt?"
      - alert: DynamokvDegraded
        expr: max(dynamokv_degraded) == 1 and max(dynamokv_members{state="down"}) == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "A member is slow, lost or full, a clock is ahead, or copies are missing"
          description: "python -m dynamokv status says which."
      - alert: DynamokvWritesRefusedByDisk
        expr: increase(dynamokv_events_total{event="commit_failures"}[5m]) > 0
        labels: {severity: page}
        annotations:
          summary: "The disk of {{ $labels.instance }} refuses writes"
      - alert: DynamokvVolumeNearlyFull
        # A full cache stays at about 0.9. For a ring that evicts nothing, 0.85 warns earlier.
        expr: dynamokv_storage_used_ratio > 0.97
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The store of {{ $labels.instance }} fills {{ $value | humanizePercentage }} of its room for data"
      - alert: DynamokvOverloaded
        expr: rate(dynamokv_events_total{event="overloaded"}[5m]) > 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} requests a second"
      - alert: DynamokvEventLoopLate
        expr: dynamokv_event_loop_lag_seconds > 0.2
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The application of {{ $labels.instance }} blocks its event loop"
      - alert: DynamokvHintsPileUp
        expr: dynamokv_hinted_keys > 0 and on() max(dynamokv_members{state="down"}) == 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.instance }} cannot bring {{ $value }} missed writes to members that are up"
      - alert: DynamokvLeaseHolderIsSlow
        expr: increase(dynamokv_events_total{event="lease_pauses"}[5m]) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "Writes of {{ $labels.instance }} wait for the holder of a read lease again and again"
          description: "The status of this member names it under read_leases, paused."
      - alert: DynamokvFeedBehind
        # Each instance reports all feeds of the ring.
        expr: max by (bucket, feed) (dynamokv_feed_behind) == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The feed {{ $labels.feed }} of the bucket {{ $labels.bucket }} is an hour behind, or at a quarter of its bound"
          description: "Start or speed up its followers, or drop it: docs/guides/feeds.md, The backlog has a bound."
      - alert: DynamokvFeedNearlyLost
        expr: max by (bucket, feed) (dynamokv_feed_backlog_ratio) > 0.75
        labels: {severity: page}
        annotations:
          summary: "The feed {{ $labels.feed }} of the bucket {{ $labels.bucket }} is at {{ $value | humanizePercentage }} of the backlog at which it is lost"
          description: "Start its followers. To gain time, raise the bound with python -m dynamokv feed RING create --max-backlog."
      - alert: DynamokvFeedLost
        expr: max by (bucket, feed) (dynamokv_feed_lost) == 1
        labels: {severity: page}
        annotations:
          summary: "The feed {{ $labels.feed }} of the bucket {{ $labels.bucket }} lacks changes"
          description: "Empty what was built from it, drop it, and create it again: docs/guides/feeds.md, Keeping a copy."
