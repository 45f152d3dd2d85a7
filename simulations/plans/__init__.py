"""The plan language, random faults and their shrinking. The bundled plans are here too."""
