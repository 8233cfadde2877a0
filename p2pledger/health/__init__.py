"""The healthcare application: the contracts for identities, consents, access, records and key release.

Each topic defines its operations (what a transaction can ask for), its events (what a receipt reports), its state
values, and its contracts (the pure functions that execute the operations). An operation's docstring says who may send
it and lists the codes with which it can be refused. `registry` lists all operations and events, `state_keys` lays out
the state, and `p2pledger.health.protocol_versions` says which contracts belong to which protocol version.

Terms used throughout: a *did* is the 16-byte id of an identity, and a *pid* is a patient's did at one custodian. The
*author* of a call is the key that sent the transaction. A *box* key is an X25519 encryption key. A field whose name
ends in `_commit` is a commitment to data that stays off the chain.
"""
