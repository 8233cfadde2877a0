from tests.unit.node.storage.both_buffers import each_buffer

__all__ = ["each_buffer"]
