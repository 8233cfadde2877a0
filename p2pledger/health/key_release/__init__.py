"""When a validator may release its share of a record key, and how releases are reported."""
