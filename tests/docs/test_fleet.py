"""The story of systemd/fleet.py for CI: docs/guide/fleet.md with `-dir`, in network namespaces."""

import re
import shlex

import pytest

from tests.support.howto import LIMIT, follow, receiver
from tests.support.pages import blocks, section
from tests.support.prerequisites import require_previous_release
from tests.support.releases import gossip_command

INIT, _ = blocks("sh", section("guide/fleet", "Set up every machine"))
_, JOB = blocks("sh", section("guide/fleet", "Deploy from CI"))

APPLICATION = """
import http.server, pathlib, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(500 if "crash" in pathlib.Path(sys.argv[1]).read_text() else 200)
        self.end_headers()
http.server.HTTPServer(("127.0.0.1", 8080), Handler).serve_forever()
"""


def without_systemd(command):
    """The guide's command, with a file for the handler and without the unit."""
    command = re.sub(r"sudo | -may-\S+| -check=web.service", "", command)
    command = command.replace("gossip init", "gossip init -dir=$name -node=$name")
    return command.replace("/usr/local/bin/deploy-web", '"cat >$PWD/$name.version"')


def with_parameters(job):
    """The guide's job as the body of `deploy VERSION [WAIT [FLAG OF RECEIPTS]]`."""
    job = job.replace(
        "-expect=v2 -allow-maintenance", "${3--expect=$1 -allow-maintenance}"
    ).replace("v2", "$1")
    return job.replace("30s", "1s").replace("5m", "${2:-1m}")


HELPERS = f"""
printf '%s pool.example.com\\n' 10.0.0.1 10.0.0.2 10.0.0.3 >hosts
echo '10.0.0.1 deploy.example.com' >>hosts
declare -A agents
on() {{ host=10.0.0.$1; name=web-$1; }}
for number in 1 2 3 4 5 9; do
  on $number; here mount --bind "$PWD/hosts" /etc/hosts
done
python -c {shlex.quote(receiver("10.0.0.9"))} >posted 2>/dev/null &
for number in 1 2 3 4; do
  on $number; echo v1 >$name.version
  python -c {shlex.quote(APPLICATION)} $name.version 2>/dev/null &
done
set_up() {{ {without_systemd(INIT)} }}
start() {{ gossip agent -config-dir=$name >>log 2>&1 & agents[$name]=$!; }}
stop() {{ kill ${{agents[$name]}}; wait ${{agents[$name]}}; }}
ask() {{ CONSUL_HTTP_ADDR=unix://$PWD/$name/data/http.sock gossip "$@"; }}
sees() {{ before_long 60 at_least $1 unix://$PWD/$name/data/http.sock; }}
runs() {{ before_long 60 grep -qx $1 $name.version; }}
rotate() {{ gossip keygen >key.new; ask keyring -rotate - <key.new; mv key.new key; }}
deploy() (
  on 9; cd web-1/ci
  {with_parameters(JOB)}
)
"""

STORY = """
# Three machines get the same command, and one serves CI.
gossip keygen >key
for number in 1 2 3; do on $number; set_up; done
on 1; gossip init -dir=$name -ci=deploy
for number in 1 2 3; do on $number; start; done
for number in 1 2 3; do on $number; sees 3; done
once shows 403 '! gossip keyring -list'
deploy v2

# A crashing version stops at the first machine.
once shows '(?s)web-1 unhealthy.*8080.*Stopped' '! deploy crash 8s'
test "$(cat web-[123].version | xargs)" = 'crash v2 v2'
deploy v2

# After a rotation, the first machine is rebuilt.
on 2; rotate
on 1; stop; rm -r $name; echo v1 >$name.version
set_up; gossip init -dir=$name -ci=deploy; start; sees 3; runs v2

# 10.0.0.4 comes and goes. A rotation would stop for a member that is expected back.
on 4; set_up -expect-back=0; start; runs v2; stop
on 1; before_long 60 shows 'web-4.*left' 'ask members'; rotate
deploy v3 1m ''
ask force-leave web-4; ask receipts -expect=v3 deploy
test "$(cat web-[123].version | xargs)" = 'v3 v3 v3'
ask notify -test
test "$(grep -c web-4 posted)" = 0

# The previous release sets up 10.0.0.5. After the upgrade, its command changes nothing.
gossip invite -dir=$name >invitation
on 5; flags=(-dir=$name -node=$name -invitation=invitation -ci=deploy -tag=app=web)
flags+=(-event-handler="latest:deploy=cat >$PWD/$name.version")
here "${old[@]}" init "${flags[@]}"; echo v1 >$name.version
nsenter -t ${namespace[$host]} -n -m --wd="$PWD" -- "${old[@]}" agent -config-dir=$name >>log 2>&1 &
agents[$name]=$!; runs v3; stop; start; sees 4
once shows 'none was changed' 'gossip init "${flags[@]}"'

# The chat does hear of a crash.
kill -9 ${agents[web-3]}
before_long 90 grep -q 'Open in prod: web-3' posted
"""


@pytest.mark.system
@pytest.mark.timeout(LIMIT + 20)
async def test_a_fleet_lives_on_one_command(tmp_path, tmp_path_factory):
    old = gossip_command(require_previous_release(tmp_path_factory))

    await follow(f"old=({shlex.join(old)})\n{HELPERS}{STORY}", {}, tmp_path)
