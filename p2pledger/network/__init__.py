"""Networking: TLS transport, framing, links between nodes, and the client port with its protocol."""
