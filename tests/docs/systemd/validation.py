"""The guide's way to check a service's files before a restart."""

import re

from tests.docs.systemd.machines import MAIN_PID
from tests.support.pages import section

GUIDE = section("guide/operate", "Change a setting")
(VALIDATE,) = re.findall(r"`(sudo [^`]*gossip validate [^`]*)`", GUIDE)
(RESTART,) = re.findall(r"`(sudo systemctl restart [^`]*)`", GUIDE)
KEY_FILE = "/etc/gossip-agent/encrypt.hcl"


def validate_and_restart(machine):
    """The guide's line finds a file that the service cannot read, and no advice leads to one."""
    process = machine.run(MAIN_PID)
    machine.run(f"chmod 600 {KEY_FILE}")
    try:
        assert f"{KEY_FILE}: Permission denied" in machine.run(VALIDATE, status=1)
    finally:
        machine.run(f"chmod 640 {KEY_FILE}")

    for command in ("sudo gossip validate /etc/gossip-agent", VALIDATE):
        output = machine.run(command)
        assert "Configuration is valid!" in output
        assert not re.search("chmod|chown|chgrp|would fail", output)
    assert machine.run(MAIN_PID) == process

    machine.run(RESTART)

    machine.until("systemctl is-active gossip-agent")
    assert machine.run(MAIN_PID) != process
