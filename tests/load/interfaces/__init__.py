"""The loads of `speed.py`, and the servers and clients that they need."""
