#!/bin/sh
# `make test-docker`: downloads what the engine needs, and then runs the cases without a network.
# Usage: run.sh PYTHON CACHE [ARGUMENTS OF PYTEST]
set -eu
python=$1
cache=$(realpath -m "$2")
shift 2
here=$(dirname "$0")
compose=docker-compose=5.5.1

[ "$(id -u)" = 0 ] || { echo "make test-docker needs root" >&2; exit 1; }
for program in containerd curl debootstrap docker dockerd git ip iptables micromamba unshare; do
    command -v $program >/dev/null || { echo "make test-docker needs $program" >&2; exit 1; }
done
"$here/prepare.sh" "$python" "$cache"

# Debian 12 has only Compose 1, which cannot read the file.
if ! grep -qsxF $compose "$cache/compose/package"; then
    rm -rf "$cache/compose"
    micromamba create --yes --quiet --prefix "$cache/compose" --channel conda-forge $compose
    echo $compose >"$cache/compose/package"
fi

exec "$here/engine.sh" "$cache" \
    "$python" -m pytest --exitfirst --verbose --basetemp="$cache/run" "$here/cases.py" "$@"
