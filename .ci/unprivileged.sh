#!/usr/bin/env bash
# Runs a command as a new user would: without root, in a copy of the checkout that has no history
# and no environment yet. Root becomes the user nobody.
#
#   .ci/unprivileged.sh make test
set -euo pipefail
cd "$(dirname "$0")/.."

home=$(mktemp -d)
trap 'rm -rf "$home"' EXIT
mkdir "$home/gossip-agent" "$home/tmp"
git ls-files -z --cached --others --exclude-standard |
  tar --null --ignore-failed-read -T - -c | tar -x -C "$home/gossip-agent"
cd "$home/gossip-agent"

as_user=()
if [[ $(id -u) == 0 ]]; then
  chown -R nobody: "$home"
  as_user=(env HOME="$home" USER=nobody LOGNAME=nobody
    setpriv --reuid=nobody --regid="$(id -g nobody)" --clear-groups)
fi

# In its own process group, so that the command's children end with this script.
set -m
env -u VENV TMPDIR="$home/tmp" "${as_user[@]}" "$@" </dev/null &
trap 'kill -- "-$!"' INT TERM
wait "$!"
