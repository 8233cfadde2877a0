"""The cases that the clinical rules of the browser and of the gateway must both pass."""
