"""The flags that give a command the keys and the label of a pool."""

from string import hexdigits

from agent.flags import Flag, UsageError
from agent.secrets.in_flags import file_flag, read_secret_lines
from gossip.wire.keyring import KeyringError, decode_key
from gossip.wire.limits import KEY_SIZES
lazy from agent.commands.support.base import Context

__all__ = ["POOL_FLAGS", "read_keys"]

_KEY = Flag("key", "Gossip key, in base64 or hex.", value="key", many=True, secret=True)
_KEY_FILE = file_flag(_KEY)
POOL_FLAGS = (_KEY, _KEY_FILE, Flag("label", "Label of the cluster.", value="text"))


def read_keys(context: Context) -> list[bytes]:
    """Return the keys of ``-key``, then those of ``-key-file``."""
    keys = [_key(key, _KEY) for key in context.flags.list(_KEY.name)]
    for path in context.flags.list(_KEY_FILE.name):
        first, *further = read_secret_lines(_KEY_FILE.name, path)
        keys.append(_key(first.text, _KEY_FILE))
        for line in further:
            try:
                keys.append(_key(line.text, _KEY_FILE))
            except UsageError:  # the file may have notes below its key
                context.note(f"Warning: {line.place} is not a key, and is skipped.")
    return keys


def _key(text: str, flag: Flag) -> bytes:
    """Decode a hex or base64 key. Hex wins, because real base64 almost never looks like hex."""
    if len(text) in {2 * size for size in KEY_SIZES} and set(text) <= set(hexdigits):
        return bytes.fromhex(text)
    try:
        return decode_key(text.strip())
    except KeyringError:
        expected = "base64 or hex of 16, 24 or 32 bytes"
        raise UsageError([f"flag -{flag.name}: the key is not {expected}"]) from None
