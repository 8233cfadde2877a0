"""Answer clients: submissions, receipts, proven reads and the event feed."""
