# The agents of kill-during-deploy.toml. The script unpacks a release beside its place, and then renames
# it. So a release that exists is whole, and the run after a crash begins again.
watches = [{
  type = "event"
  name = "deploy"
  idempotent = true # otherwise the agent does not repeat an interrupted run
  handler = <<SCRIPT
release="$GOSSIP_SHARED/$GOSSIP_NODE"
test -d "$release" && exit
rm -rf "$release.new"
mkdir "$release.new"
touch "$release.new/program"
sleep 2
touch "$release.new/assets"
mv "$release.new" "$release"
SCRIPT
}]
