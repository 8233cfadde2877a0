"""A custodian's vault service, its database and its inputs."""
