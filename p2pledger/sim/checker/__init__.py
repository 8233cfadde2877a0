"""Judges a run from outside, by raw bytes: what crossed the wire, what stores hold, what was answered.

It shares no code with the node: it reads, hashes, counts and verifies for itself, from what docs/reference/formats.md
and docs/protocol.md say. Only the standard library, msgpack and nacl are imported here.

Whoever runs nodes, virtual or real, tells an `Observer` facts in the order in which they happen:

- `Observer(genesis, chain, validators, liars)`, once; node i speaks for `validators[i]`, and nothing that `liars` do is
  judged.
- `started(node, headers, journal)` before a node starts, with all that is durable; `crashed(node)` when it is gone.
- `overheard(source, target, body)` when a message is sent, whether it arrives or not; `delivered(at_ms, source, target,
  body)` when it is about to be handled.
- `wrote(node, record)`, `stored(node, batch)`, `appended(node, blocks)` when each became durable, in the order of the
  writes of a turn, before anything of the turn is sent.
- `executed(node, height, root, receipts)` when receipts are told; `flushed(node, height, root, writes, leaves)` when a
  state is durable.
- `submitted(transaction)` and `answered(node, transaction, receipt)` when a client asks and is told.
- `noted`, `stopped`, `failed`, `remembers`, `healed`, `quiet`, `concluded`: reports, counts and the phases of a run.

Each raises InvariantBroken, whose text begins with the number of the invariant:

1. No two correct nodes commit different blocks at a height.
2. Chains are hash-linked and gapless.
3. No honest key signs two statements for one place, across crashes.
4. Nothing is said that is not durable: no honest journal is ever behind what others hold.
5. Every executed transaction was submitted and executes once.
6. Roots are equal at equal heights.
7. After healing, every correct node's fresh transaction is executed within a bound.
8. What is kept of others' messages stays within P23's exact bound.
9. A restarted node's ledger is a prefix of the chain and has lost nothing: no block, no vote above its tip, no answered
   receipt.

I-1 to I-10, with a dash, are about shares of keys and stand in docs/records.md. Beyond them:

- I3: a committed block, or a descendant, has q verified COMMITs of one view that were sent before, and a certificate.
- I6: heights, block times, views and every Status of a node only grow, across restarts; nothing is told above what is
  durable.
- I7: what was answered stands once in the chain and, in the end, at every honest node.
- I8: equal receipts and effects at equal heights; headers list what was executed; roots are computed anew from the
  whole state.
- I11: who was shown two proposals or votes for an open place keeps evidence; all evidence proves what it says.
- I12: nobody fails, stops, or sends what cannot be read.
- I13: in a healed world at most (f + 2) views for each height; no more messages in a quiet span than in the one before.
- P20: nothing new is signed before q - 1 have answered.

After healing, a fresh transaction must be executed within `(f + 2) × (timeout cap + 6 × longest delay)` plus two
capped retransmissions; `violations.py` has the formulas. With more than f liars nothing can prevent a fork, but
`culprits()` names the validators whose own signatures convict them: of two statements for one place, of a VIEW-CHANGE
that claims less than an earlier COMMIT of theirs (P9), or of a PREPARE that no NEW-VIEW of its view allows (P13).
"""

from p2pledger.sim.checker.checker import Observer
from p2pledger.sim.checker.violations import InvariantBroken

__all__ = ["InvariantBroken", "Observer"]
