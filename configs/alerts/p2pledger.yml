# Prometheus alerting rules for one member's node. docs/running.md says what to do about each.
groups:
  - name: p2pledger
    rules:
      - alert: P2PLedgerInternalError
        expr: increase(p2pledger_execution_internal_errors_total[15m]) > 0
        labels: {severity: page}
        annotations:
          summary: An error inside a contract. Every correct node has it; tell the developers.
      - alert: P2PLedgerEquivocation
        expr: increase(p2pledger_consensus_equivocations_total[1h]) > 0
        labels: {severity: page}
        annotations:
          summary: A validator signed two different messages for one vote. Its key is stolen or runs twice.
      - alert: P2PLedgerDown
        expr: up{job="p2pledger"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: The node does not run. Its last log line says why, also where it halted because its state differs.
      - alert: P2PLedgerStalled
        expr: p2pledger_consensus_stalled_seconds > 60
        labels: {severity: page}
        annotations:
          summary: No block for a minute although work waits; 'p2pledger status' says what it waits for.
      - alert: P2PLedgerNotReady
        expr: p2pledger_node_ready == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The node does not take part, or the chain stands; 'p2pledger status' and /readyz?verbose say why.
      - alert: P2PLedgerFaultBudgetUsed
        expr: p2pledger_consensus_nonvoting_validators >= floor((p2pledger_consensus_validators - 1) / 3) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: As many validators do not vote as the consortium tolerates; one more stops it. 'p2pledger status' names them.
      - alert: P2PLedgerClockOff
        expr: p2pledger_node_troubles{kind=~"clock_off|chain_time_ahead"} > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: This machine's clock differs from the other members', or all clocks were ahead. Set it before votes are lost.
      - alert: P2PLedgerViewChanges
        expr: rate(p2pledger_consensus_view_changes_total[15m]) * 60 > 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: The primary changes more than once a minute; links are slow or a primary is bad.
      - alert: P2PLedgerBadSignatures
        expr: rate(p2pledger_verify_bad_signatures_total[15m]) > 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Somebody keeps sending signatures that do not verify.
      - alert: P2PLedgerDiskFillsUp
        expr: p2pledger_store_free_bytes < 5e9
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: Less than 5 GB left, or the volume is gone. A node that cannot write ends.
      - alert: P2PLedgerNoShare
        expr: p2pledger_sharing_key_epoch > 0 and p2pledger_sharing_holds_share == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: This validator holds no share of the newest joint key. Readers need t of the others; begin new shares.
      - alert: P2PLedgerCeremonyStuck
        expr: p2pledger_sharing_phase > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          summary: A key ceremony has not ended for half an hour; 'p2pledger chain threshold-key status' names who is silent.
      - alert: P2PLedgerReleasesUnreported
        expr: p2pledger_release_unreported > 0
        for: 30m
        labels: {severity: page}
        annotations:
          summary: Shares have left this validator and the chain has no report of them; patients' accounting lacks them.
      - alert: P2PLedgerErasureOverdue
        expr: p2pledger_erasure_overdue > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: A patient's request for erasure should have been decided by now; 'p2pledger erase status' lists it.
      - alert: P2PLedgerErasureUncertified
        expr: p2pledger_erasure_uncertified > 0
        for: 7d
        labels: {severity: ticket}
        annotations:
          summary: An erasure was decided a week ago, and this house has not certified that it has deleted everything.
      - alert: P2PLedgerVaultDown
        expr: up{job="p2pledger-vault"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: The vault service does not answer on its ops port; readers get no records, others no copies.
      - alert: P2PLedgerVaultAuditFailed
        expr: p2pledger_vault_audit_failed_holders > 0
        labels: {severity: ticket}
        annotations:
          summary: Our own store or a replica did not prove that it holds our objects. Run 'p2pledger vault repair'.
      - alert: P2PLedgerVaultNotAudited
        expr: time() - p2pledger_vault_audit_timestamp_seconds > 3 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: No 'vault audit' for three days; nobody knows whether the copies are there.
