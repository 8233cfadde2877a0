"""The operators' guides, followed word for word on machines that are Linux namespaces."""
