"""The limits on the size of input files. docs/installation.md lists them for users.

Each is far above what real files need. Input past a limit is refused before it takes much time or
memory.
"""

MAX_YAML_BYTES = 8 << 20
MAX_DEPTH = 50  # Of lists and mappings.
# In these two, an alias counts each time that it is used.
MAX_YAML_VALUES = 100_000
MAX_YAML_CHARACTERS = 2_000_000  # In all keys and values.

MAX_HISTORY_BYTES = 16 << 30
MAX_HISTORY_LINE_BYTES = 64 << 20
# Any compressed history may expand to this size. The next two limits apply beyond it.
SMALL_CONTENT_BYTES = 128 << 20
MAX_DECOMPRESSED_BYTES = 2 << 30
MAX_EXPANSION = 500

TOO_DEEP_MESSAGE = f"lists and mappings are nested more than {MAX_DEPTH} deep"
TOO_MANY_VALUES_MESSAGE = f"it has more than {MAX_YAML_VALUES:,} values, with aliases expanded"
