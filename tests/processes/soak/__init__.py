"""The soak, which watches the memory of four nodes under load."""
