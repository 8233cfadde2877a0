"""List and open records where they are kept: the upstream server, vaults, other members and the ledger."""
