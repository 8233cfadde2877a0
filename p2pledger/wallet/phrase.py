"""Convert secrets to and from backup phrases, using the English word list of BIP-39.

The words encode the secret and a checksum directly, without BIP-39's passphrase or seed derivation. A wallet restored
from its 24 words is identical to the original, and a wrong word is detected 255 times out of 256.
"""

from functools import cache
from importlib import resources

from p2pledger.client.plurals import counted
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import InvalidInput

_LIST_HASH = "2f5eed53a4727b4bf8880d8f3f199efc90e58503646d9ff8eff3a2ed3b24dbda"
_LENGTHS = {12: 16, 15: 20, 18: 24, 21: 28, 24: 32}
"""The secret's length in bytes for each number of words."""
_PREFIX = 4
"""No two words of the list begin with the same four letters."""


def phrase_of(secret: bytes) -> str:
    """Encode a secret of 16, 20, 24, 28 or 32 bytes as space-separated words."""
    assert len(secret) in _LENGTHS.values(), f"a secret of {len(secret)} bytes has no words"
    bits_of_checksum = len(secret) // 4
    number = int.from_bytes(secret + sha256(secret)[:1], "big") >> (8 - bits_of_checksum)
    count = (8 * len(secret) + bits_of_checksum) // 11
    words = _words()
    return " ".join(words[number >> 11 * place & 0x7FF] for place in reversed(range(count)))


def secret_of(phrase: str) -> bytes:
    """Decode a backup phrase. Case is ignored, and the first four letters of each word are enough.

    Raises InvalidInput for an unknown word or a wrong checksum. The message gives a word's position but never the word,
    which would otherwise remain in the terminal's scrollback.
    """
    given = phrase.lower().split()
    if len(given) not in _LENGTHS:
        raise InvalidInput(f"the backup phrase has {counted(len(given), 'word')}; it must have 12, 15, 18, 21 or 24")
    number = 0
    for place, word in enumerate(given, start=1):
        index = _index().get(word[:_PREFIX])
        if index is None or not _words()[index].startswith(word):
            raise InvalidInput(f"word {place} of the backup phrase is not in the English list of BIP-39")
        number = number << 11 | index
    length = _LENGTHS[len(given)]
    bits_of_checksum = length // 4
    secret = (number >> bits_of_checksum).to_bytes(length, "big")
    if phrase_of(secret).split()[-1] != _words()[number & 0x7FF]:
        raise InvalidInput("the checksum of the backup phrase does not match: a word is wrong, or two are swapped")
    return secret


@cache
def _words() -> tuple[str, ...]:
    data = (resources.files("p2pledger.wallet") / "bip39_english.txt").read_bytes()
    assert sha256(data).hex() == _LIST_HASH, "bip39_english.txt is not the list of BIP-39"
    return tuple(data.decode("ascii").split())


@cache
def _index() -> dict[str, int]:
    return {word[:_PREFIX]: number for number, word in enumerate(_words())}
