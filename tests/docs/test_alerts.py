"""The manual's nightly job and certificate, at an agent that `init -root-only` has set up.

The file and the heartbeat are the page's. To see the alarms, only the two durations are shortened.
"""

import shlex

import pytest

from tests.support.howto import LIMIT, follow, receiver
from tests.support.pages import blocks, section
from tests.support.prerequisites import require_program

SECTION = section("reference/systemd", "Watch a nightly job and a certificate")
(CHECKS,) = blocks("hcl", SECTION)
(HEARTBEAT,) = blocks("sh", SECTION)

STORY = f"""
sudo() {{ here "$@"; }}
export CONSUL_HTTP_ADDR=unix:///var/lib/gossip-agent/http.sock
checks() {{ curl --unix-socket /var/lib/gossip-agent/http.sock http://localhost/v1/agent/checks; }}
has() {{ before_long 60 shows "\\"service:$1\\",[^}}]*\\"Status\\":\\"$2\\"[^}}]*${{3-}}" checks; }}
serve() {{
  openssl req -x509 -newkey ed25519 -nodes -subj /CN=www.example.com -days $1 -keyout key -out pem
  nsenter -t ${{namespace[$host]}} -n openssl s_server -quiet -www -accept 443 -key key -cert pem >>log 2>&1 &
  site=$!
}}
echo '127.0.0.1 localhost www.example.com' >hosts
here mount --bind "$PWD/hosts" /etc/hosts
python -c {shlex.quote(receiver("127.0.0.1"))} >posted 2>/dev/null &
gossip init -dir=etc -data-dir=/var/lib/gossip-agent -node=web-1 -datacenter=prod -root-only \\
  -notify=http://127.0.0.1:8065/ -report-checks=1s -event-handler=latest:deploy=true
{{ gossip agent -config-dir=etc; }} >>log 2>&1 &
before_long 60 checks

serve 15
cp printed.hcl etc/alerts.hcl
gossip reload
{HEARTBEAT}
has backup passing
sed -i 's/"10m"/"1s"/' etc/alerts.hcl; gossip reload
has certificate passing 'will not expire'

kill $site; wait $site || true; serve 13
has certificate critical 'will expire'
sed -i 's/"25h"/"1s"/' etc/alerts.hcl; gossip reload
has backup critical 'TTL expired'
gossip event -member=web-1 -batch=1 -healthy=1s deploy v2
gossip receipts -expect=v2 deploy
for name in backup certificate; do before_long 60 grep -q "web-1 is unhealthy.*$name" posted; done
"""


@pytest.mark.system
@pytest.mark.timeout(LIMIT + 20)
async def test_a_missed_backup_and_an_old_certificate_alert_and_stop_no_deployment(tmp_path):
    require_program("openssl")
    (tmp_path / "printed.hcl").write_text(CHECKS)

    await follow(STORY, {}, tmp_path)
