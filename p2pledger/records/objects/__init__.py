"""Where a vault keeps its encrypted objects: in a folder or a bucket, with replicas at other organisations."""
