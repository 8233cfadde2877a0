"""The contracts, policies and templates that a consortium deploys by vote (protocol version 3)."""
