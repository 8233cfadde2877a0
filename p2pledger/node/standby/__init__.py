"""Run standby copies of a validator behind a remote signer, and fail over between them."""
