"""Cases that go through a whole table of situations, of which chance would pick each too rarely.

The seed varies the settings, the order and the details. The oracle judges these cases like any other.
"""
