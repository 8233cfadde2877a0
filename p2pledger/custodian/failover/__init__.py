"""Serve a custodian's readers from another member's replica while that custodian is down."""
