"""Write responses. Only these modules build an `HttpReply`, and they take records only as `Released`."""
