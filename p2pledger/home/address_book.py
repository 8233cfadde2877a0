"""The file that caches an address book. It holds only what a node has executed or a client has seen proven."""

from contextlib import suppress
from pathlib import Path

from p2pledger.chain.address_book import AddressBook
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.home.files import put_private, read_private
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import ConfigError, InvalidInput

_MARK = b"p2pledger/address-book/1\n"
_FILE_BYTES_MAX = 16 * 1024 * 1024
"""Enough for 8,000 organisations with the longest possible addresses."""


def read_address_book(file: Path | None, founding: VerifiedGenesis) -> AddressBook:
    """Return the founders together with the cached entries. A missing, damaged or foreign cache is ignored."""
    book, head = AddressBook.of_founders(founding), _MARK + founding.chain
    if file is not None:
        with suppress(FileNotFoundError, ConfigError, InvalidInput):
            data = read_private(file, _FILE_BYTES_MAX)
            if data.startswith(head):
                return book.merged(decode(AddressBook, data.removeprefix(head), _FILE_BYTES_MAX).contacts)
    return book


def update_address_book(file: Path, founding: VerifiedGenesis, book: AddressBook) -> None:
    """Add whatever is new in `book` to the cache. Raises StoreError."""
    cached = read_address_book(file, founding)
    if (merged := cached.merged(book.contacts)) != cached:
        put_private(file, _MARK + founding.chain + encode(merged))
