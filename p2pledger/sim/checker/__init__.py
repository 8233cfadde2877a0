"""Check a run's invariants from outside, using only the raw bytes on the wire, in the stores and in replies.

The checker shares no code with the node. It parses, hashes, counts and verifies on its own, following
docs/reference/formats.md and docs/protocol.md, and imports only the standard library, msgpack and nacl.

The harness that runs the nodes, simulated or real, reports each event to an `Observer` in the order in which it
happens:

- `Observer(genesis, chain, validators, liars)`, once. Node i has the key `validators[i]`. The nodes in `liars` are
  Byzantine, and their actions are not checked. `leader_rule` says who the primary is, by default each in turn.
- `started(node, headers, journal)` before a node starts, with its durable data; `crashed(node)` when it stops.
- `overheard(source, target, body)` when a message is sent, even if it is then lost; `delivered(at_ms, source, target,
  body)` just before it is handled.
- `wrote(node, record)`, `stored(node, batch)` and `appended(node, blocks)` as each write of a turn becomes durable,
  before the turn's messages are sent.
- `executed(node, height, root, receipts)` when a node reports receipts; `flushed(node, height, root, writes, leaves)`
  when a state becomes durable.
- `holds_state`, `holds_lines` and `holds_blocks` with what a node's disk really has, as opposed to what it was given.
- `submitted(transaction)` and `answered(node, transaction, receipt)` for a client's request and the reply.
- `noted`, `stopped`, `failed`, `remembers`, `healed`, `quiet` and `concluded` for a node's reports, its memory use, and
  the phases of the run.

Each of these can raise InvariantBroken, whose message starts with the number of the invariant:

1. No two honest nodes commit different blocks at the same height.
2. Chains are hash-linked and have no gaps.
3. No honest key signs two different messages for the same step (kind, epoch, view and height), even across crashes.
4. An honest validator sends only what is durable, so its journal is never behind what its peers hold.
5. Every executed transaction was submitted, and is executed only once.
6. Roots are equal at equal heights.
7. After healing, a new transaction from every honest node is executed within a time bound.
8. The messages that a node keeps from its peers stay within the exact bound of P23.
9. A restarted node's ledger is a prefix of the chain. It has lost no block, no vote above its tip, and no receipt that
   it gave to a client.

I-1 to I-10, with a dash, concern key shares and are defined in docs/records.md. The other numbers are:

- I3: a committed block, or a descendant, has a certificate and a quorum of valid COMMITs from one view on the wire.
- I6: a node's heights, block times, views and Status messages never go backwards, even across restarts, and it reports
  nothing beyond what is durable.
- I7: a transaction whose receipt a client received is in the chain exactly once, and reaches every honest node.
- I8: receipts and effects are equal at equal heights, headers list what was executed, and state roots match a
  recomputation from the whole state.
- I11: a node that receives two conflicting proposals or votes for an undecided step keeps evidence, and all evidence is
  valid.
- I12: no honest node raises an error, halts, or sends a malformed message.
- I13: after healing, each height takes at most f + 2 views, and idle traffic does not grow.
- I17: a node keeps every block whole, or in an archive once its retention policy allows that. Thinning leaves every
  block and every epoch change provable.
- I23: an honest node accepts no invalid message, certificate, batch or proposal (`validity` and `proposals`).
- I24: an honest validator's votes agree with its earlier votes and with a NEW-VIEW of the view's primary.
- P20: after a start, a node signs nothing new until q - 1 peers have replied.

After `watch_health()`, the checker also reads what `flushing`, `served_log`, `vouched` and `listed` report:

- I14: every decided access has its line in the patient's log. Every honest node stores and proves every log whole.
- I15: a lease is closed once, by its gateway, and no node vouches for a lease without reporting a change to it.
- I16: an access leaves the state a week after it has ended, and an emergency access only after its review.
- I18: the state tree is deepened as the chain's parameters say.
- I19: what a gateway has answered from its outage journal reaches the patient's log (`journal.check_logged`).
- I20: every access request is decided as the credentials, consents, proxies and policies say (`consents/`).
- I21: only those who may do so change consents and proxies, and a limited proxy sees no confidential consent.
- I22: the access requests in a block stay within its budget of steps, and none is turned away without need.

After healing, a new transaction must be executed within `(f + 2) × (timeout cap + 6 × longest delay)` plus two capped
retransmission intervals; `violations.py` has the formulas. With more than f Byzantine validators nothing can prevent a
fork, but `culprits()` names those whose own signatures prove misbehaviour: two messages for one step, a VIEW-CHANGE
that claims less than their earlier COMMIT (P9), or a PREPARE that no NEW-VIEW of its view allows (P13).
"""

from p2pledger.sim.checker.checker import Observer
from p2pledger.sim.checker.violations import InvariantBroken

__all__ = ["InvariantBroken", "Observer"]
