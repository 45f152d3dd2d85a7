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
mkdir -p "$cache"

# The stand-in is made again when its recipe changes.
if ! cmp -s "$here/base.sh" "$cache/base.sh"; then
    rm -rf --one-file-system "$cache/base.sh" "$cache/base"
    # In a mount namespace, an interrupted debootstrap leaves nothing mounted.
    unshare --mount "$here/base.sh" "$cache/base"
    cp "$here/base.sh" "$cache/base.sh"
fi

# The wheels must suit the image's Python and C library, not the host's.
"$python" -m pip download --quiet --disable-pip-version-check --dest "$cache/base/wheels" \
    --only-binary=:all: --python-version=3.11 \
    --platform="manylinux_2_28_$(uname -m)" --platform="manylinux2014_$(uname -m)" \
    -c constraints.txt '.[speed]' setuptools

# Debian 12 has only Compose 1, which cannot read the file.
if ! grep -qsxF $compose "$cache/compose/package"; then
    rm -rf "$cache/compose"
    micromamba create --yes --quiet --prefix "$cache/compose" --channel conda-forge $compose
    echo $compose >"$cache/compose/package"
fi

exec "$here/engine.sh" "$cache" \
    "$python" -m pytest --exitfirst --verbose --basetemp="$cache/run" "$here/cases.py" "$@"
