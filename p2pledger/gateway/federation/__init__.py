"""Read records from other members' gateways, and answer their requests."""
