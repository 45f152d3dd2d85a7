"""The commands of ``gossip``, one module each, imported only when the command is used.

Except for ``agent``, which starts the daemon, they know a running agent only by its interfaces.
"""

__all__ = ["COMMANDS"]

COMMANDS = {
    "acl": "Create, change or list ACL tokens",
    "agent": "Run an agent",
    "catalog": "List the nodes, services or datacenters of the catalog",
    "completion": "Print a shell script for tab completion",
    "decode": "Decode a gossip packet or stream",
    "event": "Fire a user event",
    "events": "List the recent user events, or follow them",
    "explain": "Tell why a member has its status, and what to do next",
    "force-leave": "Put a failed member into the left state",
    "health": "Show the checks of a datacenter, or the instances of a service",
    "history": "List the incidents of the last hours or days",
    "info": "Show counters of the agent",
    "init": "Set up this machine as a member of a new or an existing pool",
    "inspect": "Examine any gossip pool without joining it",
    "invite": "Print an invitation for gossip init on another machine",
    "join": "Make the agent join other members",
    "keygen": "Generate a gossip key",
    "keyring": "List, change or rotate the gossip keys of the whole cluster",
    "kv": "Read, write, delete, export or import keys",
    "leave": "Make the agent leave its cluster and stop",
    "lock": "Run a program while holding a lock or a semaphore slot",
    "maint": "Take the node or a service out of service, or bring it back",
    "members": "List the members of the cluster, or follow their changes",
    "monitor": "Follow the log of the agent",
    "notify": "Send a test message to the receivers of notifications",
    "query": "Send a Serf query to the members",
    "reachability": "Test whether every live member answers",
    "receipts": "Show which event of a name each member ran last, and how that ended",
    "record": "Save the recent gossip, or replay it offline",
    "reload": "Make the agent read its configuration again",
    "rtt": "Estimate the round trip time between two nodes",
    "services": "List, register or deregister the services of the agent",
    "session": "List, show or destroy sessions",
    "simulate": "Run clusters under faults, as processes or in virtual time",
    "store": "Copy a datacenter between catalog.db and etcd",
    "tls": "Make certificates for TLS between agents",
    "top": "Show the state of the cluster, live in the terminal",
    "version": "Show the version",
    "watch": "Run a program whenever something changes",
}
