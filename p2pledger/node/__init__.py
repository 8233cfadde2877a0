"""The node daemon: its stores, client port, monitoring, and the tasks that drive the engine."""
