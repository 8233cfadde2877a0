"""A node's logic without I/O: the replica, mempool, batch dissemination, sync and execution, wired together."""
