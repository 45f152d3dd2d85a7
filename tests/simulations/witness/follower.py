"""The witness on real processes: a program of the plan that follows its node's HTTP API.

``follower.py FOLDER`` appends what the agent shows to ``FOLDER/NODE``: a line ``status MEMBER NUMBER``
for each change, and ``event NAME`` for each event.
"""

import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from pathlib import Path

RETRY = 0.1


def answers(path):
    """Yield each answer to a blocking query."""
    index = "0"
    while True:
        connection = HTTPConnection(os.environ["CONSUL_HTTP_ADDR"])
        try:
            connection.request("GET", f"{path}?index={index}")
            response = connection.getresponse()
            index = response.headers["X-Consul-Index"]
            yield json.load(response)
        except OSError, HTTPException:  # the agent is being killed with this program
            time.sleep(RETRY)
        finally:
            connection.close()


def follow_members(log):
    statuses = {}
    for members in answers("/v1/agent/members"):
        for member in members:
            if statuses.get(member["Name"]) != member["Status"]:
                statuses[member["Name"]] = member["Status"]
                log.write(f"status {member['Name']} {member['Status']}\n".encode())


def follow_events(log):
    known = set()
    for events in answers("/v1/event/list"):
        for event in events:
            if event["ID"] not in known:
                known.add(event["ID"])
                log.write(f"event {event['Name']}\n".encode())


def main(folder):
    file = Path(folder, os.environ["GOSSIP_NODE"])
    with file.open("ab", buffering=0) as log, ThreadPoolExecutor() as threads:
        for follow in (follow_members, follow_events):
            threads.submit(follow, log)
    return 1  # both have ended, which only an error can cause


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
