# Usage: sh act.sh NAME BEHAVIOUR. Appends "NODE NAME began" to the file `witness`, and before
# its end "NODE NAME succeeded", "failed" or "stopped".
name=$1
note() { echo "$GOSSIP_NODE $name $1" >>witness; }
ulimit -c 0

note began
case $2 in
fails) note failed; exit 3 ;;
crashes) note failed; kill -SEGV $$ ;;
hangs) exec sleep 600 ;;
daemon-fails) (sleep 1; note failed; exit 7) & ;;
daemon-crashes) (sleep 1; note failed; exec sh -c 'kill -SEGV $$') & ;;
daemon-is-stopped) (sleep 1; note stopped; exec sh -c 'kill -TERM $$') & ;;
daemon-hangs) sleep 600 & ;;
*) note succeeded ;;
esac
