"""The services' store: encrypted rows, queues and locks, in an SQLite file or on a PostgreSQL server.

Start at `store.py`. Only `sql/` imports SQLAlchemy, and it is loaded when the first store is opened, so importing this
package is cheap. The node's own stores are in `p2pledger.node.storage`.
"""
