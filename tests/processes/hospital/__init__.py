"""A hospital's systems as real processes behind the gateway, which fail one after the other: `make gateway-faults`."""
