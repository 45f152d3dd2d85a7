#!/usr/bin/env bash
# Runs a command as a new user would: without root, in a copy of the checkout that has no history
# and no environment yet. Root becomes the user nobody.
#
#   .ci/unprivileged.sh [--keep FOLDER] make test
#
# With --keep, the copy stays in FOLDER/gossip-agent, and belongs to the caller afterwards. FOLDER
# must be empty.
set -euo pipefail
cd "$(dirname "$0")/.."

if [[ $1 == --keep ]]; then
  home=$2
  shift 2
  [[ -z $(ls -A "$home") ]] || { echo "unprivileged.sh: $home is not empty" >&2; exit 1; }
  trap 'chown -R "$(id -u):$(id -g)" "$home"' EXIT
else
  home=$(mktemp -d)
  trap 'rm -rf "$home"' EXIT
fi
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
