"""What a node reports about itself: logs, metrics, health checks and usage."""
