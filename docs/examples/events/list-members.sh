#!/bin/sh
# Usage: list-members.sh FILE [-where=KEY=VALUE ...]
# Rewrites FILE with a line "ADDRESS NAME" for each live member. Run it as the handler of
# member-join,member-leave,member-failed,member-update. It ignores its input, which has only the
# changes.
#
# An agent that reaches nobody lists only itself.
set -eu
file=${1:?give the file to write}
shift

# No pipe here, because it would hide a failure of the command.
status=0
members=$(gossip members -status=alive "$@") || status=$?
case $status in
    0) ;;
    2) gossip members -status=alive >/dev/null ;;  # no match; fail if even the agent is not listed
    *) exit $status ;;
esac

# A rename within one directory is atomic, so a reader never sees half a list.
new=$file.$$
trap 'rm -f "$new"' EXIT
printf '%s\n' "$members" |
    sed -nE 's/^(.*[^ ]) +\[?([0-9a-f.:]+)]?:[0-9]+ +alive( .*)?$/\2 \1/p' >"$new"
if ! cmp -s "$new" "$file"; then
    mv "$new" "$file"
    # Reload your load balancer here.
fi
