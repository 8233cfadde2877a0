"""The vault service's protocol: its messages, its port, and connections to it."""
