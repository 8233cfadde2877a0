# Prometheus alerting rules for one member's node, vault service and gateways.
# docs/operate/monitor.md says what to do about each.
groups:
  - name: p2pledger
    rules:
      - alert: P2PLedgerInternalError
        expr: increase(p2pledger_execution_internal_errors_total[15m]) > 0
        labels: {severity: page}
        annotations:
          summary: A contract raised an unexpected error. This is a bug that affects every correct node; report it to the developers.
      - alert: P2PLedgerEquivocation
        expr: increase(p2pledger_consensus_equivocations_total[1h]) > 0
        labels: {severity: page}
        annotations:
          summary: A validator signed two conflicting votes. Its key has been stolen or is in use on two nodes; 'p2pledger status' names it.
      - alert: P2PLedgerDown
        expr: up{job="p2pledger"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: The node is not running. Its last log line says why, for example that it halted because its state differs from the chain's.
      - alert: P2PLedgerStalled
        expr: p2pledger_consensus_stalled_seconds > 60
        labels: {severity: page}
        annotations:
          summary: No block has been committed for a minute although work is waiting. Run 'p2pledger status' to see why.
      - alert: P2PLedgerNotReady
        expr: p2pledger_node_ready == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The node is not taking part in consensus, or the chain has stalled. 'p2pledger status' and /readyz?verbose say why.
      - alert: P2PLedgerFaultBudgetUsed
        expr: p2pledger_consensus_nonvoting_validators >= floor((p2pledger_consensus_validators - 1) / 3) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: As many validators are not voting as the consortium can tolerate, so one more will stall the chain. 'p2pledger status' names them.
      - alert: P2PLedgerClockOff
        expr: p2pledger_node_troubles{kind=~"clock_off|chain_time_ahead"} > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: This machine's clock differs from the other members', or the chain's time is ahead of it. Check time synchronisation before votes are lost.
      - alert: P2PLedgerViewChanges
        expr: rate(p2pledger_consensus_view_changes_total[15m]) * 60 > 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: The primary is changing more than once a minute. Look for slow links or a faulty primary.
      - alert: P2PLedgerBadSignatures
        expr: rate(p2pledger_verify_bad_signatures_total[15m]) > 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: A peer or client keeps sending invalid signatures.
      - alert: P2PLedgerDiskFillsUp
        expr: p2pledger_store_free_bytes < 5e9
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Less than 5 GB is free, or the volume is no longer mounted. The node exits when it cannot write, so free some space.
      - alert: P2PLedgerLogLinesMissing
        expr: p2pledger_lines_missing > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: This node has {{ $value }} lines of patients' logs left to fetch. No member may give up a disk until 'p2pledger node lines status' shows them complete.
      - alert: P2PLedgerFewLogCopies
        expr: p2pledger_lines_complete_copies <= floor((p2pledger_consensus_validators - 1) / 3)
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Only {{ $value }} validators are known to hold all lines of the patients' logs. Keep every disk and backup; 'p2pledger node lines status' names the members.
      - alert: P2PLedgerNoShare
        expr: p2pledger_sharing_key_epoch > 0 and p2pledger_sharing_holds_share == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: This validator has no share of the newest threshold key, so readers depend on the other validators. The validators refresh the key by themselves; 'p2pledger doctor' says what they wait for.
      - alert: P2PLedgerCeremonyStuck
        expr: p2pledger_sharing_phase > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: A threshold key ceremony has been running for half an hour. 'p2pledger chain threshold-key status' shows who has not responded.
      - alert: P2PLedgerReleasesUnreported
        expr: p2pledger_release_unreported > 0
        for: 30m
        labels: {severity: page}
        annotations:
          summary: This validator has released key shares that are not yet reported on the chain, so patients' access logs do not show them.
      - alert: P2PLedgerErasureOverdue
        expr: p2pledger_erasure_overdue > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: A patient's erasure request is past its deadline for a decision. 'p2pledger erase status' lists it.
      - alert: P2PLedgerErasureUncertified
        expr: p2pledger_erasure_uncertified > 0
        for: 7d
        labels: {severity: ticket}
        annotations:
          summary: An erasure was decided a week ago, and this organisation has not yet certified that everything is deleted.
      - alert: P2PLedgerVaultDown
        expr: up{job="p2pledger-vault"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: The vault service does not answer on its ops port. Readers cannot fetch records from it, and other custodians cannot store replicas.
      - alert: P2PLedgerDoctorFinding
        expr: p2pledger_doctor_findings > 0
        for: 3m
        labels: {severity: page}
        annotations:
          summary: A check of this member's services, records or chain fails. Run 'p2pledger doctor', which names the cause and what to do.
      - alert: P2PLedgerEnrolmentHeld
        expr: p2pledger_vault_enrolment_held > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: After a restore, new patients are not enrolled, so staff cannot open their charts. Run 'p2pledger patient missing'.
      - alert: P2PLedgerVaultDatabaseDown
        expr: p2pledger_vault_database_up == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: The custodian's database commits no writes, so nobody can be admitted or enrolled. 'p2pledger store status' says why.
      - alert: P2PLedgerVaultBucketDown
        expr: p2pledger_vault_bucket_up == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: The vault's bucket accepts no writes, so no record can be stored. 'p2pledger doctor' says why.
      - alert: P2PLedgerVaultAuditFailed
        expr: p2pledger_vault_audit_failed_holders > 0
        labels: {severity: ticket}
        annotations:
          summary: Our own store or a replica failed to prove that it holds our records. Run 'p2pledger vault repair'.
      - alert: P2PLedgerVaultNotAudited
        expr: time() - p2pledger_vault_audit_timestamp_seconds > 3 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: The replicas have not been checked for three days. Run 'p2pledger vault audit'.
  - name: p2pledger-gateway
    rules:
      - alert: P2PLedgerGatewayDown
        expr: up{job="p2pledger-gateway"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: The gateway, or one of its workers, does not answer on its ops port. Staff cannot read charts through it.
      - alert: P2PLedgerGatewayErrors
        # A single failure on a quiet night leaves the window before the alert fires.
        expr: >-
          sum without (route, status) (rate(p2pledger_gateway_request_seconds_count{status=~"5.."}[5m]))
          / sum without (route, status) (rate(p2pledger_gateway_request_seconds_count[5m])) > 0.05
        for: 10m
        labels: {severity: page}
        annotations:
          summary: The gateway fails {{ $value | humanizePercentage }} of its requests. /readyz?verbose and 'p2pledger gateway check' name the service that is at fault.
      - alert: P2PLedgerGatewaySlow
        expr: >-
          sum without (route, status, le) (rate(p2pledger_gateway_request_seconds_bucket{le="2.5"}[5m]))
          / sum without (route, status) (rate(p2pledger_gateway_request_seconds_count[5m])) < 0.9
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: More than a tenth of the gateway's answers take over 2.5 seconds. Check the load on the upstream server and on the gateway.
      - alert: P2PLedgerGatewayDegraded
        expr: p2pledger_gateway_degraded == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: The gateway gets no decisions from the chain, so it decides for its own staff and journals their accesses. Run 'p2pledger doctor'.
      - alert: P2PLedgerGatewayDatabaseDown
        expr: p2pledger_gateway_store_degraded == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: The gateway cannot write to its database, so it records accesses in its spool. /readyz?verbose says why.
      - alert: P2PLedgerGatewaySpoolWaiting
        expr: p2pledger_gateway_spooled > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: The gateway's spool holds {{ $value }} records of accesses that no other machine has. Keep the gateway running and keep its folder.
      - alert: P2PLedgerGatewayJournalWaiting
        expr: p2pledger_gateway_journal > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: The gateway's journal holds {{ $value }} accesses that patients' logs do not show yet. Keep the gateway running and keep its folder.
      - alert: P2PLedgerGatewayAccessContradicted
        expr: p2pledger_gateway_contradicted > 0
        labels: {severity: ticket}
        annotations:
          summary: The gateway answered {{ $value }} accesses that the chain then did not allow. The privacy officer must review them.
      - alert: P2PLedgerGatewayDetailsWaiting
        expr: p2pledger_gateway_details_waiting > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: The vault service has not stored the details of {{ $value }} accesses, so patients cannot see which records were read.
      - alert: P2PLedgerGatewayLeasesUnclosed
        expr: p2pledger_gateway_leases_waiting > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: The gateway could not close {{ $value }} leases that have ended, so patients' logs do not show how they were used.
