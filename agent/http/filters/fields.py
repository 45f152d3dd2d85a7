"""The fields by which each list can be filtered, under Consul's names."""

from dataclasses import dataclass
from enum import Enum
lazy from collections.abc import Mapping

__all__ = [
    "CHECK",
    "INSTANCE",
    "NODE",
    "ROW",
    "SERVICE",
    "Fields",
    "Kind",
    "Leaf",
    "ListOf",
    "MapOf",
    "fields_like",
]


class Leaf(Enum):
    """A field that is compared as a whole."""

    TEXT = "text"
    NUMBER = "number"
    TRUTH = "truth"


@dataclass(frozen=True, slots=True)
class Fields:
    """An object with named fields."""

    fields: Mapping[str, Kind]


@dataclass(frozen=True, slots=True)
class ListOf:
    """A list. A list of records matches if any of its items does."""

    item: Kind


@dataclass(frozen=True, slots=True)
class MapOf:
    """A map with user-defined keys."""

    value: Kind


type Kind = Leaf | Fields | ListOf | MapOf

_TEXTS = ListOf(Leaf.TEXT)
_BY_NAME = MapOf(Leaf.TEXT)
_WEIGHTS = Fields({"Passing": Leaf.NUMBER, "Warning": Leaf.NUMBER})
_TAGGED = MapOf(Fields({"Address": Leaf.TEXT, "Port": Leaf.NUMBER}))
_PROXY = Fields(
    {
        "DestinationServiceName": Leaf.TEXT,
        "DestinationServiceID": Leaf.TEXT,
        "LocalServiceAddress": Leaf.TEXT,
        "LocalServicePort": Leaf.NUMBER,
    }
)
_CONNECT = Fields({"Native": Leaf.TRUTH})

NODE = Fields(
    {
        "ID": Leaf.TEXT,
        "Node": Leaf.TEXT,
        "Address": Leaf.TEXT,
        "Datacenter": Leaf.TEXT,
        "TaggedAddresses": _BY_NAME,
        "Meta": _BY_NAME,
    }
)
SERVICE = Fields(
    {
        "Kind": Leaf.TEXT,
        "ID": Leaf.TEXT,
        "Service": Leaf.TEXT,
        "Tags": _TEXTS,
        "Address": Leaf.TEXT,
        "TaggedAddresses": _TAGGED,
        "Meta": _BY_NAME,
        "Port": Leaf.NUMBER,
        "Weights": _WEIGHTS,
        "EnableTagOverride": Leaf.TRUTH,
        "Proxy": _PROXY,
        "Connect": _CONNECT,
    }
)
CHECK = Fields(
    {
        "Node": Leaf.TEXT,
        "CheckID": Leaf.TEXT,
        "Name": Leaf.TEXT,
        "Status": Leaf.TEXT,
        "Notes": Leaf.TEXT,
        "Output": Leaf.TEXT,
        "ServiceID": Leaf.TEXT,
        "ServiceName": Leaf.TEXT,
        "ServiceTags": _TEXTS,
        "Type": Leaf.TEXT,
    }
)
INSTANCE = Fields({"Node": NODE, "Service": SERVICE, "Checks": ListOf(CHECK)})
ROW = Fields(
    {
        "ID": Leaf.TEXT,
        "Node": Leaf.TEXT,
        "Address": Leaf.TEXT,
        "Datacenter": Leaf.TEXT,
        "TaggedAddresses": _BY_NAME,
        "NodeMeta": _BY_NAME,
        **{f"Service{name}": kind for name, kind in SERVICE.fields.items() if name != "Service"},
        "ServiceName": Leaf.TEXT,
    }
)


def fields_like(sample: Mapping[str, object]) -> Fields:
    """Return the fields of a rendered object. Its lists and maps must hold only text."""
    kinds: dict[type, Kind] = {
        str: Leaf.TEXT,
        int: Leaf.NUMBER,
        bool: Leaf.TRUTH,
        list: _TEXTS,
        dict: _BY_NAME,
    }
    return Fields({name: kinds[type(value)] for name, value in sample.items()})
