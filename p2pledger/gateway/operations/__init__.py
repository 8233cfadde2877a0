"""Put together what each kind of request asks for, from one or more sources, and hand it to the gate."""
