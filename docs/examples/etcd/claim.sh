#!/bin/sh
# Stores the value unless its key is taken. The values 2 and 3 share a key, then 4 and 5, and so on.
key=set/$((VALUE / 2))
answer=$(printf 'create("%s") = "0"\n\nput %s %s\n\n\n' "$key" "$key" "$VALUE" | etcdctl txn)
echo "$answer"
case $answer in
    SUCCESS*) exit 0 ;;
    FAILURE*) exit 10 ;; # the comparison failed, so etcd wrote nothing
    *) exit 1 ;;         # after an error or a timeout, etcd may still commit the transaction
esac
