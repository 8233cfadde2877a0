"""Real processes: nodes, hospitals, browsers, containers, and the operators' guides word for word."""
