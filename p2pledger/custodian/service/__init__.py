"""What a house does in its own name for its gateways: say who may read what, take records in, enrol its staff."""
