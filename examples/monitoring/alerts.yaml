# Alert rules for Prometheus. Load them with `rule_files`. `page`: traffic is affected, or will be soon. `ticket`: look at it
# within a day.
groups:
  - name: ananta-managers
    rules:
      - alert: AnantaNoLeader
        expr: sum(ananta_raft_is_leader) == 0 or absent(ananta_raft_is_leader)
        for: 30s
        labels: { severity: page }
        annotations:
          summary: No Manager leads. Traffic goes on, but nothing can be changed and no SNAT ports are granted.
          action: "`ananta status` names the replicas that do not answer. A majority must run."
      - alert: AnantaReplicaBehind
        expr: ananta_raft_peer_lag_entries > 10000
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "Replica {{ $labels.peer }} is {{ $value }} log entries behind the leader."
          action: Look at the disk and the load of its server.
      - alert: AnantaCommitsStalled
        expr: ananta_raft_proposals_waiting > 0 and changes(ananta_raft_commit_index[1m]) == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: The leader commits nothing. Traffic goes on, but nothing can be changed.
          action: "`ananta status` names the cause."
      - alert: AnantaProposalsFail
        expr: sum(increase(ananta_raft_proposals_failed_total[5m])) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: Proposals fail again and again.
          action: Look for changes of the leader in ananta_raft_term, and for a full disk.
      - alert: AnantaReplicaCannotLead
        expr: ananta_raft_cannot_lead == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "A majority could not work with {{ $labels.instance }} as its leader."
          action: "`ananta status` names the cause."
      - alert: AnantaSlowDisk
        expr: histogram_quantile(0.99, rate(ananta_raft_sync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "One in 100 writes of {{ $labels.instance }} takes more than {{ $value | humanizeDuration }}."
          action: Give its data folder a faster disk, or one of its own.
      - alert: AnantaSlowReplica
        expr: histogram_quantile(0.99, rate(ananta_raft_peer_round_trip_seconds_bucket[5m])) > 0.15
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "Replica {{ $labels.peer }} answers one in 100 heartbeats after {{ $value | humanizeDuration }}."
          action: Look at the load of both servers, and at the network between them.
      - alert: AnantaGrantsWaiting
        # On a busy site some grants always wait for some milliseconds.
        expr: ananta_grants_waiting > 0 and changes(ananta_mux_safe_index[1m]) == 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: SNAT ports wait until every live MUX knows them. One MUX does not confirm.
          action: "`ananta get muxes` shows the MUX with the lowest index."
      - alert: AnantaCertificateExpires
        expr: ananta_certificate_expiry_seconds < 14 * 86400
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}."
          action: "`ananta certs` makes a new one. Processes read it without a restart."

  - name: ananta-muxes
    rules:
      - alert: AnantaMuxLost
        expr: max(ananta_muxes{state="lost"}) > 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} MUXes are lost. The others carry their traffic."
          action: "`ananta status` names them. Start them again, or drain them."
      - alert: AnantaMuxNotReady
        expr: ananta_mux_ready == 0 unless on(instance) ananta_mux_membership{state="drained"} == 1
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: 'MUX {{ $labels.instance }} is not ready: the check "{{ $labels.check }}" fails.'
          action: "`ananta get muxes` has the reason."
      - alert: AnantaBgpSessionDown
        expr: ananta_mux_bgp_session_up == 0
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "MUX {{ $labels.instance }} has no BGP session with router {{ $labels.router }}."
          action: Compare the settings of both sides. The log of the MUX has the last NOTIFICATION.
      - alert: AnantaMuxOverloaded
        expr: ananta_mux_overloaded == 1
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "MUX {{ $labels.instance }} is overloaded and limits VIPs to their fair shares."
          action: Add MUXes, or look for a flood in ananta_mux_top_talker_packets_per_second.
      - alert: AnantaVipWithdrawn
        expr: max(ananta_vips_withdrawn) > 0
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} VIPs are withdrawn and get no traffic."
          action: "`ananta get vips` names them, and `ananta history` says who or what withdrew them."
      - alert: AnantaMuxLosesPackets
        expr: rate(ananta_mux_input_lost_total[5m]) > 10
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "MUX {{ $labels.instance }} loses {{ $value | humanize }} packets/s before it reads them."
          action: The server has too little CPU time for its traffic. Add MUXes.
      - alert: AnantaMuxCannotSend
        expr: sum by(instance, cause) (rate(ananta_mux_ring_loss_total{cause=~"router-unresolved|tx-ring-full"}[5m])) > 10
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "MUX {{ $labels.instance }} loses {{ $value | humanize }} packets/s that it should send: {{ $labels.cause }}."
          action: "router-unresolved: the router does not answer ARP or neighbour discovery. tx-ring-full: add MUXes."
      - alert: AnantaMuxFlowTableFull
        expr: ananta_mux_table_entries{table="flows-trusted"} / ananta_mux_table_capacity > 0.8
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The flow table of MUX {{ $labels.instance }} is {{ $value | humanizePercentage }} full."
          action: New connections go on without an entry, and may break when their pool changes. Add MUXes.
      - alert: AnantaMuxTableFull
        expr: ananta_mux_table_entries{table!="flows-trusted"} / ananta_mux_table_capacity > 0.8
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The table {{ $labels.table }} of MUX {{ $labels.instance }} is {{ $value | humanizePercentage }} full."
          action: The Managers refuse changes that would exceed it. Delete objects, or begin another site.

  - name: ananta-hosts
    rules:
      - alert: AnantaHostSilent
        expr: max(ananta_hosts_expired) > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "{{ $value }} hosts do not answer. Their backends get no new connections."
          action: "`ananta status` names them."
      - alert: AnantaHostWithoutAgent
        expr: max(ananta_hosts_without_agent) > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "The agents of {{ $value }} hosts are stalled or not running. Nobody checks their backends."
          action: "`ananta status` names them."
      - alert: AnantaMembersUnhealthy
        expr: sum(ananta_vip_failing_members{flows="inbound"}) / sum(ananta_vip_members{flows="inbound"}) > 0.3
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the members of all VIPs fail their health check."
          action: "`ananta pool health -A` has the reasons. The same reason everywhere points to a security group or a health check."
      - alert: AnantaSnatPortsMissing
        expr: sum by(protocol) (ananta_snat_waiting_ranges) > 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: Backends wait for SNAT ports, and their connections to the outside fail.
          action: "`ananta snat usage` shows the VIP and its largest owners. Add a VIP to `outbound`."
      - alert: AnantaSnatPortsRunningOut
        expr: max by(protocol) (ananta_snat_dips_running_short) > 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "Machines use four fifths of their possible SNAT ports of {{ $labels.protocol }} for one destination."
          action: "`ananta status` names backend, destination and remedy: a higher `outbound.maxPorts`, or another VIP."
      - alert: AnantaSnatPortsLow
        expr: >-
          max by(protocol) (ananta_snat_ranges{state="free"})
          / sum by(protocol) (max by(protocol, state) (ananta_snat_ranges)) < 0.1
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the SNAT ports of {{ $labels.protocol }} are free."
          action: "`ananta snat forecast` says when they run out."
      - alert: AnantaHostFlowTableFull
        expr: ananta_agent_table_entries{table="open-flows"} / ananta_agent_table_capacity > 0.8
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "The NAT table of host {{ $labels.instance }} is {{ $value | humanizePercentage }} full."
          action: Further inbound flows are slow, and outbound ones may fail. Move backends to other hosts.
      - alert: AnantaHostTableFull
        expr: ananta_agent_table_entries{table!="open-flows"} / ananta_agent_table_capacity > 0.8
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The table {{ $labels.table }} of host {{ $labels.instance }} is {{ $value | humanizePercentage }} full."
          action: Changes or flows that would exceed it are refused. Move backends to other hosts.
      - alert: AnantaHairpinDropped
        expr: rate(ananta_agent_packet_drop_total{reason="hairpin"}[5m]) > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "A backend on {{ $labels.instance }} calls its own VIP, which leads back to it. These connections fail."
          action: "Set `hairpin: snat` in the VIP, or let the backend call itself directly."
