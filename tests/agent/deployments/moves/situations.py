"""What a search of moves should exercise. A site counts these in `covered`."""

__all__ = ["SITUATIONS"]

SITUATIONS = (
    "Copy", "Rename", "Move", "Wipe", "Retire", "ChangeKey", "RenameDatacenter", "Rotate",
    "PowerCut", "Isolate", "success before all have met", "set aside", "adopted", "discarded",
    "receipts gives 0", "receipts gives 2", "NewId", "owed, but not run",
)  # fmt: skip
"""The names with a capital are steps."""
