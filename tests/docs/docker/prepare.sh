#!/bin/sh
# Downloads what a build of the image needs: the stand-in of base.sh, and the wheels.
# Usage: prepare.sh PYTHON CACHE
set -eu
python=$1
cache=$2
here=$(dirname "$0")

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
    --only-binary=:all: --python-version=3.15 \
    --platform="manylinux_2_28_$(uname -m)" --platform="manylinux2014_$(uname -m)" \
    -c constraints.txt '.[speed]' setuptools
