"""The server side of the portal, a web application that verifies the ledger in the browser. Its sources are
in `web/`.
"""
