"""Read and write GS1 barcodes and EPCIS documents. This package knows nothing about the ledger."""
