"""What else a consortium can keep on the ledger: clinical trials, medicines and vital signs."""
