"""A replicated counter. Each replica gossips its own share in a tag, and adds up all shares."""

lazy from pathlib import Path

lazy from gossip import Cluster


class Counter:
    """One replica. It passes a test without faults, but it has a bug."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        self.cluster = cluster
        self.file = folder / cluster.config.name
        self.share = 0

    async def add(self, amount: int) -> None:
        """Raise this replica's share, and tell the others."""
        self.share += amount
        self.file.write_text(str(self.share))
        await self.publish()

    async def publish(self) -> None:
        """Tell the others this replica's share."""
        await self.cluster.set_tags({"share": str(self.share)})

    def total(self) -> int:
        """Return the count of all replicas, as far as this one knows it. Failed ones count too."""
        return sum(int(member.tags.get("share", 0)) for member in self.cluster.members())


class DurableCounter(Counter):
    """The corrected replica: it reads its share back after a restart."""

    def __init__(self, cluster: Cluster, folder: Path) -> None:
        super().__init__(cluster, folder)
        if self.file.exists():
            self.share = int(self.file.read_text())
