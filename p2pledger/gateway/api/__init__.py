"""Parse requests and write responses. Routes get records only as the gate has released them."""
