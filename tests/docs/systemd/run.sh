#!/bin/sh
# `make test-systemd`: downloads what the containers need, and then runs cases.py without a network.
# Usage: run.sh PYTHON CACHE [ARGUMENTS OF PYTEST]
set -eu
python=$1
cache=$(realpath -m "$2")
shift 2

[ "$(id -u)" = 0 ] || { echo "make test-systemd needs root" >&2; exit 1; }
for program in debootstrap systemd-nspawn git ip nsenter pgrep unshare; do
    command -v $program >/dev/null || { echo "make test-systemd needs $program" >&2; exit 1; }
done

if [ ! -d "$cache/debian" ]; then
    rm -rf --one-file-system "$cache/partial"
    mkdir -p "$cache"
    # In a mount namespace, an interrupted debootstrap leaves nothing mounted.
    # polkitd needs libpam-systemd through a virtual package, which debootstrap does not resolve.
    unshare --mount debootstrap --variant=minbase \
        --include=systemd,systemd-sysv,dbus,libpam-systemd,polkitd,python3-venv,sudo \
        bookworm "$cache/partial" ${MIRROR:+"$MIRROR"}
    mv "$cache/partial" "$cache/debian"
fi

# The wheels must suit the container's Python and C library, not the host's.
"$python" -m pip download --quiet --disable-pip-version-check --dest "$cache/wheels" \
    --only-binary=:all: --python-version=3.11 \
    --platform="manylinux_2_28_$(uname -m)" --platform="manylinux2014_$(uname -m)" \
    -c constraints.txt . setuptools

# A private /run keeps the names of the network namespaces, and nspawn's locks, off the host.
GOSSIP_SYSTEMD_CACHE=$cache exec unshare --mount --net sh -ec 'mount -t tmpfs run /run; exec "$@"' sh \
    "$python" -m pytest --exitfirst --verbose --basetemp="$cache/run" tests/docs/systemd/cases.py "$@"
