"""The server of one house's consoles. It has the organisation's keys, so it stands apart from the public pages."""
