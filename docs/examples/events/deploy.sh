#!/bin/sh
# Usage: deploy.sh VERSION [ID]
: "${1:?give a version}"
id=${2:-$(python3 -c 'import uuid; print(uuid.uuid4())')}
for pause in 0 1 2; do
    sleep $pause
    gossip event -wait=60s -handled -id="$id" deploy "$1"
    case $? in
        0) echo "$1 is deployed"; exit 0 ;;
        2) echo "$1 is not confirmed everywhere. To ask again: $0 $1 $id"; exit 2 ;;
    esac  # 1: an error, perhaps after the event was fired. The ID makes another attempt safe.
done
echo "$1 may or may not be deployed. To try again: $0 $1 $id"
exit 1
