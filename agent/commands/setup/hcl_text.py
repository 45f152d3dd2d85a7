"""Write values as HCL that `agent.config.hcl` reads back unchanged."""

import json
import re
lazy from collections.abc import Mapping

__all__ = ["to_hcl"]


def to_hcl(values: Mapping[str, object]) -> str:
    """Return one line per key. Values are those of JSON, without null."""
    return "".join(f"{_item(key, value)}\n" for key, value in values.items())


def _item(key: str, value: object) -> str:
    is_word = re.fullmatch(r"(?!true|false)[a-z_]+", key)
    return f"{key if is_word else _value(key)} = {_value(value)}"


def _value(value: object) -> str:
    if isinstance(value, dict):
        return f"{{ {', '.join(_item(*item) for item in value.items())} }}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_value, value))}]"
    text = json.dumps(value, ensure_ascii=False)
    text = "".join(c if c.isprintable() else f"\\U{ord(c):08x}" for c in text)
    # Within ${...}, HCL decodes no escapes and sees no closing quote. ${NAME} is safe.
    return re.sub(r"\$(?=\{)(?!\{\w+\})", r"\\u0024", text)
