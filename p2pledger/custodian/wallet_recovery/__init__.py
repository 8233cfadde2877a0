"""What a hospital keeps for patients who lose a device: wallet copies, earlier keys and guardian cards."""
