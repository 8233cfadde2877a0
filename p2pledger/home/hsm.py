"""Keep the consensus key in a PKCS#11 hardware security module (HSM), which signs without revealing the key.

Requires the extra `hsm`.
"""

from dataclasses import dataclass
from typing import Any

from p2pledger.extras import how_to_install
from p2pledger.home.config import SignerSection
from p2pledger.home.files import erase_private, read_private
from p2pledger.home.layout import Layout
from p2pledger.primitives.crypto import SigningKey, verify
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.primitives.ids import Signature

PIN_BYTES_MAX = 256
_ED25519 = bytes.fromhex("06032b6570")
"""The DER-encoded object identifier of Ed25519."""
_TEST_MESSAGE = b"p2pledger tries whether this key signs"


@dataclass(frozen=True, slots=True)
class HsmKey:
    """A key in an HSM, with an open session."""

    public: bytes
    _private: Any

    def sign(self, message: bytes) -> Signature:
        """Sign a message in the HSM. Raises StoreError if the device fails, which stops the node."""
        from pkcs11 import Mechanism, PKCS11Error

        try:
            return Signature(self._private.sign(message, mechanism=Mechanism.EDDSA))
        except PKCS11Error as error:
            raise StoreError(f"the HSM that holds the consensus key failed to sign: {type(error).__name__}") from error


def token_key(layout: Layout, signer: SignerSection) -> HsmKey:
    """Open the Ed25519 consensus key in the HSM that the settings specify. Raises ConfigError, naming the
    failed step.
    """
    session = _open_session(layout, signer)  # First, because it explains a missing library.
    from pkcs11 import Attribute, KeyType, ObjectClass, PKCS11Error

    where = f"key {signer.label!r} in token {signer.token!r}"
    try:
        private = session.get_key(ObjectClass.PRIVATE_KEY, KeyType.EC_EDWARDS, label=signer.label)
        point = session.get_key(ObjectClass.PUBLIC_KEY, KeyType.EC_EDWARDS, label=signer.label)[Attribute.EC_POINT]
    except PKCS11Error as error:
        raise ConfigError(f"{where} cannot be used: {type(error).__name__} {error}".rstrip()) from error
    public = bytes(point)[-32:]  # some devices prefix it with a DER header, as the standard requires
    if len(public) != 32:
        raise ConfigError(f"{where} is not an Ed25519 key")
    return HsmKey(public, private)


def move_key(layout: Layout, signer: SignerSection, key: SigningKey) -> None:
    """Import a stopped node's consensus key into the token as non-extractable, test it, and erase the key file.

    Raises ConfigError. After an interruption the key may be in both places.
    """
    from pkcs11 import Attribute, KeyType, ObjectClass, PKCS11Error

    common = {
        Attribute.KEY_TYPE: KeyType.EC_EDWARDS,
        Attribute.EC_PARAMS: _ED25519,
        Attribute.LABEL: signer.label,
        Attribute.TOKEN: True,
    }
    secret = {Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: False, Attribute.PRIVATE: True, Attribute.SIGN: True}
    session = _open_session(layout, signer)
    try:
        if list(session.get_objects({Attribute.LABEL: signer.label})):
            raise ConfigError(f"token {signer.token!r} already has a key {signer.label!r}; choose another signer.label")
        session.create_object({**common, **secret, Attribute.CLASS: ObjectClass.PRIVATE_KEY, Attribute.VALUE: key.seed})
        point = bytes([4, len(key.public)]) + key.public
        session.create_object({**common, Attribute.CLASS: ObjectClass.PUBLIC_KEY, Attribute.EC_POINT: point})
    except PKCS11Error as error:
        raise ConfigError(
            f"token {signer.token!r} refused to import the key: {type(error).__name__} {error}"
        ) from error
    there = token_key(layout, signer)
    if there.public != key.public or not verify(key.public, _TEST_MESSAGE, there.sign(_TEST_MESSAGE)):
        raise ConfigError(
            f"token {signer.token!r} does not produce valid signatures with the imported key; the key file was kept"
        )
    erase_private(layout.key("consensus"))


def _open_session(layout: Layout, signer: SignerSection) -> Any:
    try:
        import pkcs11
    except ImportError as error:
        raise ConfigError(f"signer.module needs more libraries: {how_to_install('hsm')}") from error
    try:
        pin = read_private(layout.pin, PIN_BYTES_MAX).decode().strip()
    except FileNotFoundError as error:
        raise ConfigError(
            f"{layout.pin} is missing; write the PIN of token {signer.token!r} to it, with mode 600"
        ) from error
    try:
        token = pkcs11.lib(signer.module).get_token(token_label=signer.token)
        try:
            return token.open(rw=True, user_pin=pin)
        except pkcs11.exceptions.UserAlreadyLoggedIn:  # a login applies to the whole process
            return token.open(rw=True)
    except (pkcs11.PKCS11Error, RuntimeError) as error:
        reason = f"{type(error).__name__} {error}".rstrip()
        raise ConfigError(f"token {signer.token!r} of {signer.module} cannot be opened: {reason}") from error
