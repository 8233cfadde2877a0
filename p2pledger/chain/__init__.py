"""The chain's data types: transactions, batches, blocks, validator sets, receipts and the genesis."""
