#!/bin/sh
# `make test-systemd`: downloads what the containers need, and then runs the cases without a network.
# Usage: run.sh PYTHON CACHE [ARGUMENTS OF PYTEST]
set -eu
python=$1
cache=$(realpath -m "$2")
shift 2

[ "$(id -u)" = 0 ] || { echo "make test-systemd needs root" >&2; exit 1; }
for program in debootstrap systemd-nspawn git ip micromamba nsenter pgrep unshare; do
    command -v $program >/dev/null || { echo "make test-systemd needs $program" >&2; exit 1; }
done

# polkitd needs libpam-systemd through a virtual package, which debootstrap does not resolve.
packages=systemd,systemd-sysv,dbus,libpam-systemd,polkitd,python3-venv,sudo,pipx,openssh-server,gunicorn
if ! grep -qsxF "$packages" "$cache/debian/packages"; then
    rm -rf --one-file-system "$cache/partial"
    mkdir -p "$cache"
    # In a mount namespace, an interrupted debootstrap leaves nothing mounted.
    unshare --mount debootstrap --variant=minbase --include="$packages" \
        bookworm "$cache/partial" ${MIRROR:+"$MIRROR"}
    echo "$packages" >"$cache/partial/packages"
    rm -rf --one-file-system "$cache/debian"
    mv "$cache/partial" "$cache/debian"
fi

# As on a reader's machine, python3.15 is an addition. python3 and pipx keep Debian's Python.
if [ ! -L "$cache/debian/usr/local/bin/python3.15" ]; then
    rm -rf "$cache/debian/opt/python"
    micromamba create --yes --quiet --always-copy --prefix "$cache/debian/opt/python" \
        --relocate-prefix /opt/python --channel conda-forge python=3.15
    ln -s /opt/python/bin/python3.15 "$cache/debian/usr/local/bin/"
fi

# The wheels must suit the container's Python and C library, not the host's.
download() {
    "$python" -m pip download --quiet --disable-pip-version-check --dest "$cache/wheels" \
        --only-binary=:all: \
        --platform="manylinux_2_28_$(uname -m)" --platform="manylinux2014_$(uname -m)" "$@"
}
download --python-version=3.15 -c constraints.txt . setuptools

release=$("$python" -c 'from simulations.peers.release import LAST_RELEASE; print(LAST_RELEASE)')
rm -rf "$cache/previous"
git archive --prefix=previous/ "$release" | tar -x -C "$cache"
download --python-version=3.15 -c "$cache/previous/constraints.txt" "$cache/previous"
# pipx keeps its own pip on Debian's Python.
download --python-version=3.11 pip setuptools wheel

# A private /run keeps the names of the network namespaces, and nspawn's locks, off the host.
GOSSIP_SYSTEMD_CACHE=$cache exec unshare --mount --net sh -ec 'mount -t tmpfs run /run; exec "$@"' sh \
    "$python" -m pytest --exitfirst --verbose --basetemp="$cache/run" \
    tests/docs/systemd/fleet.py tests/docs/systemd/cases.py "$@"
