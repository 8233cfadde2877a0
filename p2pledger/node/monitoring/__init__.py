"""What a node reports about itself: metrics, health checks and usage."""
