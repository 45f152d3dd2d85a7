"""The private names that the collectors read."""

from tests.support.internals import Private

parser_actions = Private("_actions")
parser_flags = Private("_option_string_actions")
asked_keys = Private("_asked")
inner_bodies = Private("_inside")
body_path = Private("_path")
definition_readers = Private("_DEFINITIONS")
serf_only_keys = Private("_ONLY_SERF")
serf_shared_keys = Private("_SHARED")
serf_added_keys = Private("_ADDED")
chaos_keys = Private("_KEYS")
step_keys = Private("_fields_of")
