"""Plays the transcripts in docs/transcripts/ on the real core. As a program, it rewrites them.

A transcript is its own script. Its comments (``#``), steps (``>``) and empty lines are kept. The
indented lines show what the core did, and are written anew. These are the steps:

    pool a b c          these members have run together for a while
    join n a            n starts, and joins through a
    leave a, crash a    a leaves, or is killed
    power-off a         a's machine stops, so it does not even refuse connections
    force-leave b a     b declares that a has left
    fire a deploy       a fires an event with that name
    cut a, heal         a is cut off from the others, or no longer
    wait 5              five seconds pass. The steps above take no time
    skip 5              the same, but only the changes of status are shown
"""

from functools import partial

from gossip.events import UserEvent
from gossip.swim.members import Status
from gossip.wire.describe import describe_packet, describe_stream
from simulations.world.disk import Disk
from simulations.world.hooks import call_before, named
from simulations.world.trace import Trace
from simulations.world.world import World
from tests import ROOT

FOLDER = ROOT / "docs/transcripts"
COMMAND = "python -m tests.gossip.histories.transcripts"
SETTLING = 10
"""Seconds in which the gossip about a new pool dies down."""
CHANGE = " " * 17
"""Indents a change, so that it stands below the text of the message that caused it."""
PROBES = {"ping", "indirectPing", "ackResp", "nackResp"}
LEGEND = """\
  Times are in seconds.   --> UDP   ==> TCP   --x lost   ==x refused
  Left out: routine pings and acks, repeated probes, and further copies of the same gossip.
"""


def replay(transcript):
    """Return a transcript with the lines that the core gives now."""
    stage, lines = Stage(), []
    for line in transcript.rstrip().splitlines():
        if not line.startswith(" "):
            lines.append(line)
        if line.startswith(">"):
            lines += stage.do(*line[1:].split())
    return "\n".join(lines).rstrip() + "\n\n" + LEGEND


class Stage(World):
    """A world that takes steps, and writes a line for each notable message and change."""

    def __init__(self):
        super().__init__(trace=Trace(), coordinates=False)
        self.network.in_pieces = False  # so that each read of a stream is a whole message
        self.lines = []
        self.began_at = self.now
        self.shows_messages = True
        self.shown = set()  # the messages whose copies are left out
        self.lists = {}  # the statuses at each member, as last shown
        call_before(named(self.trace).add, self.on_trace)

    # Steps

    def do(self, *words):  # noqa: C901 - one branch per step
        """Take a step, and return its lines."""
        self.lines = []
        self.shows_messages = words[0] not in {"pool", "skip"}
        match words:
            case "pool", *names:
                self.form_pool(names)
            case "join", name, seed:
                self.join(self.start(name), self.hosts[seed], ignore_old=True)
            case "leave", name:
                self.leave(self.hosts[name])
            case "crash", name:
                self.kill(self.hosts[name])
            case "power-off", name:
                self.kill(self.hosts[name], machine=True)
            case "force-leave", name, target:
                self.force_leave(self.hosts[name], target)
            case "fire", name, event:
                self.fire(self.hosts[name], event, coalesce=False)
            case "cut", name:
                self.network.partition("cut", [[name]])
            case ("heal",):
                self.network.mend()
            case "wait" | "skip", seconds:
                self.run(float(seconds))
            case _:
                raise ValueError(f"{' '.join(words)!r} is no step")
        return self.lines

    def start(self, name):
        self.lists[name] = {name: "alive"}
        host = self.add(name, disk=Disk())
        call_before(named(host.node).receive_packet, partial(self.on_packet, host))
        return host

    def form_pool(self, names):
        first, *others = map(self.start, names)
        for host in others:
            self.join(host, first)
        self.run(SETTLING)
        self.began_at = self.now
        self.lines = []

    # Messages. Each is shown when it arrives, so that its effects follow it.

    def on_packet(self, host, data, source, _now):
        sender = self.by_address[source]
        for message in describe_packet(data)["messages"]:
            if not is_routine(message, host):
                text = packet_text(message)
                self.write_once(sender, "-->", host, text)
                if message["name"] not in PROBES:  # gossip that comes back is a copy too
                    self.shown.add(("-->", sender.name, text))

    def on_trace(self, _at, kind, source, target, data):
        """Show a packet that will not arrive, and the end of a process that has left."""
        if kind == "stop" and data == b"left":
            self.write(f"{CHANGE}{source} stops")
        if kind != "packet":
            return
        sender, host = self.hosts[source], self.hosts[target]
        if not host.running or not self.network.reaches(sender, host):
            for message in describe_packet(data)["messages"]:
                if not names_recipient(message):
                    self.write_once(sender, "--x", host, packet_text(message))

    def opened(self, exchange):
        host, peer = self.owner_of(exchange), self.by_address[exchange.address]
        call_before(named(exchange).receive_data, partial(self.on_stream, peer, host))
        call_before(
            named(exchange).refuse, lambda _now: self.write_once(host, "==x", peer, "connect")
        )

    def owner_of(self, exchange):
        connections = (one for host in self.hosts.values() for one in host.connections)
        ends = (end for connection in connections for end in (connection.near, connection.far))
        return next(end.host for end in ends if end.exchange is exchange)

    def on_stream(self, sender, host, data, _now):
        (message,) = describe_stream(data)["messages"]
        if self.shows_messages and not is_routine(message, host):
            self.write(f"{sender.name} ==> {host.name}  {stream_text(message)}")

    def write_once(self, sender, arrow, host, text):
        if self.shows_messages and (arrow, host.name, text) not in self.shown:
            self.write(f"{sender.name} {arrow} {host.name}  {text}")
        self.shown.add((arrow, host.name, text))

    # Changes

    def drain(self, host):
        before, after = self.lists[host.name], statuses_at(host)
        self.lists[host.name] = after
        for name in sorted(before | after):
            if before.get(name) != after.get(name):
                self.write(f"{CHANGE}{host.name} lists {name} as {after.get(name, 'unknown')}")
        told = len(host.events)
        super().drain(host)
        for event in host.events[told:]:
            if isinstance(event, UserEvent):
                self.write(f'{CHANGE}{host.name} delivers "{event.name}"')

    def write(self, text):
        self.lines.append(f"{self.now - self.began_at:8.3f}  {text}")


def statuses_at(host):
    """Return Serf's statuses. A suspect is alive there, so that comes from the membership layer."""
    statuses = {name: status.name.lower() for name, status in host.statuses().items()}
    for record in host.node.membership.table:
        if record.status is Status.SUSPECT and statuses[record.info.name] == "alive":
            statuses[record.info.name] = "suspect"
    return statuses


def names_recipient(message):
    """Whether it is the nack that only tells whom its packet is for."""
    return message["name"] == "nackResp" and bool(message["body"].get("Node"))


def is_routine(message, host):
    """Whether a message that reaches a host is a probe that succeeds, or old news of life."""
    if message["name"] == "alive":
        record = host.node.membership.table.get(message["body"]["Node"])
        return record is not None and record.incarnation >= message["body"]["Incarnation"]
    return message["name"] in {"ping", "ackResp"} or names_recipient(message)


def packet_text(message):
    body = message["body"]
    match message.get("serf_name", message["name"]):
        case "indirectPing":
            return f"indirect ping of {body['Node']}"
        case "ackResp":
            return "ack"
        case "nackResp":
            return "nack"
        case "alive":
            return f"alive {body['Node']}, incarnation {body['Incarnation']}"
        case "suspect" | "dead" as kind:
            return f"{kind} {body['Node']}, incarnation {body['Incarnation']}, says {body['From']}"
        case "join" | "leave" as kind:
            return f"{kind} intent of {body['Node']}, Lamport time {body['LTime']}"
        case "userEvent":
            return event_text(body)
        case kind:
            return kind


def stream_text(message):
    if message["name"] == "pushPull":
        return state_text(message)
    body = message["body"]
    match message.get("serf_name", message["name"]):
        case "pullRequest":
            heads = ", ".join(map(str, sorted(body["Heads"].values())))
            return f"pull: I have events up to {heads}" if heads else "pull: I have no events yet"
        case "pullAnswer":
            return f"pull answer: {', '.join(map(event_text, body['Events'])) or 'no events'}"
        case kind:
            return kind


def state_text(message):
    nodes = sorted((node["Name"], Status(node["State"]).name.lower()) for node in message["nodes"])
    members = ", ".join(f"{name} {status}" for name, status in nodes)
    kind = "push/pull to join" if message["header"]["Join"] else "push/pull"
    return f"{kind}: {members}"


def event_text(event):
    return f'event {event["G"]["Seq"]} of {event["G"]["Origin"]} ("{event["Name"]}")'


if __name__ == "__main__":
    for path in sorted(FOLDER.glob("*.txt")):
        path.write_text(replay(path.read_text("utf-8")), "utf-8")
