"""``/v1/agent/host``: information about the machine, in Consul's format."""

import asyncio
import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Any
lazy import platform
lazy from collections.abc import Iterator

from agent.http.access import reads
from agent.http.endpoint import Call, Methods, Reply, Route

__all__ = ["routes"]

_MEMORY = {
    "total": "MemTotal",
    "available": "MemAvailable",
    "free": "MemFree",
    "buffers": "Buffers",
    "cached": "Cached",
    "swaptotal": "SwapTotal",
    "swapfree": "SwapFree",
}
"""Maps response keys to the names in /proc/meminfo."""


def routes() -> tuple[Route, ...]:
    """Return the route."""
    return (Route("/v1/agent/host", Methods.READ, host, reads("operator")),)


async def host(_call: Call) -> Reply:
    """Show memory, processors, system and the disk of the root folder."""
    return Reply(await asyncio.to_thread(_host))


def _host() -> dict[str, Any]:
    errors: list[str] = []
    parts: dict[str, Any] = {"Memory": None, "CPU": None, "Host": None, "Disk": None}
    for name, read in (("Memory", _memory), ("CPU", _cpus), ("Host", _system), ("Disk", _disk)):
        try:
            parts[name] = read()
        except (OSError, ValueError, KeyError) as error:  # a system without this part of /proc
            errors.append(f"{name}: {error}")
    return parts | {"CollectionTime": time.time_ns(), "Errors": errors or None}


def _memory() -> dict[str, Any]:
    lines = Path("/proc/meminfo").read_text(encoding="ascii").splitlines()
    kernel = {
        name: int(rest.split()[0]) * 1024 for name, _, rest in (x.partition(":") for x in lines)
    }
    found = {key: kernel.get(name, 0) for key, name in _MEMORY.items()}
    used = found["total"] - found["free"] - found["buffers"] - found["cached"]
    return found | {"used": used, "usedPercent": _percent(used, found["total"])}


def _cpus() -> list[dict[str, Any]]:
    text = Path("/proc/cpuinfo").read_text(encoding="utf-8", errors="replace")
    return [
        {
            "cpu": at,
            "vendorId": cpu.get("vendor_id", ""),
            "family": cpu.get("cpu family", ""),
            "model": cpu.get("model", ""),
            "modelName": cpu.get("model name", ""),
            "cores": 1,
            "mhz": float(cpu.get("cpu MHz", 0)),
            "flags": cpu.get("flags", "").split(),
        }
        for at, cpu in enumerate(_blocks(text))
    ]


def _blocks(text: str) -> Iterator[dict[str, str]]:
    for block in text.strip().split("\n\n"):
        pairs = (line.partition(":") for line in block.splitlines())
        yield {name.strip(): value.strip() for name, _, value in pairs}


def _system() -> dict[str, Any]:
    uptime = int(float(Path("/proc/uptime").read_text(encoding="ascii").split()[0]))
    release: dict[str, str] = {}
    with suppress(OSError):
        release = platform.freedesktop_os_release()
    return {
        "hostname": platform.node(),
        "uptime": uptime,
        "bootTime": int(time.time()) - uptime,
        "procs": sum(path.name.isdigit() for path in Path("/proc").iterdir()),
        "os": platform.system().lower(),
        "platform": release.get("ID", ""),
        "platformFamily": release.get("ID_LIKE", "").partition(" ")[0] or release.get("ID", ""),
        "platformVersion": release.get("VERSION_ID", ""),
        "kernelVersion": platform.release(),
        "kernelArch": platform.machine(),
    }


def _disk() -> dict[str, Any]:
    disk = os.statvfs("/")
    total, free = disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize
    used = total - disk.f_bfree * disk.f_frsize
    inodes = disk.f_files - disk.f_ffree
    return {
        "path": "/",
        "total": total,
        "free": free,
        "used": used,
        "usedPercent": _percent(used, used + free),
        "inodesTotal": disk.f_files,
        "inodesUsed": inodes,
        "inodesFree": disk.f_ffree,
        "inodesUsedPercent": _percent(inodes, disk.f_files),
    }


def _percent(part: int, whole: int) -> float:
    return 100 * part / whole if whole else 0.0
