"""The commands of ``gossip``, one module each, imported only when the command is used.

Except for ``agent``, which starts the daemon, they know a running agent only by its interfaces.
"""

__all__ = ["COMMANDS", "JOBS"]

JOBS = {
    "Events and deployments": {
        "event": "Fire a user event, or deploy or roll back a version in batches",
        "events": "List the recent user events, or follow them",
        "receipts": "Show what each member deployed or ran last, and how that ended",
        "query": "Send a Serf query to the members",
        "watch": "Run a program whenever something changes",
    },
    "Members and monitoring": {
        "members": "List the members of the cluster, or follow their changes",
        "top": "Show the state of the cluster, live in the terminal",
        "explain": "Tell why a member has its status, and what to do next",
        "history": "List the incidents of the last hours or days",
        "notify": "Send a test message to the receivers of notifications",
    },
    "Simulations": {
        "simulate": "Run clusters under faults, as processes or in virtual time",
    },
    "Set up and run agents": {
        "init": "Set up this machine as a member of a new or an existing pool",
        "invite": "Print an invitation for gossip init on another machine",
        "agent": "Run an agent",
        "join": "Make the agent join other members",
        "leave": "Make the agent leave its cluster and stop",
        "force-leave": "Put a failed member into the left state",
        "maint": "Take the node or a service out of service, or bring it back",
        "tags": "Set or delete tags of the agent",
        "validate": "Check a configuration without starting an agent",
        "reload": "Make the agent read its configuration again",
    },
    "Keys, certificates and tokens": {
        "keygen": "Generate a gossip key",
        "keyring": "List, change or rotate the gossip keys of the whole cluster",
        "tls": "Make certificates for TLS between agents",
        "acl": "Create, change or list ACL tokens",
    },
    "Troubleshooting": {
        "monitor": "Follow the log of the agent",
        "info": "Show counters of the agent",
        "reachability": "Test whether every live member answers",
        "rtt": "Estimate the round trip time between two nodes",
        "inspect": "Examine any gossip pool without joining it",
        "record": "Save the recent gossip, or replay it offline",
        "decode": "Decode a gossip packet or stream",
    },
    "Services and the key/value store": {
        "services": "List, register or deregister the services of the agent",
        "catalog": "List the nodes, services or datacenters of the catalog",
        "health": "Show the checks of a datacenter, or the instances of a service",
        "kv": "Read, write, delete, export or import keys",
        "lock": "Run a program while holding a lock or a semaphore slot",
        "session": "List, show or destroy sessions",
        "store": "Copy a datacenter between catalog.db and etcd",
    },
    "This program": {
        "version": "Show the version",
        "completion": "Print a shell script for tab completion",
    },
}
"""The summary of each command, in the groups and the order of the help."""
COMMANDS = dict(sorted(command for group in JOBS.values() for command in group.items()))
"""The same summaries, by alphabet."""
