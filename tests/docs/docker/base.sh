#!/bin/sh
# Makes the files of a stand-in for python:3.15-slim, because the tests use no container registry.
# Usage: base.sh FOLDER
#
# The stand-in is Debian 12 with conda-forge's Python in /usr/local. Like the real image, it lacks
# iproute2, apt's lists and bytecode, so the Dockerfile must provide them. Its only source for apt is
# the folder /packages.
set -eu
base=$1

debootstrap --variant=minbase bookworm "$base" ${MIRROR:+"$MIRROR"}
# With hard links, a change to the stand-in would also change micromamba's cache.
micromamba create --yes --quiet --always-copy --prefix "$base/python" --relocate-prefix /usr/local \
    --channel conda-forge python=3.15
cp --archive "$base/python/." "$base/usr/local"
rm -r "$base/python"
find "$base/usr" -name '*.pyc' -delete

# debootstrap leaves the mirror's list, so the host's apt can choose what the stand-in lacks.
rm "$base"/var/cache/apt/archives/*.deb
apt-get -o Dir::State="$base/var/lib/apt" -o Dir::State::Status="$base/var/lib/dpkg/status" \
    -o Dir::Cache="$base/var/cache/apt" -o APT::Sandbox::User=root \
    -o Dir::Etc::SourceList="$base/etc/apt/sources.list" -o Dir::Etc::SourceParts=- \
    install --yes --download-only --no-install-recommends iproute2

mkdir "$base/packages"
cd "$base/packages"
mv ../var/cache/apt/archives/*.deb .
for package in *.deb; do
    dpkg-deb --field "$package"
    echo "Filename: $package"
    echo "Size: $(stat --format=%s "$package")"
    echo "SHA256: $(sha256sum "$package" | cut -d ' ' -f 1)"
    echo
done >Packages
echo 'deb [trusted=yes] file:/packages ./' >../etc/apt/sources.list
rm -rf ../var/lib/apt/lists/* ../var/cache/apt/*.bin
