# For kill-during-deploy.toml, which this script fails. It unpacks a release in its final place. So the run
# after a crash finds the folder, and takes half a release for a whole one.
watches = [{
  type = "event"
  name = "deploy"
  idempotent = true
  handler = <<SCRIPT
release="$GOSSIP_SHARED/$GOSSIP_NODE"
test -d "$release" && exit
mkdir "$release"
touch "$release/program"
sleep 2
touch "$release/assets"
SCRIPT
}]
