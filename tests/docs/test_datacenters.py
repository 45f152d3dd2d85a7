"""Runs docs/guide/datacenters.md in two routed networks, with a stand-in for sudo and systemd."""

import re
import shlex

import pytest

from tests.support.howto import LIMIT, follow
from tests.support.pages import ROOT, blocks, section

PAGE = (ROOT / "docs/guide/datacenters.md").read_text(encoding="utf-8")

MACHINES = r"""
declare -A agents names=([10.1.0.1]=east-1 [10.1.0.2]=east-2 [10.2.0.1]=west-1 [10.2.0.2]=west-2)
printf '%s\n' '10.1.0.2 east.example.com' '10.2.0.2 west.example.com' >hosts
link() { echo $1 >/proc/sys/net/ipv4/ip_forward; }
link 1
for site in 1 2; do
  ip link add site$site up type bridge
  ip addr add 10.$site.0.254/16 dev site$site
done
for host in "${!names[@]}"; do
  site=${host:3:1}
  here ip link del eth0
  ip link add ${names[$host]} up master site$site type veth peer name eth0 netns ${namespace[$host]}
  here ip addr add $host/16 dev eth0
  here ip link set eth0 up
  here ip route add default via 10.$site.0.254
  here mount --bind "$PWD/hosts" /etc/hosts
done
sudo() {
  local name=${names[$host]} word words=()
  local socket=unix://$PWD/$name/data/http.sock
  for word; do
    word=${word/\/usr\/local\/bin\/deploy-web/cat >>$PWD/$name.ran}
    [[ $word = -may-* ]] || words+=("${word/\/etc\/gossip-agent/$name}")
  done
  if [ "$2" != init ]; then CONSUL_HTTP_ADDR=$socket "${words[@]}"; return; fi
  "${words[@]}" -dir=$name -node=$name
  gossip agent -config-dir=$name >>log 2>&1 & agents[$name]=$!
  before_long 60 test -S $name/data/http.sock
  before_long 60 at_least ${name#*-} $socket
}
ran() { once test "$(xargs <$1.ran)" = "$2"; }
# state_is STATE: wait for the west's state without starting Python at each look
state_is() {
  before_long 90 shows "\"west\",\"State\":\"$1\"" \
    'curl --unix-socket east-1/data/http.sock http://localhost/v1/agent/overview' >/dev/null
}
"""


def prints(commands, output, status=0):
    """Return a line that runs a block once, and demands its status and the page's lines."""
    lines = r"\n".join(map(re.escape, output.splitlines()))
    pattern = f"(?s){lines}.*status {status}"
    chain = " && ".join(commands.splitlines())
    return shlex.join(["once", "shows", pattern, f"{chain}; echo status $?"])


@pytest.mark.system
@pytest.mark.timeout(LIMIT + 20)
async def test_two_sites_are_joined_cut_repaired_and_retired(tmp_path):
    key, set_up, fire, job, fire_in_cut, top, owed, check, _, retire = blocks("sh", PAGE)
    _, fired, half_fired, lost, debt = blocks("text", PAGE)
    (rotate,) = blocks("sh", section("guide/operate", "Change the key"))
    story = f"""
{key}{set_up}
once shows '(?s)east-1.east[^\\n]*alive.*west-1.west[^\\n]*alive' 'sudo gossip members -wan'
before_long 30 shows '[0-9.]+ ?ms' 'sudo gossip rtt -wan east-1.east west-1.west'
sudo gossip keyring -list | grep -cF -- "$(cat key)"
# on 10.1.0.2
once shows 'Run this on a server: east-1' '! sudo gossip members -wan'
once shows 'Run this on a server: east-1' '! sudo gossip keyring -rotate - <key'
ssh() {{ host=10.1.0.1 "${{@:2}}"; }}
{rotate}test ! -e key.new
{prints(fire, fired)}
cp -r east-2/ci east; cp -r west-2/ci west
{job}
# The error is that of a connection which is still open at the cut.
sudo gossip event -datacenter=west flush-cache
link 0
{prints(fire_in_cut, half_fired, status=2)}
state_is lost
{prints(top, lost)}
once shows '"west" is lost' '! sudo gossip event -datacenter=west flush-cache'
once shows 'Run this on a server: east-1' 'sudo gossip history'
before_long 30 shows 'Datacenter west is lost' 'sudo gossip history'
{prints(owed, debt)}
ran east-2 'v1 v2 v3'; ran west-2 'v1 v2'
link 1
state_is alive
before_long 30 grep -q v3 west-2.ran
{check}ran west-2 'v1 v2 v3'
for host in 10.2.0.2 10.2.0.1; do sudo gossip leave; wait ${{agents[${{names[$host]}}]}}; done
# on 10.1.0.1
{retire}
before_long 30 shows 'All 2 members are alive' 'sudo gossip top'
once shows '(?s)\\A(?!.*(west|retry_join_wan))' "sudo gossip event -datacenter='*' flush-cache"
"""

    await follow(MACHINES + story, {}, tmp_path)
