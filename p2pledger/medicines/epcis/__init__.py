"""What trading partners say of goods: barcodes and EPCIS documents. It knows nothing of the ledger."""
