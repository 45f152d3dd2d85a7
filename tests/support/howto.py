"""Runs the commands of a how-to unchanged, on temporary hosts.

A host is a network namespace with one of the how-to's addresses, its own loopback and an empty
/var/lib. The comment ``# on 10.0.0.2`` switches hosts. An agent starts in the background, and the
next command waits until it answers and has joined its seeds.
"""

import os
import re
import shlex
import sys
from pathlib import Path
lazy from collections.abc import Sequence

from simulations.local.process import Process
from tests import ROOT
from tests.support.prerequisites import require_namespaces, require_program

LIMIT = 200
"""Timeout of one how-to, in seconds. Most take ten."""
FIRST_HOST = "10.0.0.1"
_ON = re.compile(r"# on (10\.\d+\.\d+\.\d+)\b")
_ADDRESS = re.compile(r"\b10\.\d+\.\d+\.\d+\b")
_READ = re.compile(
    r"(gossip|serf|consul) (members|info|catalog|rtt|watch|query|reachability|explain|top|inspect"
    r"|events(?! -adopt| -discard)|kv (get|export)|keyring -list|(acl|session) (list|info))\b"
    r"|curl (?!(.* )?(-\w*X ?(?!GET)\w|-\w*[dT]\b|--data|--json|--request))"
    r"|(cat|grep|tail) "
)
"""Commands that change nothing, so that they may be repeated until news has spread."""
_RUN_SCRIPT = """
import os, sys
from simulations.local.namespace import isolate
if not isolate():
    sys.exit("this system allows no network namespaces")
os.environ["PYTHON"] = sys.executable
os.execvp("bash", ["bash", sys.argv[1]])
"""
"""Runs a bash script in the namespace that links the hosts. Importing this module would load pytest."""

PRELUDE = """
set -eu -o pipefail
cd "$TMPDIR"
export NO_COLOR=1 HOME="$TMPDIR"
last= host= hosts=0
declare -A namespace
trap 'kill $(jobs -p) 2>/dev/null || true' EXIT
ip link add hosts type bridge
ip link set hosts up
# new_host ADDRESS: a host on the common network
new_host() {
  unshare --net --mount sleep 600 & local pid=$!
  before_long 10 has_own_network $pid
  hosts=$((hosts + 1)); namespace[$1]=$pid
  ip link add host$hosts type veth peer name eth0 netns $pid
  ip link set host$hosts master hosts up
  nsenter -t $pid -n ip link set lo up
  nsenter -t $pid -n ip addr add $1/8 dev eth0
  nsenter -t $pid -n ip link set eth0 up
  nsenter -t $pid -m mount -t tmpfs none /var/lib
}
has_own_network() { [ "$(readlink /proc/$1/ns/mnt)" != "$(readlink /proc/self/ns/mnt)" ]; }
here() { nsenter -t ${namespace[$host]} -n -m --wd="$PWD" -- "$@"; }
gossip() {
  if [ "$1" = agent ]; then exec nsenter -t ${namespace[$host]} -n -m --wd="$PWD" -- "$PYTHON" -m agent "$@"; fi
  here "$PYTHON" -m agent "$@"
}
curl() { here curl -sS --fail-with-body "$@"; }
serf() { here serf "$@"; }
consul() { here consul "$@"; }
# For a program in the background. After exec, the script's exit ends the program itself.
python() { exec nsenter -t ${namespace[$host]} -n -m --wd="$PWD" -- "$PYTHON" "$@"; }
# before_long SECONDS COMMAND: retry the command until it succeeds.
# Most commands start Python, so the pause grows from 0.05 s to 0.4 s.
before_long() {
  local deadline=$((SECONDS + $1)) pause=50; shift
  until "$@"; do
    if [ $SECONDS -gt $deadline ]; then echo "$last"; echo "!! never succeeded: $*"; exit 1; fi
    sleep ${pause}e-3
    if [ $pause -lt 400 ]; then pause=$((2 * pause)); fi
  done
}
# listens IP PORT: succeed if the port is open. Polling with a real client would cost far more CPU.
listens() { here bash -c ": </dev/tcp/$1/$2" 2>/dev/null; }
# at_least N ADDRESS FLAG...: succeed if the agent sees at least N members alive
at_least() {
  local count
  count=$(CONSUL_HTTP_ADDR=$2 gossip members -status=alive "${@:3}" 2>/dev/null | tail -n +2 | wc -l) || true
  [ "$count" -ge "$1" ]
}
# shows PATTERN COMMAND: succeed if the command's output matches
shows() {
  local output
  if output=$(eval "$2" 2>&1); then status=0; else status=$?; fi
  if [ $status = 0 ] && grep -qzP -- "$1" <<<"$output"; then echo "$output"; return 0; fi
  last=$output
  return 1
}
# once COMMAND: end the script if the command fails
once() { "$@" || { echo "$last"; echo "!! failed: $*"; exit 1; }; }
"""


def receiver(address: str) -> str:
    """Return a Python program of one line that prints what is posted to port 8065."""
    return (
        "import http.server as s; H = type('H', (s.BaseHTTPRequestHandler,), {'do_POST': lambda h: "
        "(print(h.rfile.read(int(h.headers['Content-Length'])).decode(), flush=True), "
        "h.send_response(200), h.end_headers())}); "
        f"s.HTTPServer(({address!r}, 8065), H).serve_forever()"
    )


async def follow(
    commands: str, shows: dict[str, str], folder: Path, path: Sequence[str] = ()
) -> None:
    """Run the commands in `folder`, as `script` describes. `path` has further folders of programs."""
    require_program("bash", "curl", "ip", "mount", "nsenter", "unshare")
    require_namespaces("ip", "link", "add", "type", "bridge", ipv6="::1" in commands)
    require_namespaces("ip", "link", "add", "type", "veth")
    file = folder / "script"
    file.write_text(script(commands, shows))
    process = Process(
        "the how-to",
        [sys.executable, "-c", _RUN_SCRIPT, str(file)],
        log=folder / "output",
        environment={
            "PYTHONPATH": str(ROOT),
            "TMPDIR": str(folder),
            "PATH": os.pathsep.join([*path, str(Path(sys.executable).parent), os.environ["PATH"]]),
        },
    )
    async with process:
        status = await process.wait(LIMIT)

    output = (folder / "output").read_text(errors="replace")
    assert (status, output.splitlines()[-1:]) == (0, ["!! done"]), output


def script(commands: str, shows: dict[str, str]) -> str:
    """Turn the commands of a how-to into a bash script.

    Args:
        commands: the lines from the documentation.
        shows: regular expressions, keyed by the start of a line. A read is retried until its
            output matches; any other command runs once. Every key must match a line.
    """
    addresses = dict.fromkeys([FIRST_HOST, *_ADDRESS.findall(commands)])
    lines = [PRELUDE, *(f"new_host {address}" for address in addresses), f"host={FIRST_HOST}"]
    unused = set(shows)
    for text in commands.splitlines():
        line = text.rstrip()
        wanted = {start for start in unused if line.startswith(start)}
        unused -= wanted
        if moved := _ON.match(line):
            lines.append(f"host={moved[1]}")
        elif line.startswith("gossip agent"):
            lines += _agent(line)
        elif wanted:
            (start,) = wanted
            run = "before_long 60" if _READ.match(line) else "once"
            lines.append(f"{run} shows {shlex.quote(shows[start])} {shlex.quote(line)}")
        else:
            lines.append(line)
    if unused:
        raise ValueError(f"no command begins with {sorted(unused)}")
    return "\n".join([*lines, "echo '!! done'", ""])


def _agent(line: str) -> list[str]:
    """Start an agent in the background with exactly the documented flags."""
    command = line.partition("#")[0].strip().removesuffix("&").strip()
    flags = dict(re.findall(r" -([a-z-]+)=(\S+)", command))
    host = flags.get("client", "127.0.0.1")
    port = flags.get("http-port", "8500")
    address = f"{f'[{host}]' if ':' in host else host}:{port}"
    others = [
        flag for flag in ("join", "retry-join", "join-wan", "retry-join-wan") if flag in flags
    ]
    wan = ["-wan"] if any(flag.endswith("-wan") for flag in others) else []
    lines = [
        f'{command} >>"$TMPDIR"/log 2>&1 &',
        f"before_long 60 listens {host} {port}",
        shlex.join(["before_long", "60", "at_least", "2", address, *wan])
        if others
        else f"before_long 60 curl -g -o /dev/null http://{address}/v1/status/leader 2>/dev/null",
    ]
    if "store" in flags:  # writes need a leader, and the election takes a moment
        leader = shlex.quote(f"curl -g http://{address}/v1/status/leader")
        lines.append(f"before_long 60 shows '\"[^\"]' {leader} >/dev/null")
    return lines
