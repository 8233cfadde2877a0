"""What the gateway must and must not do, written from the manual. Nothing here imports the product."""
